"""Repeats and messages, as a user meets them in this machine's jail. A server counts the requests."""

import os
import socket
import time
import warnings
from dataclasses import replace
from functools import partial
from pathlib import Path

import joblib
import pytest

import noria.joblib  # noqa: F401
from noria import CallRetried, ConnectionTrouble, NativeExecutor, Pool, RunChanged
from noria.jail.connections.repeats import with_repeat
from noria.jail.protocol.notes import UNDELIVERED, connection_lines
from noria.native.bootstrap.chunks import LONG_NS
from noria.native.local import LocalJob
from tests.cli.command import noria as command
from tests.jail.connections.servers import PATIENCE, LoopbackServer
from tests.native.jails import require_jail

pytestmark = pytest.mark.long
ENTRY = "db.noria.test:7000"


@pytest.fixture
def server(tmp_path, monkeypatch, recwarn):
    def talk(link):
        counter.requests.append(int(link.recv(16)))
        link.sendall(b"k")

    require_jail()
    monkeypatch.chdir(tmp_path)
    warnings.simplefilter("always")
    with LoopbackServer(talk) as counter:
        counter.requests = []
        counter.said = lambda kind: [str(each.message) for each in recwarn if each.category is kind]
        yield counter


def local(server, **options):
    return NativeExecutor.local(1, memory="256 MiB", connect=[server.pin(ENTRY)], **options)


def send(number):
    """Make one request. The number 7 fails afterwards."""
    with socket.create_connection(("db.noria.test", 7000)) as link:
        link.sendall(b"%d" % number)
        link.recv(1)
    if number == 7:
        raise ValueError("seven")
    return number


def look_up(name, *, has_fallback=False):
    try:
        return socket.gethostbyname(name)
    except OSError:
        if has_fallback:
            return "fallback"
        raise


def through_map(executor):
    return list(executor.map(send, range(8)))


def through_fixed_chunks(executor):
    return list(executor.map(send, range(8), chunksize=4))


def through_pool(executor):
    with Pool(executor=executor) as pool:
        return pool.map(send, range(8))


def through_joblib(executor):
    with joblib.parallel_config(backend="noria", executor=executor):
        return joblib.Parallel(n_jobs=2, batch_size=8)(joblib.delayed(send)(number) for number in range(8))


def through_dask(executor):
    dask = pytest.importorskip("dask")
    last = dask.delayed(lambda _: send(7))([dask.delayed(send)(number) for number in range(7)])
    return last.compute(scheduler=executor)


@pytest.mark.parametrize(
    "run", [through_map, through_fixed_chunks, through_pool, through_joblib, through_dask]
)
def test_a_failing_map_repeats_nothing(server, run):
    with local(server) as executor:
        # The executor now takes the calls to be so short that they would share a unit.
        executor._backend._chunk_sizes = in_one_chunk(executor._backend._chunk_sizes)
        with pytest.raises(ValueError, match="seven"):
            run(executor)
    assert sorted(server.requests) == list(range(8))
    assert not server.said(CallRetried)


def in_one_chunk(chunk_sizes):
    def measured(kind, count):
        sizes = chunk_sizes(kind, count)
        sizes.take = lambda _most: count
        return sizes

    return measured


def test_retries_a_chunk_with_files_and_a_comparison_warn(server):
    def write(number):
        Path(f"file-{number}").touch()
        return send(number)

    with local(server) as executor:
        assert isinstance(executor.options(retries=1).submit(send, 7).exception(), ValueError)
        assert list(executor.map(write, [1, 2], chunksize=2)) == [1, 2]
        executor.estimate(abs, [-1], compare=True)
    assert server.requests == [7, 7, 1, 2, 1, 2]
    retry, chunk, comparison = server.said(CallRetried)
    assert "retries= runs it again" in retry
    assert "run again singly" in chunk
    assert "each call of abs twice" in comparison


def test_a_miners_reports_of_a_repeat_and_of_lost_bytes_warn(server, monkeypatch):
    def run(job, unit, spool, usual=LocalJob._run):
        result = usual(job, unit, spool)
        return replace(result, log=with_repeat(connection_lines(UNDELIVERED, [(ENTRY, "bytes are lost")])))

    monkeypatch.setattr(LocalJob, "_run", run)
    with local(server) as executor:
        assert [executor.submit(abs, number).result() for number in (-1, -2)] == [1, 2]
    assert ["has run abs(-1) again" in each for each in server.said(CallRetried)] == [True, False]
    assert server.said(ConnectionTrouble) == ["abs(-1): bytes are lost", "abs(-2): bytes are lost"]


def test_a_renewed_secret_resumes_and_an_interrupted_call_warns(server):
    def work(number):
        send(number)
        while number == 2 and os.environ["TOKEN"] == "old":
            time.sleep(1)
        return os.environ["TOKEN"]

    executor = local(server, resume="run", secrets={"TOKEN": "old"})
    try:
        assert executor.submit(work, 1).result(PATIENCE) == "old"
        executor.submit(work, 2)
        server.outcome()
        server.outcome()
    finally:
        executor.shutdown(stop_running=True)
    assert not server.said(CallRetried)
    renewed = partial(local, server, resume="run", secrets={"TOKEN": "new"})
    with renewed() as executor, pytest.raises(RunChanged, match="a change to the secret TOKEN"):
        executor.submit(work, 1)
    with renewed(changed="keep") as executor:
        assert [executor.submit(work, number).result() for number in (1, 2, 3)] == ["old", "new", "new"]
    assert server.requests == [1, 2, 2, 3]
    (warning,) = server.said(CallRetried)
    assert "an earlier run has begun a call" in warning
    assert not list(Path("run").rglob("started"))


def test_refusals_name_their_remedy(server):
    with local(server) as executor:
        unlisted = executor.submit(look_up, "cdn.noria.test").exception()
        port = executor.submit(socket.create_connection, ("db.noria.test", 7001)).exception()
        assert not server.said(ConnectionTrouble)
        caught = [executor.submit(look_up, "cdn.noria.test", has_fallback=True).result() for _ in range(2)]
        closed = executor.options(connect=[])
        without_list = closed.submit(look_up, "db.noria.test").exception()
        unrelated = closed.submit(int, "x").exception()
    remedy = "cdn.noria.test is not listed: add it to connect=, and ask the miners' owners to allow it"
    listed = f"noria: the call could connect only to {ENTRY}"
    assert unlisted.__notes__[-2:] == [f"noria: {remedy}", listed]
    assert port.__notes__[-1] == listed
    assert (caught, server.said(ConnectionTrouble)) == (["fallback"] * 2, [remedy])
    assert "add the server's name to connect=" in without_list.__notes__[-1]
    assert "connect" not in str(getattr(unrelated, "__notes__", ""))
    assert server.visits == 0


def test_a_long_call_of_a_chunk_keeps_its_advice(server):
    def fetch(number):
        if number:
            time.sleep(LONG_NS / 1e9)  # A shorter call would run again alone.
            look_up("db.noria.test")

    with NativeExecutor.local(1, memory="256 MiB") as executor:
        executor._backend._chunk_sizes = in_one_chunk(executor._backend._chunk_sizes)
        with pytest.raises(OSError, match="add the server's name to connect="):
            list(executor.map(fetch, [0, 1]))


def test_a_remote_opens_without_the_list(server):
    with local(server) as executor:
        remote = executor.submit(lambda: map(send, [send(1) + 1])).result()
    with pytest.raises(OSError, match=r"name|Name") as failed:
        list(remote)
    assert "a Remote opens in a jail without connections" in failed.value.__notes__[-1]
    assert server.requests == [1]


def test_a_command_line_gets_its_list_and_shows_refusals_and_repeats(server):
    script = (
        "exec 3<>/dev/tcp/db.noria.test/7000; printf 5 >&3; read -n1 <&3; : <>/dev/tcp/cdn.noria.test/7000"
    )
    words = [
        "job",
        "run",
        "--native",
        "--local",
        "--memory",
        "256MiB",
        "--output-dir",
        Path("out").absolute(),
    ]
    first, second = (
        command(*words, "--connect", server.pin(ENTRY), "--", "bash", "-c", script) for _ in "12"
    )
    assert first.returncode != 0
    assert "cdn.noria.test is not listed: add it to --connect" in first.stderr
    assert server.requests == [5, 5]
    assert ["an earlier run has begun" in each.stderr for each in (first, second)] == [False, True]
    assert "--connect needs --native" in command("job", "run", "--connect", ENTRY, "script.py").stderr
