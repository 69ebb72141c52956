"""Times requests on a local network of reporters, to a public page and through a gateway."""

from __future__ import annotations

import asyncio
import re
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks.baselines.peers import noria_program, running
from benchmarks.children.child_chains import wait_until
from benchmarks.compute.market import network
from benchmarks.rpc.client import NodeFailed
from benchmarks.rpc.traffic import DEV_KEY
from benchmarks.targets import Row
from noria.bindings.market.calls import call_data
from noria.bindings.sending import TransactionSender
from noria.cli.shared.node_access import connected
from noria.execution.system_contracts import ORACLE_HUB
from noria.oracle.hub.calls import publish_call
from noria.oracle.hub.views import read_valid_panels
from noria.oracle.sources.document import build_source
from noria.primitives.addresses import create_address
from noria.primitives.hexes import parse_data
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR, Address
from tests.oracle.https import HttpsServer, proxy_to

LIMIT_SECONDS: Final = 600
PANEL_SIZES: Final = (4, 7)
GATEWAY_TARGET_BLOCKS: Final = 1
NAME: Final = re.compile("^0x[0-9a-f]{64}$", re.MULTILINE)
FUNCTION: Final = """
import json
from decimal import Decimal
from urllib.request import urlopen

def price() -> int:
    with urlopen({url!r}, timeout=10) as response:
        return int(100 * Decimal(json.load(response)["last"]))
"""


class Delay(NamedTuple):
    """The time from a request's block to its callback."""

    blocks: int
    seconds: float


@contextmanager
def reporting_network(size: int) -> Iterator[tuple[str, HttpsServer]]:
    """Run so many reporters, and a website with a price."""
    with tempfile.TemporaryDirectory() as folder, HttpsServer(Path(folder)) as site:
        site.pages["/price"] = {"last": "3000.12"}
        options = "--oracle-host", f"api.test={site.hosts['api.test']}", "--oracle-roots", str(site.roots)
        with network(size, "--oracle", *options) as node:
            yield node, site


async def timed_requests(
    node: str, site: HttpsServer, size: int, rounds: int, others: Sequence[bytes] = ()
) -> list[list[Delay]]:
    """Ask a panel of `size` for the site's price and the `others` in turn. Return the delays of each."""
    from vyper import compile_code

    code = compile_code((Path(__file__).parents[1] / "contracts" / "asker.vy").read_text())["bytecode"]
    page = {"url": site.url("/price"), "path": "$.last"}
    source = build_source({"title": "Ether", "returns": "number", "decimals": 2, "get": [page]})
    key = PrivateKey(DEV_KEY)
    delays: dict[bytes, list[Delay]] = {name: [] for name in (source.name, *others)}
    async with asyncio.timeout(LIMIT_SECONDS), connected(node) as access:

        async def read(name: str) -> int:
            return int.from_bytes(await access.call(asker, call_data(f"{name}()")))

        sender = TransactionSender(access, key)
        asker = create_address(key.address, await access.nonce(key.address))
        await sender.send_call(Address(b""), parse_data(code))
        await sender.send_call(ORACLE_HUB, publish_call(source.terms, source.data))
        print("waiting for the first panel", file=sys.stderr)
        head = await access.head()
        while {len(panel.signers) for panel in await read_valid_panels(access)} != {size}:
            head = await access.wait_head(head.number, 1)
        for name in list(delays) * rounds:
            asked = (await sender.send_call(asker, call_data("ask(bytes32)", name), NOR)).block_number
            begin = time.perf_counter()
            while (answered := await read("answered")) < asked:
                head = await access.wait_head(head.number, 1)
            delays[name].append(Delay(answered - asked, time.perf_counter() - begin))
            if await read("value") != 300_012:
                raise NodeFailed("the callback did not get the page's value")
    return list(delays.values())


def median_blocks(delays: Sequence[Delay]) -> int:
    return statistics.median_high(delay.blocks for delay in delays)


def describe_delays(delays: Sequence[Delay]) -> str:
    seconds = statistics.median(delay.seconds for delay in delays)
    return f"{median_blocks(delays)} ({seconds:.1f} s), at most {max(delay.blocks for delay in delays)}"


@contextmanager
def running_gateway(node: str, site: HttpsServer) -> Iterator[tuple[bytes, HttpsServer]]:
    """Run a gateway behind the site. Yield its source's name, and the API that it calls."""
    with tempfile.TemporaryDirectory() as temporary, HttpsServer(Path(temporary), tls=False) as api:
        api.pages["/price"] = site.pages["/price"]
        function, key = Path(temporary, "api.py"), Path(temporary, "key")
        function.write_text(FUNCTION.format(url=api.url("/price")))
        key.touch(0o600)
        key.write_text(DEV_KEY.hex())
        command = [
            str(noria_program()),
            "oracle",
            "gateway",
            f"{function}:price",
            "--url",
            site.url("/gateway"),
        ]
        command += ["--fee", "0.005 NOR", "--calls-per-hour", "600"]
        command += ["--node", node, "--private-key-file", str(key)]
        with running("gateway", lambda _, port: [*command, "--port", str(port)]) as process:
            wait_until(
                "the gateway has published its source", lambda: bool(NAME.search(process.log.read_text()))
            )
            site.pages["/gateway"] = proxy_to(process.url)
            yield parse_data(NAME.findall(process.log.read_text())[0]), api


def gateway(quick: bool) -> Iterator[Row]:
    rounds = 2 if quick else 9
    for size in PANEL_SIZES:
        with reporting_network(size) as (node, site), running_gateway(node, site) as (name, api):
            public, gated = asyncio.run(timed_requests(node, site, size, rounds, [name]))
        added = median_blocks(gated) - median_blocks(public)
        cells = describe_delays(gated), "a public page", describe_delays(public), f"{added:+}"
        target = f"≤ +{GATEWAY_TARGET_BLOCKS}", added <= GATEWAY_TARGET_BLOCKS
        yield Row(f"blocks from request to callback, panel of {size}", *cells, *target)
        calls, fetches = len(api.requests), sum(request.path == "/price" for request in site.requests)
        cells = f"{calls / rounds:.2f}", "a public page", f"{fetches / rounds:.2f}", ""
        yield Row(f"calls of the API for each request, panel of {size}", *cells, "1", calls == rounds)
