"""A bare WSGI application. Each path writes or answers in a way that is easy to get wrong."""

import atexit
import gzip
import hashlib
import json
import logging
import random
import secrets
import sqlite3
import tempfile
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

db, memory = sqlite3.connect("rows.db"), sqlite3.connect(":memory:", isolation_level=None)
db.executescript("PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS rows (text)")
memory.execute("CREATE TABLE rows (text)")
unfinished = db.execute("SELECT 1 FROM sqlite_master UNION ALL SELECT 2 UNION ALL SELECT 3")
manual = sqlite3.connect("rows.db", autocommit=False)
journal = Path("journal.txt").open("a")  # noqa: SIM115
journal.write("started\n")
logging.basicConfig(filename="app.log", format="%(message)s")
kept, pool = [], ThreadPoolExecutor()
atexit.register(lambda: kept and Path("exit.txt").write_text("saved"))
tempfile.gettempdir()
unseeded, seeded = random.Random(), random.Random(7)
memory.execute("CREATE TABLE tokens (token DEFAULT (hex(randomblob(8))))")


def insert(connection):
    connection.execute("INSERT INTO rows VALUES ('x')")
    return connection


def buffered():
    journal.write("line\n")
    logging.warning("logged")
    cycle = [Path("cycle.txt").open("w"), gzip.open("packed.gz", "wt")]  # noqa: SIM115
    kept.append(cycle)
    for file in cycle:
        file.write("unflushed")
    pool.submit(Path("pool.txt").write_text, "pooled")


def written():
    texts = [
        Path(name).read_text() for name in ("journal.txt", "app.log", "cycle.txt", "exit.txt", "pool.txt")
    ]
    return [*texts, gzip.decompress(Path("packed.gz").read_bytes()).decode()]


def overflow():
    insert(db).commit()
    with Path("large").open("wb", buffering=0) as file:
        for size in (1 << 20, 1 << 12):
            try:
                while True:
                    file.write(bytes(size))
            except OSError:
                pass
    Path("small").open("w", buffering=1 << 20).write("x" * 100_000)  # noqa: SIM115


def abandon():
    kept.append(connection := sqlite3.connect("rows.db"))
    connection.execute("PRAGMA cache_size = 1")
    connection.executemany("INSERT INTO rows VALUES (?)", [("x" * 1000,)] * 100)


ACTIONS = {
    "insert": lambda: (insert(db).commit(), insert(manual).commit()),
    "count": lambda: db.execute("SELECT count(*) FROM rows").fetchone()[0],
    "memory": lambda: insert(memory).commit(),
    "scratch": lambda: Path("/tmp/upload").write_text("x"),
    "thread": lambda: threading.Thread(target=buffered).start(),
    "random": lambda: [random.random(), secrets.token_hex(), str(uuid.uuid4()), tempfile.mkdtemp()],
    "generators": lambda: [
        unseeded.random(),
        *db.execute("SELECT random(), hex(randomblob(8))").fetchone(),
        *sqlite3.Connection("rows.db").execute("SELECT random()").fetchone(),
        *memory.execute("INSERT INTO tokens DEFAULT VALUES RETURNING token").fetchone(),
    ],
    "seeded": seeded.random,
    "hashes": lambda: [
        hashlib.scrypt(b"a b", salt=b"", n=16, r=2, p=1).hex(),
        hashlib.pbkdf2_hmac("SHA512", bytearray(b"a"), b"b", 3).hex(),
    ],
    "costly": lambda: hashlib.scrypt(b"", salt=b"", n=1 << 20, r=8, p=1),
    "fail": lambda: (insert(db).commit(), 1 / 0),
    **{action.__name__: action for action in (buffered, written, overflow, abandon)},
}


def application(environ, start_response):
    name = environ["PATH_INFO"][1:]
    seen = {key: value for key, value in environ.items() if isinstance(value, str)}
    value = ACTIONS[name]() if name in ACTIONS else seen | {"body": environ["wsgi.input"].read().hex()}
    second = "b=2\r\nX-Injected: 1" if name == "split" else "b=2"
    start_response("200 OK", [("Set-Cookie", "a=1"), ("Set-Cookie", second)])
    yield json.dumps(value).encode()
