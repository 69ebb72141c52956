"""What it costs that a service holds a response until the other hosts have the request's changes.

python -m benchmarks.compute.service_writes [--record]

Three nodes of a local network host a small server with SQLite, first by default, and then with
``--fast-writes``. All processes share one machine and one disk, so no figure includes a real network's delay.

- One visitor: The median time of a request on an open connection.
- Several visitors: The rows that they save in a second. Requests that arrive together share a copy.
- Many files: The first rows again, after the server has written further files, which each scan must list.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

from benchmarks.baselines.peers import noria_program
from benchmarks.compute.hosting import Server
from benchmarks.compute.market import network
from benchmarks.report import Table, publish
from benchmarks.targets import take_turns

ROUNDS: Final = 15
VISITORS: Final = 16
FILES: Final = 2_000
APP: Final = """
import shutil, sqlite3
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

database = sqlite3.connect("rows.db", isolation_level=None, check_same_thread=False)
database.execute("CREATE TABLE IF NOT EXISTS rows (filler BLOB)")
shutil.rmtree("files", ignore_errors=True)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        if self.path == "/add":
            database.executescript("INSERT INTO rows VALUES (randomblob(500))")
        if self.path == "/files":
            Path("files").mkdir()
            for number in range(int(body)):
                Path(f"files/{number}").write_text(str(number))
        self.wfile.write(b"HTTP/1.1 200 OK\\r\\ncontent-length: 2\\r\\n\\r\\nok")

    do_POST = do_GET


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("127.0.0.1", 8000), Handler).serve_forever()
"""


def deploy(node: str, project: Path, *options: str) -> Server:
    words = "deploy", "--native", "--name", "bench", "--visitors", "public", "--json", "--node", node
    line = [str(noria_program()), *words, *options, "--", "python", "app.py"]
    url = json.loads(subprocess.check_output(line, cwd=project, timeout=600))["url"]
    return Server(int(url.rpartition(":")[2].strip("/")), [], "bench.localhost")


def latencies(server: Server, suffix: str = "") -> dict[str, str]:
    requests = {"GET": ("/", None), "POST without a change": ("/", b"x"), "POST of a row": ("/add", b"x")}
    with server.connect() as connection:
        times = take_turns(ROUNDS, *(partial(server.send, connection, *each) for each in requests.values()))
    return {name + suffix: f"{each:.1f} ms" for name, each in zip(requests, times, strict=True)}


def measure(server: Server) -> dict[str, str]:
    found = latencies(server)
    began = time.perf_counter()
    with ThreadPoolExecutor(VISITORS) as pool:
        count = len(list(pool.map(lambda _: server.ask("/add", b"x"), range(VISITORS * ROUNDS))))
    found[f"rows of {VISITORS} visitors"] = f"{count / (time.perf_counter() - began):.0f} a second"
    server.ask("/files", b"%d" % FILES)
    return found | latencies(server, f", beside {FILES:,} files")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as home:
        os.environ.update(XDG_DATA_HOME=home, XDG_STATE_HOME=home, NORIA_GATEWAY_RATE="0", NORIA_NICENESS="0")
        (project := Path(home, "app")).mkdir()
        (project / "app.py").write_text(APP)
        with network(3, "--native", "--units", "1") as node:
            held = measure(deploy(node, project, "--budget", "4000 NOR", "--use", "1000 NOR/day"))
            fast = measure(deploy(node, project, "--fast-writes"))
    rows = [(name, held[name], fast[name]) for name in held]
    table = Table("Responses that wait for a copy", ("", "by default", "--fast-writes"), rows)
    publish("service_writes", [table], [], record=options.record)


if __name__ == "__main__":
    main()
