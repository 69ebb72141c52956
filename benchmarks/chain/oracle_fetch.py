"""Times a fetch on loopback, beside asyncio's TLS with h11. Both times include the server's work."""

from __future__ import annotations

import asyncio
import multiprocessing
import ssl
import tempfile
import time
from multiprocessing.connection import Connection
from pathlib import Path
from statistics import median
from typing import NamedTuple

import h11
import uvloop

from noria.oracle.fetching.fetcher import Fetcher
from noria.oracle.fetching.settings import FetchSettings
from tests.oracle.https import PATIENCE, HttpsServer, Reply

CONTENT = b'{"pair": "ETH-USD", "last": "3000.12"}'


class FetchTimes(NamedTuple):
    """Median seconds on a kept and on a new connection."""

    kept: float
    new: float
    h11_kept: float
    h11_new: float


def measure_fetches(rounds: int = 200) -> FetchTimes:
    context = multiprocessing.get_context("spawn")
    ours, theirs = context.Pipe()
    server = context.Process(target=_serve, args=(theirs,), daemon=True)
    server.start()
    theirs.close()
    try:
        return uvloop.run(asyncio.wait_for(_measure(*ours.recv(), rounds), PATIENCE))
    finally:
        ours.close()
        server.join(PATIENCE)


def _serve(parent: Connection) -> None:
    with tempfile.TemporaryDirectory() as folder, HttpsServer(Path(folder)) as site:
        site.pages = {"/kept": CONTENT, "/new": Reply(CONTENT, headers={"connection": "close"})}
        parent.send((site.port, site.roots))
        parent.poll(None)


class _Baseline:
    def __init__(self, port: int, roots: Path) -> None:
        self.port, self.http = port, None
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.context.load_verify_locations(roots)

    async def get(self, path: str) -> bytes:
        if self.http is None:
            self.http = h11.Connection(h11.CLIENT)
            self.reader, self.writer = await asyncio.open_connection(
                "127.0.0.1", self.port, ssl=self.context, server_hostname="api.test"
            )
        request = h11.Request(method="GET", target=path, headers=[("host", "api.test")])
        self.writer.write(self.http.send(request) + self.http.send(h11.EndOfMessage()))
        content = b""
        while not isinstance(event := self.http.next_event(), h11.EndOfMessage):
            if event is h11.NEED_DATA:
                self.http.receive_data(await self.reader.read(1 << 16))
            elif isinstance(event, h11.Data):
                content += event.data
        if self.http.their_state is h11.DONE:
            self.http.start_next_cycle()
        else:
            self.writer.transport.abort()
            self.http = None
        return content


async def _measure(port: int, roots: Path, rounds: int) -> FetchTimes:
    settings = FetchSettings(hosts={"api.test": f"127.0.0.1:{port}"}, roots=roots)
    async with Fetcher(settings, rate=10**6) as fetcher:

        async def ours(path: str) -> bytes:
            return (await fetcher.fetch(f"https://api.test{path}")).content

        clients, paths = (ours, _Baseline(port, roots).get), ("/kept", "/new")
        seconds = {(get, path): [] for get in clients for path in paths}
        for path in paths:
            for get in clients * (rounds + 1):
                begin = time.perf_counter()
                content = await get(path)
                seconds[get, path].append(time.perf_counter() - begin)
                assert content == CONTENT
    # The first fetch of each series finds the other kind of connection.
    return FetchTimes(*(median(series[1:]) for series in seconds.values()))
