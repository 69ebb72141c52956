"""A step is a pure function, whichever worker runs it and whichever images it has."""

from __future__ import annotations

import asyncio
import hashlib
import os
from collections.abc import AsyncIterator, Iterator, Mapping
from pathlib import Path
from types import SimpleNamespace

import pytest

from noria._core import MachineFailure
from noria.hosting.machine import Position, Step, Write, step
from noria.hosting.runner import App, Runner
from noria.hosting.state import STATE_BYTES_MAX, state_of
from noria.hosting.version import CHUNK_BYTES, PROGRAM, Read
from noria.hosting.worker import REQUEST_FUEL, derive
from noria.work.files.manifest import Entry, Folder
from noria.work.units.ids import BlobId, blob_id
from noria.work.units.receipts import Status
from tests.hosting.list_app import GET, HEAD, list_app, version_of

pytestmark = pytest.mark.long
NOW = 1_800_000_000
BOOT = """
import errno, os, sqlite3, sys, time, types
def put(path, text="", mode="w"):
    with open(path, mode) as file:
        file.write(text)
def get(path):
    with open(path) as file:
        return file.read()
def error(call, *arguments):
    try:
        call(*arguments)
    except OSError as raised:
        return errno.errorcode[raised.errno]
def serve():
    *statements, last = sys.stdin.read().split(";")
    exec(";".join(statements), globals())
    os.write(1, repr(eval(last)).encode())
    os._exit(0)
sys.modules["noria_adapter"] = sys.modules["noria_adapter.main"] = main = types.ModuleType("main")
main.main, main.serve = main, serve
os.chdir("/app")
"""
DATABASE = """
db = sqlite3.connect("db", isolation_level=None)
db.execute("create table if not exists t (x)")
"""


@pytest.fixture(scope="module")
def runner() -> Iterator[Runner]:
    runner = Runner(1)
    yield runner
    asyncio.run(runner.close())


class Site:
    """An application whose requests are Python statements, and whose responses are the last one's value."""

    def __init__(self, runner: Runner) -> None:
        self.runner, self.position, self.time = runner, Position(), NOW
        self.chunks: dict[BlobId, bytes] = {}
        self.history: list[tuple[Position, Write, Step]] = []

    def read(self, chunk: BlobId) -> bytes:
        return self.chunks[chunk]

    async def write(self, write: Write) -> Step:
        self.last = await step(self.runner, self.position, write, self)
        self.history.append((self.position, write, self.last))
        self.chunks |= self.last.new_chunks
        self.position, self.time = self.last.position, self.time + 1
        return self.last

    async def update(self, version: Folder, read: Read, state: Folder | None = None) -> Step:
        self.chunks |= {chunk: read(chunk) for chunk in version.chunks}
        return await self.write(Write(self.time, os.urandom(16), version=version, state=state))

    async def deploy(self, start: str = "", files: Mapping[str, bytes] = {}) -> Step:
        own = {f"app/{path}": data for path, data in {"main.py": b"", **files}.items()}
        return await self.update(
            *version_of({"noria/adapter/boot.py": (BOOT + start).encode(), **own}, "python")
        )

    async def send(self, code: str) -> Step:
        return await self.write(Write(self.time, bytes(16), code.encode()))

    async def ask(self, code: str) -> object:
        assert (await self.send(code)).status == Status.OK, self.last.log.decode()
        return eval(self.last.response)

    async def restarts(self, code: str) -> bool:
        await self.ask(code)
        return self.position.start_time == self.time - 1


@pytest.fixture
def site(runner: Runner) -> Site:
    return Site(runner)


async def test_a_kept_image_and_a_fresh_start_up_give_equal_bytes_and_fuel(site: Site) -> None:
    await site.deploy(DATABASE + "secret, born, count = os.urandom(8), time.time(), []")
    for _ in range(3):
        code = "count.append(bytearray(30 << 20));db.execute('insert into t values (random())');"
        code += "len(count), secret, born, os.urandom(8), time.time(), id(count),"
        code += "db.execute('select * from t').fetchall()"
        assert (await site.ask(code))[0] == 1
        await site.send("count.append(1);1 / 0")
    for position, write, expected in reversed(site.history):
        if expected.status == Status.OK:
            other = Runner(1)
            try:
                assert await step(other, position, write, site) == expected
            finally:
                await other.close()


async def test_time_and_randomness_follow_the_write_and_the_secret_key(site: Site, runner: Runner) -> None:
    twin = Site(runner)
    for each in (site, twin):
        await each.deploy("born, secret = time.time(), os.urandom(8)")
    code = "int(born), int(time.time()), secret, os.urandom(8)"
    first, second, other = await site.ask(code), await site.ask(code), await twin.ask(code)
    assert [first[:2], second[:2]] == [(NOW, NOW + 1), (NOW, NOW + 2)]
    assert first[2] == second[2] != other[2]
    assert len({first[3], second[3], other[3]}) == 3
    position, write, answered = site.history[-1]
    again = await step(runner, position, Write(write.time, b"x" * 16, write.request), site)
    assert again.response != answered.response


async def test_the_clock_never_repeats_within_a_second(site: Site) -> None:
    await site.deploy("born = time.time_ns()")
    backup, seen = site.position.state, [await site.ask("born")]

    async def see(code: str) -> None:
        site.time = NOW
        seen.extend(await site.ask(f"first = time.time_ns();{code};first, time.time_ns()"))

    for work in ("sum(range(10**6))", "bytes(1 << 20)", "0", "0"):
        await see(f"{work};put(str(time.time_ns() // 10**6))")
    assert len(site.position.state.entries) == 4
    site.time = NOW
    await site.update(site.position.version, site.read, backup)
    seen.append(await site.ask("born"))
    await see("put('a')")
    before = site.position
    await see("put('a')")
    assert site.position == before
    assert seen == sorted(set(seen))
    assert seen[-1] < (NOW + 2) * 10**9


async def test_removals_renames_and_empty_folders_persist_across_updates(site: Site) -> None:
    files = {"a": b"A", "b": b"B", "c": b"C", "only/d": b"D", "tree/e": b"E"}
    await site.deploy(files=files)
    await site.ask("os.remove('a');os.rename('b', 'b2');os.remove('only/d');os.rename('tree', 'bush')")
    await site.ask("os.makedirs('new/empty');put('c', 'mine')")
    await site.deploy(files={**files, "c": b"theirs", "new": b"a file", "f": b"F"})
    listing = "sorted(os.path.join(top, name)[2:] for top, a, b in os.walk('.') for name in a + b)"
    assert await site.ask(listing) == [
        "b2",
        "bush",
        "bush/e",
        "c",
        "f",
        "main.py",
        "new",
        "new/empty",
        "only",
    ]
    assert await site.ask("get('b2'), get('c'), get('bush/e')") == ("B", "mine", "E")
    await site.ask("put('a', 'again');put('new/empty/x');os.rmdir('only')")
    await site.ask("os.remove('new/empty/x')")
    assert await site.ask("get('a'), os.listdir('new/empty'), os.path.exists('only')") == ("again", [], False)
    assert await site.ask("error(put, '/noria/settings.json'), error(put, '/noria/x')") == ("EROFS", "EROFS")


async def test_reads_locks_scratch_files_and_failures_leave_no_difference(site: Site) -> None:
    await site.deploy(DATABASE + "put('/tmp/kept', 'k')", {"same": b"same"})
    before = site.position
    assert await site.ask("db.execute('select count(*) from t').fetchone()") == (0,)
    await site.ask("db.execute('begin immediate');put('same', 'same');put('x');os.remove('x')")
    assert await site.ask("put('/tmp/x');put('/tmp/kept', '!', 'a');get('/tmp/kept')") == "k!"
    assert await site.ask("os.listdir('/tmp'), get('/tmp/kept')") == (["kept"], "k")
    assert (await site.send("put('x');os.write(1, b'half');os._exit(1)")).response == b""
    assert (await site.send("put('x');os.abort()")).status == Status.FAILED
    assert (await site.deploy("put('x')\nraise KeyError('why')")).log.endswith(b"KeyError: 'why'\n")
    assert (await site.deploy("os._exit(0)")).status == Status.FAILED
    assert site.position == before


@pytest.mark.parametrize(
    ("start", "harmless", "outdating"),
    [
        ("get('a')", "put('b', 'x')", "put('a', 'x')"),
        ("error(get, '../app/./a')", "put('new')", "os.rename('a', 'moved')"),
        ("os.path.exists('x/y')", "os.mkdir('x')", "put('x/y')"),
        ("os.listdir('.')", "put('a', 'x');put('sub/new')", "os.makedirs('x/y')"),
        ("file = open('a', 'r+')", "put('b', 'x')", "put('a', 'x')"),
        ("os.path.exists('a');log = open('a', 'a')", "log.write('x');log.flush()", "os.remove('a')"),
        ("get('a');log = open('a', 'a')", "0", "log.write('x');log.flush()"),
        ("put('a', '0');error(get, 'b')", "put('a', '1')", "os.remove('b')"),
        (DATABASE + "os.listdir('.')", "db.execute('insert into t values (1)');0", "os.remove('db')"),
        (
            DATABASE + "db.executescript('pragma locking_mode=exclusive; select * from t')",
            "0",
            "db.execute('insert into t values (1)');0",
        ),
    ],
)
async def test_a_change_to_what_the_start_up_knows_repeats_it(
    site: Site, start: str, harmless: str, outdating: str
) -> None:
    await site.deploy(start, {"a": b"A", "b": b"B", "sub/c": b"C"})
    assert not await site.restarts(harmless)
    assert await site.restarts(outdating)


async def test_a_file_that_the_start_up_loads_loses_nothing_and_cannot_break_it(site: Site) -> None:
    await site.deploy("items = eval(get('items'))", {"items": b"[]"})
    for number in range(3):
        await site.ask(f"put('items', repr([*items, {number}]))")
    assert (await site.send("put('items', '[')")).status == Status.FAILED
    assert await site.ask("items") == [0, 1, 2]


async def test_open_descriptors_follow_their_files(site: Site) -> None:
    await site.deploy(DATABASE + "log = open('log', 'ab', 0);gone = open('gone', 'wb', 0);os.remove('gone')")
    for number in range(3):
        code = f"put('a{number}');log.write(b'{number}');db.execute('insert into t values ({number})');0"
        assert not await site.restarts(code)
    assert await site.ask("get('log'), db.execute('select sum(x) from t').fetchone()") == ("012", (3,))
    assert await site.ask("error(gone.write, b'x')") == "EBADF"


async def test_an_insert_into_50_megabytes_costs_only_its_chunks(site: Site) -> None:
    await site.deploy(DATABASE)
    for _ in range(4):
        await site.ask("db.execute('insert into t values (randomblob(12500000))');0")
    await site.ask("db.execute('insert into t values (1)');0")
    assert site.position.state.size > 50_000_000
    assert len(site.last.new_chunks) <= 3
    assert site.last.fuel < 10**7
    assert await site.ask("db.execute('pragma integrity_check').fetchone()") == ("ok",)


async def test_resized_files_keep_exactly_their_bytes(site: Site) -> None:
    data = bytearray(os.urandom(3 * CHUNK_BYTES + 5))
    await site.deploy(files={"f": bytes(data)})
    for short, long in [
        (3 * CHUNK_BYTES, 3 * CHUNK_BYTES),
        (CHUNK_BYTES + 9, 3 * CHUNK_BYTES),
        (7, 7),
        (0, 1),
    ]:
        await site.ask(f"os.truncate('f', {short});os.truncate('f', {long})")
        data[short:] = bytes(long - short)
        assert b"".join(map(site.read, site.position.state.entries[0].chunks)) == data


async def test_limits(site: Site) -> None:
    await site.deploy()
    assert await site.ask("put('a', 'x' * (16 << 20));error(put, 'b', 'x')") == "ENOSPC"
    assert (await site.send("'x' * (16 << 20)")).status == Status.OUTPUT_LIMIT
    spent = await site.send("put('c');any(bytes(1 << 20).count(1) for _ in iter(int, 1))")
    assert (spent.status, spent.fuel) == (Status.OUT_OF_FUEL, REQUEST_FUEL)
    site.chunks[zeros := blob_id(bytes(CHUNK_BYTES))] = bytes(CHUNK_BYTES)
    full = Entry("app/full", STATE_BYTES_MAX, (zeros,) * (STATE_BYTES_MAX // CHUNK_BYTES))
    await site.update(site.position.version, site.read, state_of([full], b"key"))
    assert await site.ask("error(put, 'b', 'x')") == "ENOSPC"
    assert (await site.send("os.link('full', 'twice')")).status == Status.OUTPUT_LIMIT
    await site.ask("os.remove('full')")
    assert await site.ask("error(put, 'b', 'x')") is None


async def test_the_device_derives_keys_for_fuel(site: Site) -> None:
    await site.deploy("kdf = open('/dev/kdf', 'r+b', 0)")
    key = await site.ask("kdf.write(b'scrypt 32768 8 1 64 6162 63');kdf.read(3) + kdf.read()")
    assert key == hashlib.scrypt(b"ab", salt=b"c", n=32768, r=8, p=1, maxmem=1 << 26)
    assert 10**9 < site.last.fuel < 2 * 10**9
    key = await site.ask("kdf.write(b'pbkdf2 sha256 1000 32  63');kdf.read()")
    assert key == hashlib.pbkdf2_hmac("sha256", b"", b"c", 1000)
    assert await site.ask("error(kdf.write, b'scrypt 65536 8 1 64 61 62')") == "EINVAL"
    assert (await site.send("kdf.write(b'pbkdf2 sha256 999999999 32 61 62')")).status == Status.OUT_OF_FUEL
    for bad in (
        b"",
        b"scrypt 3 1 1 8  ",
        b"scrypt 65536 1 1 8  ",
        b"pbkdf2 md4 1 8  ",
        b"pbkdf2 sha1 1 8 6 ",
    ):
        assert derive(bad, REQUEST_FUEL)[1] == b""


async def test_a_wasi_program_keeps_its_state_and_invalid_versions_change_nothing(site: Site) -> None:
    await site.update(*list_app())
    await site.send("POST abcd")
    assert (await site.send("DELETE efgh")).status == Status.FAILED
    before = site.position
    for version in (
        version_of({PROGRAM: b"no module"}, "wasi"),
        version_of({}, "wasi"),
        version_of({}, "cobol"),
    ):
        failed = await site.update(*version)
        assert (failed.status, bool(failed.log)) == (Status.FAILED, True)
    assert (await site.send("GET")).response == HEAD + b"abcd"
    assert site.position == before
    assert (await site.update(*version_of({"app/index.html": b"hi"}, "static"))).status == Status.OK


def images(runner: Runner) -> int:
    (worker,) = runner._idle
    return sum(
        "noria-image" in str(path.readlink()) for path in Path(f"/proc/{worker.process.pid}/fd").iterdir()
    )


@pytest.fixture
async def small() -> AsyncIterator[Runner]:
    runner = Runner(1, images_bytes=100 << 20)
    yield runner
    await runner.close()


async def test_images_are_evicted_and_rebuilt(small: Runner) -> None:
    sites = [Site(small) for _ in range(3)]
    for number, site in enumerate(sites):
        await site.deploy(f"number = {number}")
    assert [await site.ask("number") for site in sites] == [0, 1, 2]
    assert images(small) == 2


async def test_a_machine_s_faults_are_errors_and_the_next_run_succeeds(small: Runner) -> None:
    site = Site(small)
    await site.deploy(files={"a": b"A"})
    chunk = site.chunks.pop(blob_id(b"A"))
    with pytest.raises(KeyError):
        await site.send("get('a')")
    site.chunks[blob_id(b"A")] = b"damaged"
    with pytest.raises(MachineFailure, match="missing or damaged"):
        await site.send("get('a')")
    site.chunks[blob_id(b"A")] = chunk
    assert await site.ask("get('a')") == "A"
    small._idle[0].kill()
    assert await site.ask("get('a')") == "A"
    (worker,), endless = small._idle, asyncio.create_task(site.send("any(iter(int, 1))"))
    await asyncio.sleep(0)
    endless.cancel()
    await asyncio.wait([endless])
    assert worker.process.returncode is not None
    assert await site.ask("get('a')") == "A"
    await small.close()
    with pytest.raises(MachineFailure, match="closed"):
        await site.send("0")


async def test_a_request_that_traps_is_repeated_from_the_same_image_and_files(site: Site) -> None:
    await site.deploy("put('/tmp/kept', 'image')")
    await site.ask("put('note', 'state')")
    code = "put('note', '!', 'a');put('/tmp/kept', '!', 'a');"
    trapped = await site.send(code + "os.write(2, (get('note') + get('/tmp/kept')).encode());os.abort()")
    assert (trapped.status, trapped.log) == (Status.FAILED, b"state!image!")
    assert await site.ask("get('note'), get('/tmp/kept')") == ("state", "image")


async def test_a_warm_up_builds_the_image_that_the_next_request_needs(runner: Runner) -> None:
    version, read = list_app(b"for a warm-up")
    asked: list[bytes] = []
    chunks = SimpleNamespace(read=lambda chunk: asked.append(chunk) or read(chunk))
    app = App(version, state_of((), bytes(32)), NOW)
    await runner.warm_up(app, chunks)
    assert asked
    # Without the image, a worker would need the program.
    unreadable = SimpleNamespace(read={}.__getitem__)
    assert (await runner.run(app, app.start_state, GET, NOW, bytes(32), unreadable)).response == HEAD
