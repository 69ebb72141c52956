"""Outgoing connections of native calls, compared with direct ones on the loopback interface.

    python -m benchmarks.compute.connections [--quick] [--record] [--only PART ...] [--baseline COMMIT]

It needs `apt install bubblewrap`, and a clone with the baseline's commit.

Use an idle machine: jails run at low priority, so other programs slow them more than the direct client.

Noria has a local network of one miner, whose owner pins an invented name to the benchmark's own server on the
loopback interface. The same function runs in a call and in a plain process, which connects directly. There is
no TLS and no real resolver, so only the relay differs. The sides take turns, the order changes with each
round, and a row gives the medians of its rounds.

- a download: One connection receives 1 GiB, and discards it. The clock runs inside the function.
- a new connection: The median of 40 connections, from the lookup to the first byte of the answer. They are 25
  ms apart, which is within the relay's limit.
- during downloads: One side repeats the download until the miner has made eight blocks. The benchmark asks
  for the newest block every 10 ms. A block's delay runs from the start of its slot, which lasts 1 s, until it
  is seen. The intervals have no target, because the lottery leaves slots empty.
- a call without `connect`: The round trip of a trivial call, as the median of 50 calls in a warm jail or of
  three in new jails. The baseline is a second network and client from the last commit without the relay, with
  the same compiled extension. `--baseline` names another commit.
"""

from __future__ import annotations

import argparse
import compileall
import itertools
import json
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from benchmarks.baselines.peers import ROOT, PeerMissing
from benchmarks.compute.market import network
from benchmarks.compute.native import Timed, compare, need_program
from benchmarks.compute.workloads import row
from benchmarks.report import publish
from benchmarks.targets import Row, target_table, verdict
from noria.node.devnet.layout import load_network

BASELINE: Final = "6e234376"
"""The last commit without outgoing connections."""
NODE_OPTIONS: Final = ("--native", "--no-hosting")
"""A new host compiles its runtime, which would take a core from the measurements."""
NAME: Final = "files.noria.test"
PORT: Final = 8080
GIBIBYTE: Final = 1 << 30
SPEED_RATIO_MIN: Final = 0.5
CONNECTION_MILLISECONDS_MAX: Final = 5
BLOCK_MILLISECONDS_MAX: Final = 50
"""A twentieth of a slot, and five times the interval at which the benchmark looks for a new block."""
POLL_SECONDS: Final = 0.01
CALL_RATIO_MAX: Final = 1.03
END_SECONDS: Final = 120

SCRIPT: Final = """
import itertools, socket, statistics, sys, time

def download(place, size):
    begin = time.perf_counter()
    received = 0
    buffer = bytearray(min(size, 1 << 20))
    with socket.create_connection(place, 120) as link:
        link.sendall(size.to_bytes(8, "big"))
        while received < size and (count := link.recv_into(buffer)):
            received += count
    assert received == size, f"{received} of {size} bytes have arrived"
    return time.perf_counter() - begin

def connect(place, count):
    times = []
    for _ in range(count):
        # A jail may open 50 connections a second.
        time.sleep(0.025)
        times.append(download(place, 1))
    return statistics.median(times)

def serve(measure):
    for line in sys.stdin:
        task, amount = line.split()
        print(measure(task, int(amount)), flush=True)
"""
DIRECT: Final = """
serve(lambda task, amount: globals()[task](("127.0.0.1", int(sys.argv[1])), amount))
"""
RELAYED: Final = f"""
import noria

with noria.NativeExecutor("500 NOR", node=sys.argv[1], connect=["{NAME}:{PORT}"], progress=False) as executor:
    serve(lambda task, amount: executor.submit(globals()[task], ("{NAME}", {PORT}), amount).result(600))
"""
UNCONNECTED: Final = """
import noria

assert noria.__file__.startswith(sys.argv[2]), noria.__file__
# A call with another amount of memory gets a new jail.
sizes = itertools.count(257)

def time_call(task):
    view = executor.options(memory=f"{next(sizes)} MiB") if task == "cold" else executor
    begin = time.perf_counter()
    assert view.submit(abs, -1).result(600) == 1
    return time.perf_counter() - begin

with noria.NativeExecutor("500 NOR", node=sys.argv[1], memory="256 MiB", progress=False) as executor:
    serve(lambda task, count: statistics.median(time_call(task) for _ in range(count)))
"""

Side = Callable[[str, int], Timed]
"""Times a task of a script, given its name and its bytes or repetitions."""


@contextmanager
def client(source: str, *arguments: object) -> Iterator[Side]:
    """Run a script that keeps its job between the rounds."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "client.py").write_text(SCRIPT + source)
        command = [sys.executable, "client.py", *map(str, arguments)]
        with subprocess.Popen(
            command, cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as process:

            def measure(task: str, amount: int) -> Timed:
                print(task, amount, file=process.stdin, flush=True)
                if not (answer := process.stdout.readline()):
                    raise SystemExit("a client has failed: see the error above")
                return float(answer), None

            try:
                yield measure
                process.communicate(timeout=END_SECONDS)
            finally:
                process.kill()


@contextmanager
def file_server() -> Iterator[int]:
    """Yield the port of a server that sends as many bytes as each connection asks for."""

    def serve() -> None:
        piece = memoryview(os.urandom(1 << 20))
        while True:
            try:
                link, _ = listener.accept()
            except OSError:
                return
            with link:
                size = int.from_bytes(link.recv(8, socket.MSG_WAITALL), "big")
                for sent in range(0, size, len(piece)):
                    link.sendall(piece[: size - sent])

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        try:
            yield listener.getsockname()[1]
        finally:
            listener.shutdown(socket.SHUT_RDWR)


# ---------------------------------------------------------------- the relay


def watch_blocks(node: str, count: int) -> list[tuple[int, float]]:
    """Return the start of the slot, and the time of the first sight, of each of the next blocks."""
    call = json.dumps(
        {"jsonrpc": "2.0", "id": 1, "method": "eth_getBlockByNumber", "params": ["latest", False]}
    )
    address = urlsplit(load_network(Path(node)).nodes[0].rpc_url).netloc
    deadline = time.monotonic() + END_SECONDS + 10 * count
    seen: dict[int, float] = {}
    with closing(HTTPConnection(address, timeout=END_SECONDS)) as connection:
        # The first block is older than the watch.
        while len(seen) <= count:
            assert time.monotonic() < deadline, "the node makes no blocks"
            connection.request("POST", "/", call, {"Content-Type": "application/json"})
            seen.setdefault(int(json.load(connection.getresponse())["result"]["timestamp"], 16), time.time())
            time.sleep(POLL_SECONDS)
    return list(seen.items())[1:]


def measure_blocks(node: str, sides: list[Side], size: int, rounds: int) -> list[Row]:
    delays: dict[Side, list[float]] = {side: [] for side in sides}
    intervals: dict[Side, list[float]] = {side: [] for side in sides}
    with ThreadPoolExecutor(1) as watcher:
        for number in range(rounds):
            for side in sides[:: -1 if number % 2 else 1]:
                watch = watcher.submit(watch_blocks, node, 2 + rounds)
                while not watch.done():
                    side("download", size)
                blocks = watch.result()
                delays[side] += [1000 * (sight - start) for start, sight in blocks]
                intervals[side] += [1000 * (b[1] - a[1]) for a, b in itertools.pairwise(blocks)]

    def compared(name: str, summary: Callable[[list[float]], float], times: dict[Side, list[float]]) -> Row:
        ours, theirs = (summary(times[side]) for side in sides)
        return added(f"during downloads: {name}", ours, theirs, BLOCK_MILLISECONDS_MAX, digits=0)

    untargeted = [
        compared("longest delay of a block", max, delays),
        compared("mean interval of blocks", statistics.mean, intervals),
        compared("longest interval of blocks", max, intervals),
    ]
    median = compared("median delay of a block", statistics.median, delays)
    return [median, *(one._replace(target="", is_met=True) for one in untargeted)]


def added(name: str, ours: float, theirs: float, most: float, digits: int) -> Row:
    """Compare two times in milliseconds by their difference."""
    cells = f"{ours:,.{digits}f} ms", "direct", f"{theirs:,.{digits}f} ms", f"{ours - theirs:+,.{digits}f} ms"
    return Row(name, *cells, f"≤ +{most} ms", ours - theirs <= most)


def measure_relay(options: argparse.Namespace) -> list[Row]:
    rounds = 1 if options.quick else 6
    size = GIBIBYTE // 16 if options.quick else GIBIBYTE
    with ExitStack() as stack:
        port = stack.enter_context(file_server())
        pin = f"{NAME}:{PORT}=127.0.0.1:{port}"
        node = stack.enter_context(network(1, *NODE_OPTIONS, "--native-connect", pin))
        sides = [stack.enter_context(client(RELAYED, node)), stack.enter_context(client(DIRECT, port))]
        for side in sides:
            side("connect", 1)

        times = compare(rounds, *(partial(side, "download", size) for side in sides))
        ours, theirs = (size / seconds / 10**6 for seconds in times)
        cells = f"{ours:,.0f} MB/s", "direct", f"{theirs:,.0f} MB/s", f"{ours / theirs:.2f} ×"
        name = f"a download of {size >> 20:,} MiB"
        speed = Row(name, *cells, f"≥ {SPEED_RATIO_MIN} ×", ours >= SPEED_RATIO_MIN * theirs)

        ours, theirs = compare(rounds, *(partial(side, "connect", 40) for side in sides))
        opening = added("a new connection", 1000 * ours, 1000 * theirs, CONNECTION_MILLISECONDS_MAX, digits=2)
        return [speed, opening, *measure_blocks(node, sides, size, rounds)]


# ---------------------------------------------------------------- calls without a list


def export(commit: str, folder: Path) -> Path:
    """Return a folder with the package as it was at a commit, and with the present compiled extension."""
    archive = subprocess.run(["git", "archive", commit, "src"], cwd=ROOT, capture_output=True)
    if archive.returncode != 0:
        raise PeerMissing(f"it needs a clone with the commit {commit}")
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
    for extension in (ROOT / "src/noria").glob("_core*.so"):
        shutil.copy(extension, folder / "src/noria")
    return folder / "src"


@contextmanager
def version(source: Path) -> Iterator[Side]:
    """Run a network and a client from the package in `source`."""
    compileall.compile_dir(source, quiet=2)
    before = dict(os.environ)
    with ExitStack() as stack:
        os.environ["PYTHONPATH"] = str(source)
        try:
            node = stack.enter_context(network(1, *NODE_OPTIONS))
            side = stack.enter_context(client(UNCONNECTED, node, source))
        finally:
            os.environ.clear()
            os.environ.update(before)
        side("warm", 20)
        yield side


def measure_calls(options: argparse.Namespace) -> list[Row]:
    rows = []
    with ExitStack() as stack:
        old = export(options.baseline, Path(stack.enter_context(tempfile.TemporaryDirectory())))
        sides = [stack.enter_context(version(source)) for source in (ROOT / "src", old)]
        for task, count, jail in (("warm", 50, "a warm"), ("cold", 3, "a new")):
            rounds = 1 if options.quick else 30
            ours, theirs = compare(rounds, *(partial(side, task, count) for side in sides))
            name = f"a call without `connect`, in {jail} jail"
            rows.append(row(name, 1000 * ours, f"`{options.baseline}`", 1000 * theirs, "ms", CALL_RATIO_MAX))
    return rows


PARTS: Final = {"relay": measure_relay, "calls": measure_calls}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="small sizes and one round")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--baseline", default=BASELINE, help="the commit with which calls are compared")
    options = parser.parse_args()
    rows: list[Row] = []
    with tempfile.TemporaryDirectory() as home:
        os.environ.update(XDG_DATA_HOME=home, XDG_STATE_HOME=home)
        for name in options.only:
            try:
                need_program("bwrap", "bubblewrap")
                rows += PARTS[name](options)
            except PeerMissing as problem:
                print(f"{name} skipped: {problem}")
    if rows:
        table = target_table("Outgoing connections", rows)
        publish("connections", [table], [verdict(rows)], record=options.record)


if __name__ == "__main__":
    main()
