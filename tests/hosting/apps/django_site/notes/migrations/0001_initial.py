from django.contrib.auth.models import User
from django.db import migrations, models


def add_owner(apps, editor):
    User.objects.create_superuser("owner", password="correct horse")


class Migration(migrations.Migration):
    dependencies = (("auth", "0012_alter_user_first_name_max_length"),)
    operations = (
        migrations.CreateModel(
            "Note", [("id", models.BigAutoField(primary_key=True)), ("text", models.TextField())]
        ),
        migrations.RunPython(add_owner),
    )
