"""A deployment refuses an application that keeps data in memory, and accepts one that keeps a cache there."""

from contextlib import nullcontext

import pytest

from noria.hosting.client.local import try_start
from noria.hosting.client.packing import pack
from noria.hosting.version import CannotHost
from noria.primitives.differences import Allowed
from tests.client.runtime import python_runtime
from tests.hosting.visitor import write

pytestmark = pytest.mark.long

PLAIN = """
import json, os, time
from urllib.parse import parse_qs

kept = {}
saved = json.load(open("saved.json")) if os.path.exists("saved.json") else []

def app(environ, start_response):
    start_response("200 OK", [])
    form = parse_qs(environ["wsgi.input"].read().decode())
    if environ["PATH_INFO"] == "/act" and form:
        ACT
    return [f"{os.urandom(8).hex()} {time.time()} {saved} {SHOW}".encode()]
"""
CACHE = "kept.setdefault('answer', 42)"
SAVE = "saved.append(1); open('saved.json', 'w').write(json.dumps(saved))"
COINS = f"{CACHE}, [byte % 2 for byte in os.urandom(8)]"
# In one memory, these pages end the run, as they would if their fuel added up to too much.
HEAVY = "os._exit(1) if kept and not form else ''"
FLASK = """
from flask import Blueprint, Flask, request, session

todos, api = {}, Blueprint("api", __name__, url_prefix="/api")

@api.put("/todos/<int:number>")
def put(number):
    todos[session["user"], number] = request.json["title"]
    return "saved"

@api.get("/todos/<int:number>")
def get(number):
    return todos.get((session["user"], number)) or ("", 404)

app = Flask(__name__)
app.secret_key = "a"
app.register_blueprint(api)

@app.post("/login")
def log_in():
    session["user"] = request.form["user"]
    return "welcome"
"""
DJANGO = """
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

MIDDLEWARE = ["django.middleware.csrf.CsrfViewMiddleware", "django.middleware.common.CommonMiddleware"]
settings.configure(ROOT_URLCONF="app", SECRET_KEY="a", ALLOWED_HOSTS=["app.localhost"], MIDDLEWARE=MIDDLEWARE)
guests = []

def sign(request):
    if request.method == "POST":
        guests.append(request.POST["guest"])
    return HttpResponse("thanks")

urlpatterns = [path("sign", sign)]
application = get_wsgi_application()
"""


def plain(act, show="''"):
    return PLAIN.replace("ACT", act).replace("SHOW", show)


@pytest.mark.parametrize(
    ("source", "allowed", "refusal"),
    [
        pytest.param(plain("kept['a'] = form['a']", "kept"), (), "POST /act.* app.py:kept", id="shown"),
        pytest.param(plain("kept.setdefault(1, []).append(1)"), (), "app.py:kept", id="growing unseen"),
        pytest.param(plain("kept['a'] = 1", "kept"), "SandboxWarning", None, id="allowed"),
        pytest.param(plain(SAVE, CACHE), (), None, id="a cache beside a reloaded file"),
        pytest.param(plain("pass", COINS), (), None, id="a cache beside tossed coins"),
        pytest.param(plain(CACHE, HEAVY), (), None, id="a cache beside heavy pages"),
        pytest.param(plain("kept[len(kept)] = 1", HEAVY), (), "app.py:kept", id="data beside heavy pages"),
        pytest.param(
            FLASK, (), "PUT /api/todos/<int:number>.* app.py:todos", id="Flask", marks=pytest.mark.soak
        ),
        pytest.param(DJANGO, (), "POST /sign.* app.py:guests", id="Django", marks=pytest.mark.soak),
    ],
)
async def test_only_lost_data_is_refused(tmp_path, source, allowed, refusal):
    python_runtime()
    packed = pack(str(write(tmp_path, {"app.py": source})))
    refused = pytest.raises(CannotHost, match=f"{refusal}.*--allow SandboxWarning")
    with refused if refusal else nullcontext():
        await try_start(packed, allowed=Allowed.of(allowed))
