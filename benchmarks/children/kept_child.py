"""What one child with keepers sustains, with real processes on one machine.

    python -m benchmarks.children.kept_child [--quick | --seconds N] [--keepers N] [--rate N] [--record]

Each payment is a request of its own, and arrives at a random time. The clock stops when the hub has the last.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import random
import re
import statistics
import sys
import tempfile
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from itertools import islice
from typing import Any, Final

import uvloop

from benchmarks.baselines.peers import Node, running
from benchmarks.children.child_chains import await_tag, command, run_parent, skip, wait_until
from benchmarks.children.customers import PAYERS, RECEIVERS, arrivals, payers, payments
from benchmarks.children.simulated_children import BLOCK_SECONDS, KEPT
from benchmarks.report import publish
from benchmarks.rpc.client import ANSWER_SECONDS, NodeFailed, encode, fund, hexed, mined, request, result
from benchmarks.rpc.load import http_post
from benchmarks.rpc.traffic import DEV_KEY, TRANSFER_GAS, address, sign_fee_market
from benchmarks.targets import Row, target_table, verdict
from noria.account.providers.rpc_access import RpcAccess
from noria.childchain.hub.calls import deposit_call
from noria.childchain.hub.events import Committed, Kept, decode_event
from noria.childchain.hub.keepers import KEEPERS_MAX, BlocksSummary, summarise_blocks
from noria.childchain.hub.limits import RATE_MAX
from noria.childchain.hub.prices import WORK_PER_BLOCK
from noria.childchain.operator.policy import COMMIT_SECONDS
from noria.execution.accounts import dev_accounts
from noria.execution.system_contracts import CHAIN_HUB
from noria.operate.servers.child_keepers import parse_roster
from noria.primitives.types import NOR
from tests.node.free_ports import free_port

TARGET_SECONDS: Final = 600
CONNECTIONS: Final = 800
"""A node accepts 1,024, and so many open files are a usual limit."""
POLL_SECONDS: Final = 0.25
IDLE_SECONDS: Final = 10
"""A connection is not reused after this time, because the node closes idle ones."""


class Crowd:
    """Customers who pay when they arrive. They go away while the operator pauses, or has `CONNECTIONS`."""

    def __init__(self, operator: Node) -> None:
        self.waits: list[float] = []
        self.met_pause = 0
        self._operator = operator
        self._idle: deque[tuple[asyncio.StreamReader, asyncio.StreamWriter, float]] = deque()
        self._paying = 0
        self._is_paused = False

    async def visit(self, times: Sequence[float], requests: Iterator[bytes]) -> None:
        start = time.perf_counter()
        async with asyncio.TaskGroup() as tasks:
            watching = tasks.create_task(self._watch())
            for offset in times:
                if (delay := start + offset - time.perf_counter()) > 0:
                    await asyncio.sleep(delay)
                if self._is_paused:
                    self.met_pause += 1
                elif self._paying < CONNECTIONS:
                    self._paying += 1
                    tasks.create_task(self._pay(next(requests), start + offset))
            watching.cancel()
        for _, writer, _ in self._idle:
            writer.close()

    async def _watch(self) -> None:
        while True:
            status = await self._ask(http_post(encode(request("noria_child"))))
            self._is_paused = status["paused"] is not None
            await asyncio.sleep(POLL_SECONDS)

    async def _pay(self, message: bytes, arrived: float) -> None:
        await self._ask(message)
        self.waits.append(time.perf_counter() - arrived)
        self._paying -= 1

    async def _ask(self, message: bytes) -> Any:
        while self._idle and self._idle[0][2] < time.perf_counter() - IDLE_SECONDS:
            self._idle.popleft()[1].close()
        async with asyncio.timeout(ANSWER_SECONDS):
            if self._idle:
                reader, writer, _ = self._idle.popleft()
            else:
                reader, writer = await asyncio.open_connection(self._operator.host, self._operator.port)
            writer.write(message)
            head = await reader.readuntil(b"\r\n\r\n")
            length = int(re.search(rb"(?i)content-length: *(\d+)", head)[1])
            answer = json.loads(await reader.readexactly(length))
        self._idle.append((reader, writer, time.perf_counter()))
        if "result" not in answer:
            raise NodeFailed(f"the operator has refused a request: {answer}")
        return answer["result"]


@contextmanager
def run_kept_child(parent: Node, keepers: int) -> Iterator[list[Node]]:
    """Yield the operator and the keepers of a child on which each payer has 1 NOR."""
    ports = {account: free_port() for account in range(2, 2 + keepers)}
    named = [f"{hexed(dev_accounts()[n].address)}=http://127.0.0.1:{port}" for n, port in ports.items()]
    options = ["--rate", str(RATE_MAX), *(f"--keeper={each}" for each in named)]
    with ExitStack() as stack:
        operator = stack.enter_context(running("operator", command(parent.url, 1, "start", "shop", *options)))
        operator = replace(operator, chain_id=int(result(operator, "eth_chainId"), 16))
        nodes = [operator]
        for account, port in ports.items():
            line = command(parent.url, account, "follow", "1", "--keep", "--dir", "child")
            nodes.append(stack.enter_context(running("keeper", line, port)))
        money = 2 * PAYERS * NOR
        data = deposit_call(1, address(DEV_KEY), money, parse_roster(named, None).hash)
        fields = {"to": CHAIN_HUB, "value": money + NOR, "data": data, "gas_limit": 1_000_000}
        mined(parent, sign_fee_market(DEV_KEY, chain_id=parent.chain_id, nonce=0, **fields))
        wait_until(
            "the deposit has arrived",
            lambda: result(operator, "eth_getBalance", hexed(address(DEV_KEY)), "latest") != "0x0",
        )
        fund(operator, payers(), NOR)
        commit_all(parent, operator)
        yield nodes


def commit_all(parent: Node, operator: Node) -> None:
    """Make the last batch due although it is not full, and wait until the hub has it."""
    wait_until("the mempool is empty", lambda: result(operator, "txpool_status")["pending"] == "0x0")
    skip(parent, COMMIT_SECONDS + BLOCK_SECONDS)
    await_tag(operator, "safe")


async def batches(parent: Node, first: int) -> tuple[list[BlocksSummary], list[BlocksSummary]]:
    """Return the kept and the posted batches that the hub has got since main-chain block `first`."""
    async with RpcAccess(parent.url) as access:
        logs = await access.logs([CHAIN_HUB], [], first, (await access.head()).number)
    events = list(map(decode_event, logs))
    kept = [each.summary for each in events if isinstance(each, Kept)]
    return kept, [summarise_blocks(each.blocks) for each in events if isinstance(each, Committed)]


def plain_row(name: str, measured: str) -> Row:
    return Row(name, measured, "", "", "", "", True)


def measure(parent: Node, nodes: Sequence[Node], rate: int, seconds: int) -> Iterator[Row]:
    operator, *keepers = nodes
    draw = random.Random(1)
    times = arrivals(rate, seconds, draw)
    raws = islice(payments(operator.chain_id, draw), len(times))
    requests = [http_post(encode(request("eth_sendRawTransaction", hexed(raw)))) for raw in raws]
    clocks = {
        "the operator": operator.cpu_seconds,
        "each keeper": lambda: statistics.mean(each.cpu_seconds() for each in keepers),
        "the main chain's node": parent.cpu_seconds,
        "the load generator": time.process_time,
    }
    print(f"sending payments for {seconds} s", file=sys.stderr)
    first = int(result(parent, "eth_blockNumber"), 16) + 1
    before = {name: clock() for name, clock in clocks.items()}
    begin = time.perf_counter()
    crowd = Crowd(operator)
    uvloop.run(crowd.visit(times, iter(requests)))
    commit_all(parent, operator)
    elapsed = time.perf_counter() - begin
    last = result(operator, "noria_child")["safe"]
    wait_until(
        "all keepers have caught up", lambda: all(result(n, "noria_child")["safe"] >= last for n in keepers)
    )
    spent = {name: clock() - before[name] for name, clock in clocks.items()}
    kept, posted = asyncio.run(batches(parent, first))
    count = sum(each.work for each in kept + posted) // TRANSFER_GAS
    if count != len(crowd.waits):
        raise NodeFailed(f"{len(crowd.waits):,} payments got a hash, but the hub has {count:,}")
    is_met = count / elapsed >= KEPT.rate and seconds >= TARGET_SECONDS and not posted
    cells = f"{count / elapsed:,.0f}/s", "offered", f"{rate:,}/s", f"{count:,} in {elapsed:.0f} s"
    yield Row("committed payments", *cells, f"≥ {KEPT.rate}/s for {TARGET_SECONDS} s", is_met)
    yield plain_row("batches", f"{len(kept)} kept, {len(posted)} posted")
    work = TRANSFER_GAS + WORK_PER_BLOCK * sum(each.count for each in kept + posted) / count
    yield plain_row("the hub's limit with these blocks, calculated", f"{RATE_MAX / work:,.0f}/s")
    yield plain_row("customers who met a pause", f"{crowd.met_pause / len(times):.0%}")
    cuts = statistics.quantiles(crowd.waits, n=100)
    yield plain_row("wait for an answer, median and 99 %", f"{cuts[49]:.2f} s, {cuts[98]:.2f} s")
    for name, used in spent.items():
        yield plain_row(f"CPU time for a payment: {name}", f"{1000 * used / count:.2f} ms")
    total = sum(spent.values()) + (len(keepers) - 1) * spent["each keeper"]
    yield plain_row("cores that these processes used", f"{total / elapsed:.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seconds", type=int, default=TARGET_SECONDS, help="how long customers arrive")
    parser.add_argument("--quick", dest="seconds", action="store_const", const=20, help="only for 20 s")
    parser.add_argument("--keepers", type=int, default=5, choices=range(1, KEEPERS_MAX + 1))
    parser.add_argument("--rate", type=int, default=950, help="customers a second")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as home:
        os.environ.update(XDG_DATA_HOME=home, XDG_STATE_HOME=home, NORIA_KEEPER_NETWORKS="127.0.0.0/8")
        with (
            run_parent("--block-time", str(BLOCK_SECONDS)) as parent,
            run_kept_child(parent, options.keepers) as nodes,
        ):
            rows = list(measure(parent, nodes, options.rate, options.seconds))
    notes = [
        f"{PAYERS:,} accounts pay {RECEIVERS:,} others. All processes share the cores and the disk, and each "
        f"keeper executes every payment. The main chain is `noria dev`, with a block every {BLOCK_SECONDS} s "
        "and the main network's periods, so no batch becomes final. The time includes the last commit. A "
        "new child has saved allowance, with which it can exceed the hub's limit for a while.",
        verdict(rows),
    ]
    title = f"One kept child for {options.seconds} s (keepers: {options.keepers})"
    publish("kept_child", [target_table(title, rows)], notes, record=options.record)


if __name__ == "__main__":
    main()
