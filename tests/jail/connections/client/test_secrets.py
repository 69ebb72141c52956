"""A secret reaches its call on a real miner, and no file, log, page or message of either side."""

import asyncio
import base64
import os
import pickle
import secrets
import socket
import time
import traceback
import warnings
from pathlib import Path

import pytest
from websockets.asyncio.client import connect

from noria import NativeExecutor
from noria.native.detached.option import BOOK
from noria.operate.web.server import serving
from noria.primitives.errors import InvalidOption
from tests.cli.command import noria
from tests.jail.connections.servers import PATIENCE, LoopbackServer, read_all
from tests.native.jails import require_jail
from tests.rpc.conftest import Ws

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
ENTRY = "db.noria.test:7000"


@pytest.fixture
def server(tmp_path, monkeypatch):
    """Run a network whose miner allows this server. All that either side stores lies in `tmp_path`."""
    require_jail()
    monkeypatch.chdir(tmp_path)
    for name in ("NORIA_WALLET", "NORIA_JOBS", "XDG_STATE_HOME", "XDG_DATA_HOME", "NORIA_NODE"):
        monkeypatch.setenv(name, str(tmp_path / name))
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    with LoopbackServer(read_all) as listening:
        options = ["--native", "--native-connect", listening.pin(ENTRY), "--nodes", "1", "--units", "1"]
        try:
            up = noria("network", "up", *options, "--dir", tmp_path / "NORIA_NODE")
            assert up.returncode == 0, up
            yield listening
        finally:
            noria("network", "down", "--dir", tmp_path / "NORIA_NODE")


def log_in(then):
    print("logging in")
    with socket.create_connection(("db.noria.test", 7000)) as link:
        link.sendall(os.environ["TOKEN"].encode())
    if then == "raise":
        Path("state").write_text("begun")
        socket.gethostbyname("cdn.noria.test")
    if then == "crash":
        os._exit(1)
    if then == "wait":
        time.sleep(PATIENCE)
    return map(abs, [1])


def spellings(value: str) -> list[bytes]:
    """Return the value as text, as hexadecimal digits, and in Base64 at each of the three alignments."""
    data = value.encode()
    return [data, data.hex().encode(), *(base64.b64encode(data[at:])[:24] for at in range(3))]


def files_with(value: str, folder: Path) -> set[Path]:
    found = set()
    for parent, _, names in os.walk(folder):
        for path in (Path(parent, name) for name in names):
            try:
                content = path.read_bytes() if path.is_file() and not path.is_symlink() else b""
            except FileNotFoundError:
                continue
            if any(spelling in content for spelling in spellings(value)):
                found.add(path)
    return found


async def page_data(node: str | None = None) -> list[object]:
    """Return all that the pages of ``noria web`` can ask about the jobs."""
    async with (
        serving(0, node) as url,
        connect(url.replace("http", "ws"), proxy=None) as link,
    ):
        ask = Ws(link)
        answers = [await ask("jobs_list")]
        for job in range(1, len(answers[0]["jobs"]) + 1):
            answers += [await ask(f"jobs_{name}", job) for name in ("show", "explain", "lines")]
            calls = (await ask("jobs_calls", job))["calls"]
            answers += [calls, *[await ask("jobs_call", job, call["key"]) for call in calls]]
        return answers


def test_a_secret_reaches_its_call_and_is_stored_only_with_a_detached_order(
    server, tmp_path, monkeypatch, capfd, recwarn
):
    warnings.simplefilter("always")
    value = secrets.token_urlsafe(24)
    # Users read a token from their own environment, which the client inspects for its warnings.
    monkeypatch.setenv("TOKEN", value)
    options = {"connect": [ENTRY], "secrets": {"TOKEN": value}, "memory": "256 MiB", "time_limit": "5m"}
    shown = []
    with NativeExecutor(resume="run", output="out", logs=True, progress=True, **options) as executor:
        with pytest.raises(InvalidOption, match="can only narrow"):
            executor.options(connect="cdn.noria.test")
        futures = [
            executor.submit(log_in, "return"),
            executor.options(retries=1, checkpoint="state").submit(log_in, "raise"),
            executor.submit(log_in, "crash"),
            executor.submit_command(["bash", "-c", 'printf %s "$TOKEN" > /dev/tcp/db.noria.test/7000']),
        ]
        errors = [future.exception() for future in futures]
        assert [error is None for error in errors] == [True, False, False, True]
        waiting = executor.submit(log_in, "wait")
        assert [server.outcome() for _ in range(6)] == [value.encode()] * 6
        assert not files_with(value, tmp_path), "while a call runs"
        shown += [waiting.series, waiting.unit.parts, executor._repr_html_(), executor.job, executor.stats()]
        waiting.stop()
    futures[0].receipt.save("receipt.json")
    Path("remote.pickle").write_bytes(pickle.dumps(futures[0].result()))
    shown += [traceback.format_exception(error) for error in errors if error]
    shown += [(future, vars(future), future.log, future._repr_html_()) for future in futures]

    with NativeExecutor(resume="sweep", detach="1d", **options) as detached:
        detached.submit(log_in, "return").result()
        waiting = detached.submit(log_in, "wait")
        assert [server.outcome() for _ in range(2)] == [value.encode()] * 2
        holders = files_with(value, tmp_path)
        at_miners = {path for path in holders if path.is_relative_to(tmp_path / "NORIA_NODE")}
        assert {path.stat().st_mode & 0o777 for path in at_miners} == {0o600}
        (book,) = {path.parent for path in holders - at_miners}
        waiting.stop()

    for words in (
        "job list",
        "job show 1",
        "job explain 1",
        "job logs 1",
        "job receipts 1",
        "job show --json",
    ):
        done = noria(*words.split())
        assert done.returncode == 0, done
        shown.append(done)
    pages = asyncio.run(page_data())
    assert "logging in" in repr(pages)
    # The miner keeps the order of a detached call until that ends.
    assert noria("job", "cancel", "2").returncode == 0
    assert noria("network", "down", "--dir", tmp_path / "NORIA_NODE").returncode == 0
    text = repr([shown, pages, capfd.readouterr(), [each.message for each in recwarn]]).encode()
    assert b"cdn.noria.test is not listed" in text
    assert not any(spelling in text for spelling in spellings(value))
    assert files_with("native_call_started", tmp_path), "the search covers the miner's log"
    assert {path.parent for path in files_with(value, tmp_path)} <= {book}
    assert book.is_relative_to(tmp_path / "sweep")
    assert (book.name, book.stat().st_mode & 0o777) == (BOOK, 0o700)
