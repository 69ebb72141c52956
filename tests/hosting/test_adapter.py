"""Unchanged applications run in the sandbox, and lose no write."""

from __future__ import annotations

import hashlib
import json
import random
import re
from pathlib import Path

import pytest

from noria.hosting.client.local import try_start
from noria.hosting.client.packing import pack
from noria.hosting.http_messages import HttpError
from noria.hosting.version import CannotHost
from tests.client.runtime import python_runtime
from tests.hosting.visitor import APPS, visiting

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("runtime")]


@pytest.fixture(scope="module")
def runtime() -> None:
    python_runtime()


async def test_flask_registers_a_user_and_keeps_a_post_across_a_restart(tmp_path: Path) -> None:
    async with visiting("blog", tmp_path) as visitor:
        assert await visitor.post("/auth/register", username="ada", password="secret") == 302, visitor.log
        assert await visitor.post("/auth/login", username="ada", password="wrong") == 200
        assert await visitor.post("/auth/login", username="ada", password="secret") == 302
        assert await visitor.post("/create", title="Grüße", body="<b>") == 302
    async with visiting("blog", tmp_path) as later:
        later.cookies, before = visitor.cookies, later.app.position
        page = await later.text("/")
        assert "ada is logged in" in page
        assert re.search("<h1>Grüße</h1>by ada on 20.*<p>&lt;b&gt;</p>", page)
        assert "sans-serif" in await later.text("/static/style.css")
        assert later.app.position == before


@pytest.mark.soak
async def test_django_migrates_and_its_admin_saves_a_row(tmp_path: Path) -> None:
    (tmp_path / "env").write_text("SECRET_KEY=unguessable")
    async with visiting("django_site", tmp_path, tmp_path / "env") as visitor:

        async def submit(target: str, **form: str) -> int:
            token = re.findall(r'"csrfmiddlewaretoken" value="(\w+)"', await visitor.text(target))[0]
            return await visitor.post(target, csrfmiddlewaretoken=token, **form)

        started = visitor.app.position.start_state
        assert await submit("/admin/login/", username="owner", password="wrong") == 200
        assert await submit("/admin/login/", username="owner", password="correct horse") == 302
        assert await submit("/admin/notes/note/add/", text="kept") == 302
        assert "Note object (1)" in await visitor.text("/admin/notes/note/")
        assert await visitor.json("/") == {"items": ["kept"]}
        assert "--primary" in await visitor.text("/static/admin/css/base.css")
        assert visitor.app.position.start_state == started


@pytest.mark.sampled(2)
@pytest.mark.parametrize("script", ["todos.py", "alchemy.py"])
async def test_each_item_is_kept(tmp_path: Path, script: str) -> None:
    async with visiting(script, tmp_path) as visitor:
        for text in "aéc":
            assert await visitor.post("/", text=text) == 200, visitor.log
        assert await visitor.json("/") == {"items": [*"aéc"]}


async def test_starlette_finishes_its_tasks_and_its_lifespan(tmp_path: Path) -> None:
    async with visiting("star.py", tmp_path) as visitor:
        for text in (ways := ["background", "task", "shutdown"]):
            assert await visitor.post("/", text=text) == 200, visitor.log
        assert await visitor.post("/", text="never") == 200
        assert b"later() waits over 60 s after the response" in visitor.log
        assert await visitor.json("/") == {"items": ways}
        given = (b"x-forwarded-for", b"192.0.2.1"), (b"x-forwarded-proto", b"https"), *[(b"x-a", b"1")] * 2
        assert await visitor.json("/echo/%C3%A9%20/ü", *given) == ["é /ü", "https", "192.0.2.1", ["1", "1"]]
        assert await visitor.text("/stream") == "abc"
        assert await visitor.text("/file") == (APPS / "star.py").read_text()
        failed = await visitor.ask("GET", "/fail")
        assert (failed.status, failed.body) == (500, b"Internal Server Error")
        assert b"ZeroDivisionError" in visitor.log


async def test_a_request_arrives_exactly_and_a_response_leaves_exactly(tmp_path: Path) -> None:
    async with visiting("habits.py", tmp_path) as visitor:
        headers = [
            (b"x-a", b"1"),
            (b"x-a", b"\xe9"),
            (b"x_a", b"3"),
            (b"cookie", b"c=1"),
            (b"cookie", b"d=2"),
        ]
        headers += (b"x-forwarded-for", b"2001:db8::1"), (b"x-forwarded-proto", b"https")
        upload = bytes(range(256)) * 8192
        response = await visitor.ask("PUT", "/%C3%A9%2Fü%ff+?q=%26&é", headers, upload)
        expected = {
            "REQUEST_METHOD": "PUT",
            "PATH_INFO": ("/é/ü".encode() + b"\xff+").decode("latin-1"),
            "QUERY_STRING": "q=%26&é".encode().decode("latin-1"),
            "HTTP_X_A": "1,é",
            "HTTP_COOKIE": "c=1; d=2",
            "CONTENT_LENGTH": str(len(upload)),
            "REMOTE_ADDR": "2001:db8::1",
            "SERVER_PORT": "8000",
            "wsgi.url_scheme": "https",
        }
        seen = json.loads(response.body)
        assert {key: seen[key] for key in expected} == expected
        assert bytes.fromhex(seen["body"]) == upload
        assert response.headers == [(b"set-cookie", b"a=1"), (b"set-cookie", b"b=2")]
        head = await visitor.ask("HEAD", "/count")
        assert (head.body, dict(head.headers)[b"content-length"]) == (b"", b"1")
        assert (await visitor.ask("GET", "/split")).status == 500
        assert (await visitor.ask("GET", "/a b")).status == 400

        for target in ("/random", "/generators"):
            first, second = await visitor.json(target), await visitor.json(target)
            assert all(one != other for one, other in zip(first, second, strict=True))
        assert await visitor.json("/seeded") == random.Random(7).random()
        scrypt = hashlib.scrypt(b"a b", salt=b"", n=16, r=2, p=1)
        assert await visitor.json("/hashes") == [
            scrypt.hex(),
            hashlib.pbkdf2_hmac("sha512", b"a", b"b", 3).hex(),
        ]
        assert (await visitor.ask("GET", "/costly")).status == 500
        assert b"ValueError: hosts refuse the parameters of scrypt" in visitor.log


async def test_a_write_is_kept_or_its_loss_is_reported(tmp_path: Path) -> None:
    async with visiting("habits.py", tmp_path) as visitor:
        for count in range(3):
            assert await visitor.json("/count") == 2 * count
            await visitor.json("/insert")
        await visitor.json("/buffered")
        await visitor.json("/buffered")
        texts = ["started\nline\nline\n", "logged\nlogged\n", "unflushed", "saved", "pooled", "unflushed"]
        assert await visitor.json("/written") == texts
        emptied = {re.search(rb"opened '(.*)' with mode", line)[1] for line in visitor.log.splitlines()}
        assert emptied == {b"cycle.txt", b"packed.gz"}
        visitor.log.clear()

        failed = await visitor.ask("GET", "/fail")
        assert (failed.status, failed.body) == (500, b"500 Internal Server Error\n")
        assert re.match(rb'Traceback.*\n  File "/app/habits.py"(.|\n)*ZeroDivisionError', visitor.log)
        before = visitor.app.position
        await visitor.json("/abandon")
        assert b"without commit()" in visitor.log
        await visitor.json("/memory")
        assert b"habits.py:memory" in visitor.log
        await visitor.json("/scratch")
        assert b"/tmp/upload is forgotten" in visitor.log
        assert (await visitor.ask("GET", "/thread")).status == 500
        assert b"has no threads" in visitor.log
        with pytest.raises(HttpError, match="changed nothing"):
            await visitor.ask("GET", "/overflow")
        assert visitor.app.position == before
        assert await visitor.json("/count") == 7


@pytest.mark.parametrize(
    ("source", "reason"),
    [
        ("import missing", "No module named 'missing'; if it is a package, install it"),
        ("", "app has no application or app"),
        ("sqlite3.connect('/tmp/b.db').execute('create table t (x)')", "/tmp/b.db would be forgotten"),
        ("db.execute('insert into t values (1)')", r"keeps a lock on /app/a.db.*call commit\(\)"),
        ("db.execute('pragma locking_mode = exclusive')", "keeps a lock"),
    ],
)
async def test_a_start_up_that_would_lose_writes_or_fails_is_named(
    tmp_path: Path, source: str, reason: str
) -> None:
    opening = "import sqlite3\ndb = sqlite3.connect('a.db')\ndb.execute('create table t (x)')\n"
    (tmp_path / "app.py").write_text(opening + source + "\napp = print" * bool(source))
    with pytest.raises(CannotHost, match=f"does not start: .*{reason}"):
        await try_start(pack(str(tmp_path)))
