"""The oracle against its targets: gas, time to a callback, fetching, and running an observation again.

python -m benchmarks.chain.oracle [--quick] [--only PART | --record]
"""

from __future__ import annotations

import argparse
import asyncio
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from benchmarks.chain.oracle_fetch import measure_fetches
from benchmarks.chain.oracle_ocr2 import aggregator_code, measure_ocr2
from benchmarks.chain.oracle_rerun import rerun
from benchmarks.client import NodeFailed
from benchmarks.compute.market import network
from benchmarks.peers import PeerMissing
from benchmarks.report import publish
from benchmarks.targets import Row, target_table, verdict
from benchmarks.traffic import DEV_KEY
from noria.bindings.market.calls import call_data
from noria.bindings.sending import TransactionSender
from noria.cli.shared.node_access import connected
from noria.execution.system_contracts import ORACLE_HUB
from noria.node.logs import configure_logging
from noria.oracle.hub.calls import publish_call
from noria.oracle.hub.views import read_valid_panels
from noria.oracle.sources.document import build_source
from noria.primitives.addresses import create_address
from noria.primitives.hexes import parse_data
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR, Address
from tests.oracle.https import HttpsServer
from tests.oracle.hub.gas import COLD_CALL_GAS, measure_gas
from tests.oracle.mirror.world import mirror_world

REPORT_TARGET: Final = 230_000
READ_TARGET: Final = 8_000
REQUEST_TARGET: Final = 150_000
ANSWER_TARGET: Final = 220_000
CALLBACK_TARGET_BLOCKS: Final = 3
KEPT_TARGET_MILLISECONDS: Final = 0.2
NEW_TARGET_RATIO: Final = 1.2
LIMIT_SECONDS: Final = 300


def gas_row(name: str, ours: int, baseline: str, theirs: int | None, target: int | None = None) -> Row:
    cells = (f"{theirs:,}", f"{ours / theirs:.2f} ×") if theirs else ("not measured", "")
    limit = f"≤ {target:,}" if target else ""
    return Row(f"gas: {name}", f"{ours:,}", baseline, *cells, limit, ours <= (target or ours))


def gas(quick: bool) -> Iterator[Row]:
    with tempfile.TemporaryDirectory() as hub, tempfile.TemporaryDirectory() as child:
        ours, update = measure_gas(Path(hub)), asyncio.run(mirror_gas(Path(child)))
    try:
        code = aggregator_code()
        large, medium, small = (measure_ocr2(code, oracles) for oracles in (31, 16, 4))
    except PeerMissing as error:
        print(error, file=sys.stderr)
        large = medium = small = None
    for name, *comparison in (
        ("report, 21 of 31", "OCR2, f = 10", large and large.report, REPORT_TARGET),
        ("report, 11 of 16", "OCR2, f = 5", medium and medium.report),
        ("report, 3 of 4", "OCR2, f = 1", small and small.report),
        ("late report", "OCR2, f = 10", large and large.late),
        ("read", "OCR2 without its proxy", large and large.read + COLD_CALL_GAS, READ_TARGET),
        ("request", "a report, 21 of 31", ours["report, 21 of 31"], REQUEST_TARGET),
        ("answer, 21 of 31", "a report, 21 of 31", ours["report, 21 of 31"], ANSWER_TARGET),
    ):
        yield gas_row(name, ours[name], *comparison)
    yield gas_row("update a mirror", update, "a report, 21 of 31", ours["report, 21 of 31"])


async def mirror_gas(folder: Path) -> int:
    async with mirror_world(folder) as world:
        for value in (3000 * 10**8, 2400 * 10**8):
            await world.post(value)
            if (await world.keep()).latest.value != value:
                raise NodeFailed("the mirror does not show the feed's value")
        return world.node.chain.head.gas_used


def callback(quick: bool) -> Iterator[Row]:
    with tempfile.TemporaryDirectory() as folder, HttpsServer(Path(folder)) as site:
        site.pages["/price"] = {"last": "3000.12"}
        options = "--oracle-host", f"api.test={site.hosts['api.test']}", "--oracle-roots", str(site.roots)
        with network(4, "--oracle", *options) as node:
            requests = timed_requests(node, site.url("/price"), 2 if quick else 7)
            blocks, seconds = zip(*asyncio.run(asyncio.wait_for(requests, LIMIT_SECONDS)), strict=True)
    median = statistics.median_high(blocks)
    yield Row(
        "blocks from request to callback",
        f"{median} ({statistics.median(seconds):.1f} s), at most {max(blocks)}",
        "Chainlink Functions' time limit, quoted",
        "300 s",
        "",
        f"≤ {CALLBACK_TARGET_BLOCKS}",
        median <= CALLBACK_TARGET_BLOCKS,
    )


async def timed_requests(node: str, url: str, count: int) -> list[tuple[int, float]]:
    """Return the blocks and seconds from each request's block to its callback."""
    from vyper import compile_code

    code = compile_code((Path(__file__).parents[1] / "contracts" / "asker.vy").read_text())["bytecode"]
    page = {"url": url, "path": "$.last"}
    source = build_source({"title": "Ether", "returns": "number", "decimals": 2, "get": [page]})
    key, delays = PrivateKey(DEV_KEY), []
    async with connected(node) as access:

        async def read(name: str) -> int:
            return int.from_bytes(await access.call(asker, call_data(f"{name}()")))

        sender = TransactionSender(access, key)
        asker = create_address(key.address, await access.nonce(key.address))
        await sender.send_call(Address(b""), parse_data(code))
        await sender.send_call(ORACLE_HUB, publish_call(source.terms, source.data))
        print("waiting for the first panel", file=sys.stderr)
        head = await access.head()
        while not await read_valid_panels(access):
            head = await access.wait_head(head.number, 1)
        for _ in range(count):
            asked = (await sender.send_call(asker, call_data("ask(bytes32)", source.name), NOR)).block_number
            begin = time.perf_counter()
            while (answered := await read("answered")) < asked:
                head = await access.wait_head(head.number, 1)
            delays.append((answered - asked, time.perf_counter() - begin))
            if await read("value") != 300_012:
                raise NodeFailed("the callback did not get the page's value")
    return delays


def fetch(quick: bool) -> Iterator[Row]:
    def cells(ours: float, theirs: float) -> tuple[str, str, str, str]:
        return f"{1000 * ours:.2f} ms", "Python with h11", f"{1000 * theirs:.2f} ms", f"{ours / theirs:.2f} ×"

    times = measure_fetches(20 if quick else 200)
    target = f"≤ {KEPT_TARGET_MILLISECONDS} ms", 1000 * times.kept <= KEPT_TARGET_MILLISECONDS
    yield Row("fetch, connection kept", *cells(times.kept, times.h11_kept), *target)
    target = f"≤ {NEW_TARGET_RATIO} ×", times.new <= NEW_TARGET_RATIO * times.h11_new
    yield Row("fetch, new connection", *cells(times.new, times.h11_new), *target)


def main() -> None:
    parts = {part.__name__: part for part in (gas, callback, fetch, rerun)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="fewer requests, fetches and runs")
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--record", action="store_true", help="write the table to docs/benchmarks")
    choice.add_argument("--only", choices=parts)
    options = parser.parse_args()
    configure_logging("warning")
    rows: list[Row] = []
    for name in [options.only] if options.only else parts:
        print(name, file=sys.stderr)
        with tempfile.TemporaryDirectory() as home:
            os.environ.update(XDG_DATA_HOME=home, XDG_STATE_HOME=home)
            rows += parts[name](options.quick)
    notes = [
        "OCR2 is Chainlink's compiled `OCR2Aggregator` from the Go module libocr, with billing, on the same "
        "EVM. It takes as many values as Noria but checks only f + 1 signatures, because its nodes agree "
        "beforehand. A read is what a contract pays, with 2,600 for a cold address. The answer's callback "
        "does nothing. The mirror's proofs come from a nearly empty main chain, and grow with its state.",
        "Times are medians. The callback is measured from the request's block, on a local network of four "
        "reporters. All pages come from an HTTPS server on loopback.",
        verdict(rows),
    ]
    publish("oracle", [target_table("Oracle", rows)], notes, record=options.record)


if __name__ == "__main__":
    main()
