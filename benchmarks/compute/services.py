"""A native service against the same uvicorn: latency, a download, WebSockets, a takeover.

python -m benchmarks.compute.services [--quick] [--only PART | --record]

The hosts install uvicorn and websockets from the package index.

A local network has four nodes. The first is the gateway, without its limit for each visitor, and the other
three host a public service: a small ASGI application in uvicorn. Noria and its baseline take turns, and each
time is the median of their rounds. All processes share one machine, so no figure includes a real network's
delay.

- Small request: One request at a time on an open connection, through gateway and host, and to the same server
  outside a jail.
- Download: 1 GB through the gateway and from the same server directly, compared byte for byte. A local
  network has no read rate, whereas a public node reads at most 16 MiB/s from a connection.
- WebSockets: 200 stay open for a minute. Each sends 16 bytes to 60 kB about twice a second, and compares the
  echo. Memory is the peak resident size of the node's process, without the jail. Blocks are counted on the
  running host.
- Takeover: A visitor inserts rows into SQLite without a break. After a confirmed copy, the running host gets
  `kill -9`, and the time ends with the next answer. The database must pass `PRAGMA integrity_check`, and hold
  every row that was saved before the copy began.

A wrong byte, a lost row or a damaged database ends the program with an error. Run it on an idle machine: a
service has half the niceness of jobs, so any other busy program delays it.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import random
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.client import HTTPException
from itertools import count
from pathlib import Path
from threading import Event
from typing import Any, Final

import psutil
from websockets.asyncio.client import connect

from benchmarks.baselines.peers import noria_program, running
from benchmarks.children.child_chains import wait_until
from benchmarks.compute.hosting import LIMIT_SECONDS, RETRY_SECONDS, Server, medians
from benchmarks.compute.market import network
from benchmarks.report import publish
from benchmarks.rpc.client import NodeFailed
from benchmarks.targets import Row, alternate, take_turns, target_table, verdict
from noria.network.config import MEBIBYTE
from noria.node.devnet import processes
from noria.node.devnet.layout import Network, NodeEntry, load_network

LATENCY_TARGET_MILLISECONDS: Final = 20
DOWNLOAD_TARGET_MEGABYTES: Final = 120
"""So many a second fill gigabit Ethernet. The cipher and TCP alone keep the rate far below uvicorn's."""
GROWTH_TARGET_MEBIBYTES: Final = 100
TAKEOVER_TARGET_SECONDS: Final = 30
FILE_MEGABYTES: Final = 1_000
"""Far more than any buffer or allowance for bursts holds."""
SOCKETS: Final = 200
NAME: Final = "bench"
APP: Final = """
import json, random, sqlite3, sys
from contextlib import closing

import uvicorn, websockets


def query(statement, *values):
    with closing(sqlite3.connect("rows.db")) as database, database:
        return [row[0] for row in database.execute(statement, values)]


MEGABYTE = random.Random(0).randbytes(10**6)


def page(path):
    if path == "/rows":
        return json.dumps([query("PRAGMA integrity_check"), query("SELECT id FROM rows")]).encode()
    if path.startswith("/add/"):
        query("INSERT INTO rows VALUES (?, randomblob(500))", int(path[5:]))
    return b"hello"


async def app(scope, receive, send):
    if scope["type"] == "websocket":
        await receive()
        await send(dict(type="websocket.accept"))
        while data := (await receive()).get("bytes"):
            await send(dict(type="websocket.send", bytes=data))
        return
    path = scope["path"]
    parts = [MEGABYTE] * int(path[6:]) if path.startswith("/file/") else [page(path)]
    headers = [(b"content-length", b"%d" % sum(map(len, parts)))]
    await send(dict(type="http.response.start", status=200, headers=headers))
    for part in parts:
        await send(dict(type="http.response.body", body=part, more_body=True))
    await send(dict(type="http.response.body"))


query("CREATE TABLE IF NOT EXISTS rows (id INTEGER PRIMARY KEY, filler BLOB)")
uvicorn.run(app, port=int(sys.argv[1]), lifespan="off", log_level="warning", loop="asyncio", http="h11")
"""


class Service:
    """The service on a local network whose first node is the gateway, and whose other three nodes host."""

    def __init__(self, nodes: Network, folder: Path) -> None:
        self.network = nodes
        self.folder = folder
        (folder / "app").mkdir()
        (folder / "app/app.py").write_text(APP)
        miners = ",".join(node.address for node in nodes.nodes[1:])
        terms = "--name", NAME, "--hosts", miners, "--budget", "4000 NOR", "--use", "1000 NOR/day"
        options = "--native", "--visitors", "public", "--json", *terms
        found = json.loads(self._run("deploy", *options, command=("python", "app.py", "8000")))
        self.gateway = Server(int(found["url"].rpartition(":")[2].strip("/")), [], f"{NAME}.localhost")

    def _run(self, *words: str, command: tuple[str, ...] = ()) -> str:
        line = [str(noria_program()), *words, "--node", str(self.network.folder)]
        line += ["--", *command] if command else []
        done = subprocess.run(
            line, cwd=self.folder / "app", capture_output=True, text=True, timeout=600, check=False
        )
        if done.returncode:
            raise NodeFailed(done.stderr)
        return done.stdout

    def pid(self, node: NodeEntry) -> int:
        if (pid := processes.running(self.network, node)) is None:
            raise NodeFailed(f"{node.name} has stopped")
        return pid

    def leader(self) -> NodeEntry:
        """Wait until the service has three members, and return the one that runs it."""
        roles: dict[str, str] = {}

        def is_whole() -> bool:
            roles.clear()
            hosts = json.loads(self._run("app", "status", NAME, "--json"))["hosts"]
            roles.update({host.lower(): each["role"] for host, each in hosts.items() if each["answers"]})
            return sorted(roles.values()) == ["leader", "member", "member"]

        wait_until("the service has three members", is_whole)
        return next(node for node in self.network.nodes if roles.get(node.address.lower()) == "leader")

    def copy(self) -> None:
        """Return after a confirmed copy, which follows every command."""
        self._run("app", "exec", NAME, command=("python", "-c", "pass"))

    @contextmanager
    def directly(self) -> Iterator[Server]:
        """Run the same server without Noria."""
        script = str(self.folder / "app/app.py")
        with running("uvicorn", lambda _, port: [sys.executable, script, str(port)]) as peer:
            yield Server(peer.port, [peer.pid])


def height(node: NodeEntry) -> int:
    call = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "eth_blockNumber", "params": []})
    with Server(int(node.rpc_url.rpartition(":")[2]), []).connect() as connection:
        connection.request("POST", "/", call, {"Content-Type": "application/json"})
        return int(json.load(connection.getresponse())["result"], 16)


def latency(service: Service, quick: bool) -> Iterator[Row]:
    ours = service.gateway
    with service.directly() as theirs, ours.connect() as first, theirs.connect() as second:
        a, b = take_turns(
            50 if quick else 500, lambda: ours.send(first, "/", None), lambda: theirs.send(second, "/", None)
        )
    cells = f"{a:.2f} ms", "uvicorn directly", f"{b:.2f} ms", f"{a - b:.2f} ms more"
    target = LATENCY_TARGET_MILLISECONDS
    yield Row("small request", *cells, f"≤ {target} ms more", a - b <= target)


def download_rounds(service: Service, megabytes: int, rounds: int) -> list[list[float]]:
    """Return the megabytes per second through the gateway, and from the same server without Noria."""
    right = random.Random(0).randbytes(10**6)

    def rate(server: Server) -> float:
        with server.connect() as connection:
            begin = time.perf_counter()
            connection.request("GET", f"/file/{megabytes}", headers={"Host": server.host})
            response = connection.getresponse()
            for number in range(megabytes):
                if response.read(len(right)) != right:
                    raise NodeFailed(f"megabyte {number} from {server.host} is wrong or missing")
            return megabytes / (time.perf_counter() - begin)

    with service.directly() as theirs:
        return alternate(rounds, lambda: rate(service.gateway), lambda: rate(theirs))


def download(service: Service, quick: bool) -> Iterator[Row]:
    megabytes, rounds = (50, 1) if quick else (FILE_MEGABYTES, 3)
    a, b = map(statistics.median, download_rounds(service, megabytes, rounds))
    cells = f"{a:.1f} MB/s", "uvicorn directly", f"{b:.1f} MB/s", f"{a / b:.2f} ×"
    target = DOWNLOAD_TARGET_MEGABYTES
    yield Row(f"download of {megabytes:,} MB", *cells, f"≥ {target} MB/s", a >= target)


async def converse(server: Server, seconds: float, pids: list[int]) -> tuple[int, list[int]]:
    """Let all WebSockets echo. Return the number of checked messages, and each process's peak memory."""
    all_open = asyncio.Barrier(SOCKETS)

    async def visit(number: int) -> int:
        rng = random.Random(number)
        await asyncio.sleep(number / 100)
        opened = socket.create_connection(("127.0.0.1", server.port), LIMIT_SECONDS)
        url = f"ws://{server.host}:{server.port}/"
        async with connect(url, sock=opened, compression=None, proxy=None) as websocket:
            await all_open.wait()
            deadline = time.monotonic() + seconds
            messages = 0
            while time.monotonic() < deadline:
                await asyncio.sleep(rng.uniform(0, 1))
                message = rng.randbytes(rng.choice([16, 200, 4_000, 60_000]))
                await websocket.send(message)
                if await websocket.recv() != message:
                    raise NodeFailed(f"WebSocket {number} has got other bytes than it sent")
                messages += 1
            return messages

    peaks = [0] * len(pids)
    async with asyncio.timeout(seconds + LIMIT_SECONDS):
        visits = asyncio.gather(*map(visit, range(SOCKETS)))
        while not visits.done():
            peaks = list(map(max, peaks, map(resident_bytes, pids)))
            await asyncio.wait([visits], timeout=0.2)
    return sum(visits.result()), peaks


def resident_bytes(pid: int) -> int:
    return int(psutil.Process(pid).memory_info().rss)


def sockets(service: Service, quick: bool) -> Iterator[Row]:
    seconds = 8 if quick else 60
    host = service.leader()
    pids = [service.pid(service.network.nodes[0]), service.pid(host)]

    def visit(server: Server) -> tuple[int, list[int], float]:
        first = height(host)
        begin = time.perf_counter()
        messages, peaks = asyncio.run(converse(server, seconds, pids))
        return messages, peaks, 60 * (height(host) - first) / (time.perf_counter() - begin)

    with service.directly() as theirs:
        b, _, usual = visit(theirs)
    before = list(map(resident_bytes, pids))
    a, peaks, blocks = visit(service.gateway)
    name = f"{SOCKETS} WebSockets"
    yield Row(
        f"{name}: checked echoes", f"{a:,}", "uvicorn directly", f"{b:,}", "none wrong", "none wrong", True
    )
    for role, peak, rest in zip(("gateway", "host"), peaks, before, strict=True):
        growth = (peak - rest) / MEBIBYTE
        cells = f"{peak / MEBIBYTE:.0f} MiB", "before", f"{rest / MEBIBYTE:.0f} MiB", f"{growth:.0f} MiB more"
        target = GROWTH_TARGET_MEBIBYTES
        yield Row(f"{name}: the {role}'s memory", *cells, f"≤ {target} MiB more", growth <= target)
    cells = f"{blocks:.0f}", "uvicorn directly", f"{usual:.0f}", f"{blocks / usual:.2f} ×"
    yield Row(f"{name}: the host's blocks a minute", *cells, "≥ 0.5 ×", blocks >= usual / 2)


def next_answer(server: Server, path: str) -> Any:
    deadline = time.monotonic() + 2 * LIMIT_SECONDS
    while time.monotonic() < deadline:
        with suppress(NodeFailed, OSError, HTTPException):
            return json.loads(server.ask(path))
        time.sleep(RETRY_SECONDS)
    raise NodeFailed(f"{server.host} has not answered for {2 * LIMIT_SECONDS} s")


def takeover(service: Service, quick: bool) -> Iterator[Row]:
    numbers = count(1)
    saved: list[int] = []
    copied: set[int] = set()

    def write(stop: Event) -> None:
        while not stop.wait(0.01):
            number = next(numbers)
            with suppress(NodeFailed, OSError, HTTPException):
                service.gateway.ask(f"/add/{number}")
                saved.append(number)

    def ours() -> float:
        leader = service.leader()
        stop = Event()
        saved.clear()
        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(write, stop)
            try:
                wait_until("the service has saved rows", lambda: len(saved) >= 100)
                copied.update(saved[:])
                service.copy()
                os.kill(service.pid(leader), signal.SIGKILL)
            finally:
                stop.set()
            begin = time.perf_counter()
            integrity, rows = next_answer(service.gateway, "/rows")
            seconds = time.perf_counter() - begin
            writing.result()
        if integrity != ["ok"] or not copied <= set(rows):
            raise NodeFailed(f"{len(copied - set(rows))} copied rows are lost, and SQLite says {integrity}")
        processes.start_nodes(service.network, [leader])
        return seconds

    def theirs() -> float:
        begin = time.perf_counter()
        with service.directly() as server:
            server.ask("/rows")
            return time.perf_counter() - begin

    a, b = medians(1 if quick else 3, ours, theirs)
    cells = f"{a:.1f} s", "the server's start", f"{b:.1f} s", f"{a - b:.1f} s more"
    target = TAKEOVER_TARGET_SECONDS
    yield Row("answer after the running host's death", *cells, f"≤ {target} s more", a - b <= target)
    found = f"{len(copied):,}"
    yield Row("copied rows in a sound database", found, "saved", found, "none lost", "none lost", True)


def main() -> None:
    parts = {part.__name__: part for part in (latency, download, sockets, takeover)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="run one short round")
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    choice.add_argument("--only", choices=parts)
    options = parser.parse_args()
    rows: list[Row] = []
    with tempfile.TemporaryDirectory() as home:
        os.environ.update(XDG_DATA_HOME=home, XDG_STATE_HOME=home, NORIA_GATEWAY_RATE="0")
        with network(4, "--native", "--units", "1") as folder:
            service = Service(load_network(Path(folder)), Path(home))
            for name in [options.only] if options.only else parts:
                print(name, file=sys.stderr)
                for row in parts[name](service, options.quick):
                    print(f"  {row.name}: {row.measured}, {row.comparison}", file=sys.stderr)
                    rows.append(row)
    publish("services", [target_table("Native services", rows)], [verdict(rows)], record=options.record)


if __name__ == "__main__":
    main()
