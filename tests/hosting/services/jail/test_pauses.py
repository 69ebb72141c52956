import asyncio
import signal
import sqlite3
import time
from contextlib import closing

import pytest

from noria._core import MachineFailure
from noria.hosting.services.jail import data
from noria.work.units.ids import blob_id
from tests.hosting.services.jail.folders import EMPTY, Store

pytestmark = pytest.mark.slow
WRITER = """
import itertools, os, sqlite3
db = sqlite3.connect("app.db", isolation_level=None)
db.executescript('''
    pragma journal_mode = {mode}; pragma synchronous = off;
    pragma cache_size = 4; pragma wal_autocheckpoint = 100;
    create table rows (turn, padding); create index by_padding on rows (padding);
''')
db.executemany("insert into rows values (0, randomblob(500))", [()] * 200)
for turn in itertools.count(1):
    db.execute("update rows set turn = ?, padding = randomblob(500)", (turn,))
    print(f"<{{turn}}>")
"""


@pytest.mark.long
@pytest.mark.parametrize("mode", ["delete", "wal"])
async def test_each_copy_of_a_busy_database_is_sound_and_has_all_commits(
    service, tmp_path, mode, monkeypatch
):
    def slow_hash(chunk):
        # As with a large database, a running writer would overtake the scan.
        time.sleep(0.003)
        return blob_id(chunk)

    monkeypatch.setattr(data, "blob_id", slow_hash)
    store = Store()
    version, state, turn = store.version({}), EMPTY, 0
    writer = await service.python(WRITER.format(mode=mode))
    journals = 0
    for index in range(15):
        committed = turn + 1
        await writer.prints(f"<{committed}>")
        await asyncio.sleep(index / 2000)
        await service.jail.pause()
        state = store.scan(service.data, version, state)
        await service.jail.resume()
        copy = store.lay_out(version, state, tmp_path / str(index))
        journals += any(copy.glob("app.db-*"))
        with closing(sqlite3.connect(copy / "app.db")) as db:
            assert db.execute("pragma integrity_check").fetchall() == [("ok",)]
            [(turn, count)] = db.execute("select turn, count(*) from rows group by turn")
        assert turn >= committed
        assert count == 200
    assert journals


@pytest.mark.long
async def test_threads_and_new_processes_stop_and_no_parent_notices(service):
    started = await service.python("""
        import os, subprocess, threading
        def write():
            while True:
                subprocess.run(["sh", "-c", "echo >> log"], check=True)
                with open("log", "a") as log:
                    log.write("x")
                print("wrote")
        if not os.fork():
            for _ in range(3):
                threading.Thread(target=write).start()
        else:
            os.waitpid(-1, os.WUNTRACED)
            print("noticed")
    """)
    for _ in range(10):
        started.output[1] = started.output[1].replace(b"wrote", b"")
        await started.prints("wrote")
        await service.jail.pause()
        size = (service.data / "log").stat().st_size
        await asyncio.sleep(0.01)
        await service.jail.pause()
        assert (service.data / "log").stat().st_size == size
        await service.jail.resume()
    assert b"noticed" not in started.output[1]


async def test_a_process_that_was_stopped_before_stays_stopped(service):
    started = await service.python("""
        import os, signal, time
        if not (child := os.fork()):
            os.kill(os.getpid(), signal.SIGSTOP)
        os.waitpid(child, os.WUNTRACED)
        print(child)
        time.sleep(600)
    """)
    child = int(await started.prints("\n"))
    await service.jail.pause()
    await service.jail.resume()
    assert await service.stdout(f"cut -d' ' -f3 /proc/{child}/stat") == "T\n"


async def test_nothing_runs_during_a_pause_whatever_starts_or_stops(service):
    script = "trap 'touch {}; exit 5' TERM; echo up; while :; do sleep 0.01; done"
    killed, patient = [await service.shell(script.format(name)) for name in ("killed", "patient")]
    await killed.prints("up")
    await patient.prints("up")
    await service.jail.pause()
    late, never = await service.start("touch", "late"), await service.start("touch", "never")
    stopping = asyncio.create_task(patient.process.stop(60))
    await never.process.stop(60)
    await killed.process.stop(0.1)
    assert (await never.wait(), await killed.wait()) == (-signal.SIGTERM, -signal.SIGKILL)
    assert [path.name for path in service.data.iterdir()] == [".home"]
    await service.jail.resume()
    await stopping
    assert (await late.wait(), await patient.wait()) == (0, 5)
    last = await service.start("sleep", "600")
    await service.jail.pause()
    waiting = await service.start("touch", "never")
    await service.jail.close()
    assert (await last.wait(), await waiting.wait()) == (-signal.SIGKILL, -signal.SIGKILL)
    assert {path.name for path in service.data.iterdir()} == {".home", "late", "patient"}


@pytest.mark.long
async def test_a_pause_that_cannot_finish_fails_and_lets_all_run_on(service):
    # The parent cannot stop before its child has opened the FIFO.
    started = await service.python("""
        import os
        os.mkfifo("/tmp/fifo")
        actions = [(os.POSIX_SPAWN_OPEN, 7, "mark", os.O_CREAT, 0o644)]
        actions += [(os.POSIX_SPAWN_OPEN, 8, "/tmp/fifo", os.O_RDONLY, 0)]
        os.waitpid(os.posix_spawn("/bin/true", ["true"], {}, file_actions=actions), 0)
    """)
    await service.stdout("until test -e mark; do sleep 0.01; done")
    with pytest.raises(MachineFailure, match="have not stopped in 5 s"):
        await service.jail.pause()
    await service.stdout(": > /tmp/fifo")
    assert await started.wait() == 0
