"""The oracle against its targets: gas, time to a callback, fetching, a second run, and a gateway.

python -m benchmarks.chain.oracle [--quick] [--only PART] [--record]
"""

from __future__ import annotations

import argparse
import asyncio
import os
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final

from benchmarks.baselines.peers import PeerMissing
from benchmarks.chain.oracle_fetch import measure_fetches
from benchmarks.chain.oracle_ocr2 import aggregator_code, measure_ocr2
from benchmarks.chain.oracle_requests import (
    describe_delays,
    gateway,
    median_blocks,
    reporting_network,
    timed_requests,
)
from benchmarks.chain.oracle_rerun import rerun
from benchmarks.report import publish
from benchmarks.rpc.client import NodeFailed
from benchmarks.targets import Row, target_table, verdict
from noria.node.logs import configure_logging
from tests.oracle.hub.gas import COLD_CALL_GAS, measure_gas
from tests.oracle.mirror.world import mirror_world

REPORT_TARGET: Final = 230_000
READ_TARGET: Final = 8_000
REQUEST_TARGET: Final = 150_000
ANSWER_TARGET: Final = 220_000
CALLBACK_TARGET_BLOCKS: Final = 3
KEPT_TARGET_MILLISECONDS: Final = 0.2
NEW_TARGET_RATIO: Final = 1.2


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
    with reporting_network(4) as (node, site):
        [delays] = asyncio.run(timed_requests(node, site, 4, 2 if quick else 7))
    yield Row(
        "blocks from request to callback",
        describe_delays(delays),
        "Chainlink Functions' time limit, quoted",
        "300 s",
        "",
        f"≤ {CALLBACK_TARGET_BLOCKS}",
        median_blocks(delays) <= CALLBACK_TARGET_BLOCKS,
    )


def fetch(quick: bool) -> Iterator[Row]:
    def cells(ours: float, theirs: float) -> tuple[str, str, str, str]:
        return f"{1000 * ours:.2f} ms", "Python with h11", f"{1000 * theirs:.2f} ms", f"{ours / theirs:.2f} ×"

    times = measure_fetches(20 if quick else 200)
    target = f"≤ {KEPT_TARGET_MILLISECONDS} ms", 1000 * times.kept <= KEPT_TARGET_MILLISECONDS
    yield Row("fetch, connection kept", *cells(times.kept, times.h11_kept), *target)
    target = f"≤ {NEW_TARGET_RATIO} ×", times.new <= NEW_TARGET_RATIO * times.h11_new
    yield Row("fetch, new connection", *cells(times.new, times.h11_new), *target)


def measure(parts: Iterable[Callable[[bool], Iterator[Row]]], quick: bool) -> list[Row]:
    rows: list[Row] = []
    for part in parts:
        print(part.__name__, file=sys.stderr)
        with tempfile.TemporaryDirectory() as home:
            os.environ.update(XDG_DATA_HOME=home, XDG_STATE_HOME=home)
            rows += part(quick)
    return rows


def publish_oracle(rows: list[Row], record: bool) -> None:
    notes = [
        "OCR2 is Chainlink's compiled `OCR2Aggregator` from the Go module libocr, with billing, on the same "
        "EVM. It takes as many values as Noria but checks only f + 1 signatures, because its nodes agree "
        "beforehand. A read is what a contract pays, with 2,600 for a cold address. The answer's callback "
        "does nothing. The mirror's proofs come from a nearly empty main chain, and grow with its state.",
        "Times are medians. The callback is measured from the request's block, on a local network of four "
        "reporters. All pages come from an HTTPS server on loopback.",
        verdict(rows),
    ]
    publish("oracle", [target_table("Oracle", rows)], notes, record=record)


def publish_gateway(rows: list[Row], record: bool) -> None:
    method = (
        "Requests through `noria oracle gateway` and to a public page alternate on one local network. "
        "Times are medians from the request's block, and include the first request. The page and the "
        "gateway's API are on loopback and answer at once. Reporters reach the gateway through an "
        "HTTPS proxy."
    )
    publish("oracle-gateway", [target_table("Gateway", rows)], [method, verdict(rows)], record=record)


def main() -> None:
    parts = {part.__name__: part for part in (gas, callback, fetch, rerun)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="fewer requests, fetches and runs")
    parser.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    parser.add_argument("--only", choices=[*parts, "gateway"])
    options = parser.parse_args()
    if options.record and options.only in parts:
        parser.error(f"{options.only} is only a part of its table: leave out --only or --record")
    configure_logging("warning")
    if options.only != "gateway":
        chosen = [parts[options.only]] if options.only else parts.values()
        publish_oracle(measure(chosen, options.quick), options.record)
    if options.only not in parts:
        publish_gateway(measure([gateway], options.quick), options.record)


if __name__ == "__main__":
    main()
