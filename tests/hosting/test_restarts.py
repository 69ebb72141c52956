"""A repeated start-up loses no confirmed write: an application answers as one server process does."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from noria.hosting.client.local import try_start
from noria.hosting.client.packing import pack
from noria.hosting.http_messages import HttpError
from noria.hosting.version import CannotHost
from tests.client.runtime import python_runtime
from tests.hosting.visitor import visiting, write

pytestmark = pytest.mark.long

HEAD = """
import json, logging, os, shelve, shutil, sqlite3
from pathlib import Path

def text(name): return Path(name).read_text() if Path(name).exists() else ""
def rows(table): return [word for word, in db.execute(f"select * from {table}")]
db = sqlite3.connect("a.db", isolation_level=None)
for table in ("words", "starts", "counted", "demo"):
    db.execute(f"create table if not exists {table} (word)")
ACTIONS = {}
def app(environ, start_response):
    start_response("200 OK", [])
    names = environ["PATH_INFO"][1:].split(",")
    return [json.dumps([ACTIONS[name](environ["QUERY_STRING"]) for name in names]).encode()]
"""
# Each adds a word, and returns all that it has kept.
HABITS = {
    "w": "w = open('w', 'w')\nprint('header', file=w)\n"
    "def act(word): return print(word, file=w, flush=True) or text('w')",
    "rewound": "r = open('r', 'wb')\n"
    "def act(word): return [r.seek(0), r.write(word.encode()), r.truncate(), r.flush(), text('r')]",
    "logging": "logging.basicConfig(filename='log', filemode='w')\n"
    "def act(word): return logging.error(word) or text('log')",
    "reset": "Path('reset').write_text('')\n"
    "def act(word): return Path('reset').write_text(text('reset') + word) and text('reset')",
    "starts": "db.execute('insert into starts values (1)')\n"
    "def act(word): return db.execute('insert into starts values (?)', [word]) and rows('starts')",
    "demo": "db.executescript('drop table demo; create table demo (word)')\n"
    "def act(word): return db.execute('insert into demo values (?)', [word]) and rows('demo')",
    "w+": "both = open('both', 'w+')\ndef act(word): return [both.write(word), both.seek(0), both.read()]",
    "r+": "Path('plus').touch()\nplus = open('plus', 'r+')\n"
    "def act(word): return print(word, file=plus, flush=True) or text('plus')",
    "bare": "bare = os.open('bare', os.O_WRONLY | os.O_CREAT)\n"
    "def act(word): return os.write(bare, word.encode()) and text('bare')",
    "wiped": "shutil.rmtree('up', ignore_errors=True)\nos.makedirs('up/a')\n"
    "def act(word): return Path('up/a', word).touch() or sorted(os.listdir('up/a'))",
    "json": "items = json.loads(text('items') or '[]')\n"
    "def act(word): return items.append(word) or Path('items').write_text(json.dumps(items)) and items",
    "shelf": "shelf = shelve.open('shelf')\n"
    "def act(word): return shelf.update(all=shelf.get('all', '') + word) or shelf['all']",
    "rows": "words = rows('words')\ndef act(word):\n words.append(word)\n db.execute('delete from words')\n"
    " db.executemany('insert into words values (?)', zip(words))\n return rows('words')",
}
FAST = "w,rewound,logging,reset,starts,demo"
NATIVE = """
import json, sys, app
for names, _, word in (target.partition("?") for target in sys.argv[1:]):
    print(app.app({"PATH_INFO": names, "QUERY_STRING": word}, lambda *_: None)[0].decode())
"""


def application(habits: dict[str, str]) -> str:
    return HEAD + "".join(f"{source}\nACTIONS['{name}'] = act\n" for name, source in habits.items())


@pytest.mark.soak
@pytest.mark.parametrize("thorough", [True, False])
async def test_each_habit_answers_as_in_one_process(tmp_path: Path, thorough: bool) -> None:
    site = write(tmp_path, {"app.py": application(HABITS)})
    everything = ",".join(HABITS)
    targets = [f"/{FAST}?first-long", f"/{FAST}?b", "/rows?c", f"/{everything}?d", f"/{everything}?e"]
    native = subprocess.run(
        [sys.executable, "-c", NATIVE, *targets],
        cwd=shutil.copytree(site, tmp_path / "native"),
        capture_output=True,
        check=True,
    )
    async with visiting(site, tmp_path / "state", thorough=thorough) as visitor:
        logs = []
        for target, expected in zip(targets, native.stdout.splitlines(), strict=True):
            assert await visitor.json(target) == json.loads(expected), target
            logs.append(visitor.warnings())
    assert logs[:2] == [[], []]
    assert logs[2][0].startswith(
        "the start-up must load app.py:words again after each change to the table words"
    )
    assert all("the start-up runs again" in log[-1] for log in logs[2:])
    assert "forgets" not in str(logs)
    async with visiting(site, tmp_path / "state", thorough=thorough) as visitor:
        assert await visitor.json("/w,rows?f") == ["header\nf\n", [*"cdef"]]


async def test_a_loss_that_no_start_up_mends_is_refused_or_named(tmp_path: Path) -> None:
    habits = {
        "file": "Path('f').write_text('[]')\nloaded = text('f')\ndef act(word): Path('f').write_text(word)",
        "table": "db.execute('delete from words')\nwords = rows('words')\n"
        "def act(word): words.append(db.execute('insert into words values (1)').lastrowid)",
        "json": HABITS["json"],
        "number": "number = 0\nrows('counted')\ndef act(word):\n global number\n number += 1\n"
        " db.execute('insert into counted values (?)', [number])",
    }
    async with visiting(write(tmp_path, {"app.py": application(habits)}), tmp_path / "state") as visitor:
        before = visitor.app.position
        for target, victim in [("/file?a", "/app/f"), ("/table", "the table words of /app/a.db")]:
            with pytest.raises(HttpError, match="changed nothing"):
                await visitor.text(target)
            assert f"the start-up would overwrite {victim} and then load it" in visitor.log.decode()
            assert visitor.app.position == before
        assert "the start-up runs again, because the request has changed 'f'" in visitor.warnings()
        await visitor.text("/json,number?a")
        (lost,) = [warning for warning in visitor.warnings() if "forgets" in warning]
        assert "app.py:number" in lost
        # The start-up has not reloaded the number, so it does not run for it again.
        started = visitor.app.position.start_state
        await visitor.text("/number")
        assert visitor.app.position.start_state == started


async def test_a_table_that_a_first_use_drops_and_the_times_of_files_are_named(tmp_path: Path) -> None:
    source = """
lazy = None
def connection():
    global lazy
    if lazy is None:
        lazy = sqlite3.connect("b.db")
        lazy.executescript("drop table if exists t; create table t (x)")
    return lazy
def act(word): return connection().executescript("insert into t values (1)") and os.path.getmtime("b.db")
"""
    site = write(tmp_path, {"app.py": application({"lazy": source})})
    async with visiting(site, tmp_path / "state") as visitor:
        (warning,) = visitor.warnings()
        assert warning.startswith("the application uses getmtime, but")
        await visitor.text("/lazy")
        await visitor.text("/lazy")
        (warning,) = visitor.warnings()
        assert warning.startswith("app.py:connection() drops the table t, and runs again in each request")


@pytest.mark.parametrize("opening", ["gzip.open('a.gz', 'at')", "zipfile.ZipFile('a.zip', 'w')"])
async def test_an_archive_that_stays_open_for_writing_is_refused(tmp_path: Path, opening: str) -> None:
    python_runtime()
    site = write(tmp_path, {"app.py": f"import gzip, zipfile\nout = {opening}\napp = print"})
    with pytest.raises(CannotHost, match=r"open for writing.*open it in each request"):
        await try_start(pack(str(site)))
