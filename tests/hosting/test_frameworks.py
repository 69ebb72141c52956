"""Django's settings, work after a response, and modules that the runtime lacks."""

from __future__ import annotations

from pathlib import Path

import pytest

from noria.hosting.client.local import try_start
from noria.hosting.client.packing import pack
from noria.hosting.http_messages import HttpError
from noria.hosting.version import CannotHost
from tests.client.runtime import python_runtime
from tests.hosting.visitor import visiting, write

pytestmark = pytest.mark.long

DJANGO = """
import datetime
from django.conf import settings
settings.configure(SECRET_KEY="a", ALLOWED_HOSTS=["*"], ROOT_URLCONF=__name__, **SETTINGS)
from django.core.cache import caches
from django.core.wsgi import get_wsgi_application
from django.db import connections
from django.http import JsonResponse
from django.urls import path

def view(request):
    return JsonResponse(eval(request.GET["code"]), safe=False)
def count(alias):
    caches[alias].set("tries", tries := caches[alias].get("tries", 0) + 1)
    return tries
urlpatterns = [path("", view)]
application = get_wsgi_application()
"""
DATABASES = """
import sqlite3
sqlite3.connect("legacy").execute("create table if not exists old (x)")
SETTINGS = {
    "INSTALLED_APPS": ["django.contrib.sessions"],
    "DATABASES": {
        name: {"ENGINE": "django.db.backends.sqlite3", "NAME": name}
        for name in ("default", "other", "legacy")
    },
    "CACHES": {"default": {"BACKEND": "django.core.cache.backends.db.DatabaseCache", "LOCATION": "cache"}},
}
"""


@pytest.mark.soak
async def test_django_without_a_database_follows_its_zone_and_names_its_cache(tmp_path: Path) -> None:
    site = write(tmp_path, {"app.py": "SETTINGS = {'TIME_ZONE': 'Asia/Tokyo'}" + DJANGO})
    async with visiting(site, tmp_path / "state", thorough=False) as visitor:
        assert await visitor.json("/?code=datetime.datetime.fromtimestamp(0).hour") == 9
        assert await visitor.json("/?code=caches['default'].get('tries')") is None
        assert not visitor.log
        for _ in range(2):
            await visitor.json("/?code=count('default')")
        (warning,) = visitor.warnings()
        assert "LocMemCache" in warning
        assert "DatabaseCache" in warning


@pytest.mark.soak
async def test_django_gets_its_cache_table_and_each_managed_database_is_migrated(tmp_path: Path) -> None:
    async with visiting(write(tmp_path, {"app.py": DATABASES + DJANGO}), tmp_path / "state") as visitor:
        assert visitor.warnings() == [
            "the database 'legacy' has tables but no migrations, so it stays as it is"
        ]
        assert [await visitor.json("/?code=count('default')") for _ in range(3)] == [1, 2, 3]
        assert "django_session" in await visitor.json(
            "/?code=connections['other'].introspection.table_names()"
        )
        assert await visitor.json("/?code=connections['legacy'].introspection.table_names()") == ["old"]
        assert not visitor.log


TASKS = """
import asyncio, time
from pathlib import Path
from starlette.applications import Starlette
from starlette.background import BackgroundTask
from starlette.responses import JSONResponse
from starlette.routing import Route

def work(seconds):
    if seconds == -1:
        raise KeyError("late")
    if seconds == -2:
        Path("large").write_bytes(bytes(17 << 20))
    Path("report").unlink()
async def later(seconds):
    await asyncio.sleep(seconds)
    work(seconds)
def blocking(seconds):
    time.sleep(max(seconds, 0))
    work(seconds)
async def view(request):
    if request.method == "GET":
        return JSONResponse(Path("report").exists())
    Path("report").touch()
    way, seconds = request.query_params["way"], int(request.query_params["seconds"])
    if way == "task":
        asyncio.create_task(later(seconds))
        return JSONResponse(0)
    if way == "timer":
        asyncio.get_running_loop().call_later(seconds, work, seconds)
        return JSONResponse(0)
    return JSONResponse(0, background=BackgroundTask(later if way == "later" else blocking, seconds))
app = Starlette(routes=[Route("/", view, methods=["GET", "POST"])])
"""


async def test_work_after_the_response_keeps_the_response_and_is_never_silently_early(tmp_path: Path) -> None:
    outcomes = {
        1: (False, ""),
        30: (False, "has continued"),
        600: (True, "never runs"),
        -1: (True, "KeyError"),
    }
    async with visiting(write(tmp_path, {"app.py": TASKS}), tmp_path / "state") as visitor:
        for way in ("task", "timer", "later", "blocking"):
            for seconds, (stays, words) in outcomes.items():
                visitor.log.clear()
                assert await visitor.post(f"/?way={way}&seconds={seconds}") == 200
                assert await visitor.json("/") == stays, (way, seconds)
                assert words in visitor.log.decode() if words else not visitor.log
            with pytest.raises(HttpError, match="changed nothing"):
                await visitor.post(f"/?way={way}&seconds=-2")


LACKING = """
import hashlib, os, ssl, threading
import platformdirs

VERSIONS = {ssl.TLSVersion.TLSv1: 1 + ssl.OP_NO_SSLv2 | ssl.OP_NO_SSLv3, ssl.TLSVersion.TLSv1_2: 0}
def expire(): ...
def app(environ, start_response):
    if environ["PATH_INFO"] == "/timer":
        threading.Timer(1, expire).start()
    if environ["PATH_INFO"] == "/scrypt":
        hashlib.scrypt(b"", salt=b"", n=2**17, r=8, p=1)
    start_response("200 OK", [])
    return [b"%d %d" % (len(VERSIONS), os.getuid())]
"""


async def test_imports_pass_and_each_refusal_names_its_cause(tmp_path: Path) -> None:
    async with visiting(write(tmp_path, {"app.py": LACKING}), tmp_path / "state") as visitor:
        assert await visitor.text("/") == "2 1000"
        for target, words in [("/timer", b"app starts one for expire"), ("/scrypt", b"n=2**15, r=8 and p=3")]:
            assert (await visitor.ask("GET", target)).status == 500
            assert words in visitor.log


async def test_a_compiled_package_is_not_called_missing(tmp_path: Path) -> None:
    python_runtime()
    site = write(tmp_path, {"app.py": "__import__('msgspec')", "requirements.txt": "msgspec"})
    with pytest.raises(
        CannotHost,
        match=r"msgspec is a compiled package, which the sandbox cannot run.*--native -- COMMAND`$",
    ):
        await try_start(pack(str(site)))
