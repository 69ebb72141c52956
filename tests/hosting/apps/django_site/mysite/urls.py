from django.contrib import admin
from django.http import JsonResponse
from django.urls import path
from notes.models import Note

admin.site.register(Note)
urlpatterns = [
    path("admin/", admin.site.urls),
    path("", lambda request: JsonResponse({"items": [note.text for note in Note.objects.all()]})),
]
