"""The owner learns of each random value that a start-up keeps in memory, and of nothing else."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from noria.hosting.client import local
from noria.hosting.client.local import try_start
from noria.hosting.client.packing import pack
from tests.client.runtime import python_runtime
from tests.hosting.visitor import visiting, write

pytestmark = pytest.mark.long

HEAD = """
import datetime, functools, hashlib, itertools, os, random, secrets, sqlite3, time, types, uuid
from pathlib import Path

class Subclass(random.Random): pass
class Handmade:
    def __init__(self, seed): self.state = seed
def stored(path):
    if not path.exists(): path.write_text(secrets.token_hex())
    return path.read_text()
def replaced(path):
    path.write_text(secrets.token_hex())
    return path.read_text()
def in_database():
    with sqlite3.connect("keys.db") as db:
        db.execute("create table if not exists keys as select hex(randomblob(9))")
        return db.execute("select * from keys").fetchall()
def app(environ, start_response):
    start_response("200 OK", [])
    return [repr(eval(environ["QUERY_STRING"])).encode()]
"""
DRAWN = {
    "urandom": "os.urandom(24)",
    "token": "secrets.token_urlsafe()",
    "identifier": "uuid.uuid4()",
    "digest": "hashlib.sha256(os.urandom(9)).hexdigest()",
    "letters": "''.join(random.choices('abc', k=40))",
    "number": "random.Random().random()",
    "generator": "random.Random(os.urandom(16))",
    "subclass": "Subclass(secrets.randbits(64))",
    "method": "random.Random(secrets.token_hex()).random",
    "handmade": "Handmade(secrets.randbits(64))",
    "counter": "itertools.count(secrets.randbits(64))",
    "pool": "{'k' + secrets.token_hex(): None}",
    "closure": "(lambda key: lambda: key)(secrets.token_hex())",
    "partial": "functools.partial(print, end=secrets.token_hex())",
    "overwritten": "replaced(Path('replaced'))",
}
QUIET = {
    "discarded": "{'KEY': 'given'}.get('KEY', secrets.token_hex())",
    "varying_fuel": "sum(range(random.randrange(10**5))) * 0",
    "times": "time.time(), time.monotonic_ns(), str(datetime.datetime.now())",
    "in_file": "stored(Path('key'))",
    "in_table": "in_database()",
    "unseeded": "random.Random(), Subclass(), random.SystemRandom()",
    "constant": "random.Random(7)",
    "order": "''.join(set('abcdefgh'))",
    "by_time": "random.Random(time.time_ns())",
}
FLASK = """
import os, secrets
from flask import Flask
def create_app():
    app = Flask(__name__)
    app.secret_key = os.urandom(24)
    app.config["OTHER"] = {"given": "a"}.get("given", secrets.token_hex())
    return app
"""


async def test_each_drawn_value_is_named_and_no_other(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(local, "NAMES_MAX", 100)
    source = HEAD + "\n".join(f"{name} = {value}" for name, value in (DRAWN | QUIET).items())
    async with visiting(write(tmp_path, {"app.py": source}), tmp_path / "state", thorough=False) as visitor:
        before = visitor.app.position
        visitor.log.clear()
        await visitor.app.check_draws()
        (warning,) = visitor.warnings()
        assert set(re.findall(r"app\.py:(\w+)", warning)) == DRAWN.keys()
        assert visitor.app.position == before
        # A seed may also be the time, so the use of any seeded generator is logged too.
        for call in ("generator.random()", "subclass.random()", "method()", "by_time.random()"):
            await visitor.text(f"/?{call}")
            (warning,) = visitor.warnings()
            assert "which the start-up has seeded, so every request gets the same numbers" in warning
        for index in range(3):
            target = f"/?unseeded[{index}].random()"
            assert await visitor.text(target) != await visitor.text(target)
        assert not visitor.log


@pytest.mark.soak
async def test_a_secret_key_inside_a_framework_is_named(tmp_path: Path) -> None:
    async with visiting(write(tmp_path, {"app.py": FLASK}), tmp_path / "state") as visitor:
        await visitor.app.check_draws()
        (warning,) = visitor.warnings()
        assert warning.startswith("the start-up keeps a random value in app.config['SECRET_KEY'], so ")


@pytest.mark.parametrize(
    ("files", "is_warned"),
    [
        ({"app.py": HEAD + "key = os.urandom(9)"}, True),
        ({"app.py": HEAD + "os.mkdir('once')\nos.urandom(9)"}, False),
        ({"index.html": ""}, False),
    ],
    ids=["a key", "a start-up that works only once", "a static site"],
)
async def test_deploy_checks_before_it_pays(tmp_path: Path, files: dict[str, str], is_warned: bool) -> None:
    python_runtime()
    log = bytearray()
    await try_start(pack(str(write(tmp_path, files))), log.extend)
    assert (bool(log), b"keeps a random value in app.py:key," in log) == (is_warned, is_warned)
