"""The transport of gossip: its latency and throughput among local processes, compared with plain TCP.

    python -m benchmarks.networks.network [--quick] [--record]

One node sends a 50 KB block to 7 others, which forward it unchecked. The baseline sends the block
over seven TCP connections without encryption, multiplexing or gossip, and so measures the cost of waking
seven processes. Next, all nodes publish 2 KB messages at increasing rates.

Finally, 16 nodes publish 2,000 payments in two seconds, then one block each. Every message should arrive.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import struct
import sys
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from typing import Any, Final

from benchmarks.baselines.peers import ROOT
from benchmarks.report import Table, publish
from noria.network.config import TopicSpec, TransportConfig
from noria.network.errors import TransportBusy
from noria.network.transport import Message, Transport, Verdict

NODES: Final = 8
BURST_NODES: Final = 16
PAYMENTS: Final = 2_000
PAYMENT_BYTES: Final = 110
PAYMENTS_PER_SECOND: Final = 1_000
BLOCK_BYTES: Final = 50_000
MESSAGE_BYTES: Final = 2_048
HEAD: Final = struct.Struct(">QQ")
LOST: Final = ("messages_dropped", "messages_over_budget", "messages_expired")
WAIT_SECONDS: Final = 60.0
GAP_SECONDS: Final = 0.25
PAUSE_SECONDS: Final = 3.0
"""Time allowed for meshes to form and for the last messages to arrive."""


# ---------------------------------------------------------------- one node


def stamp(number: int, size: int) -> bytes:
    return HEAD.pack(number, time.monotonic_ns()).ljust(size, b".")


async def lines() -> asyncio.StreamReader:
    reader = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(reader), sys.stdin
    )
    return reader


def reply(answer: object) -> None:
    print(json.dumps(answer), flush=True)


async def gossip_node(number: int, bootstrap: Sequence[str]) -> None:
    """Run a gossip node that takes commands from stdin."""
    received: list[int] = []

    def validate(message: Message) -> Verdict:
        received.append(time.monotonic_ns() - HEAD.unpack_from(message.data)[1])
        return Verdict.ACCEPT

    config = TransportConfig(
        network="benchmark",
        agent="benchmark",
        topics=(TopicSpec("blocks", 1 << 20), TopicSpec("transactions", 1 << 17)),
        listen=("/ip4/127.0.0.1/tcp/0",),
        bootstrap=tuple(bootstrap),
    )
    async with await Transport.start(number.to_bytes(32, "big"), config) as node:
        for topic in config.topics:
            node.subscribe(topic.name, validate)
        reply(node.addresses[0])
        reader = await lines()
        while line := await reader.readline():
            match json.loads(line):
                case ["peers"]:
                    reply(sum(bool(peer.agent) for peer in node.peers()))
                case ["publish", topic, size, count, gap]:
                    begin = time.monotonic()
                    published = 0
                    for turn in range(count):
                        await asyncio.sleep(begin + turn * gap - time.monotonic())
                        with suppress(TransportBusy):  # Every peer's queue is full.
                            published += await node.publish(topic, stamp(number << 32 | turn, size))
                    reply(published)
                case ["report"]:
                    reply([received, time.process_time(), dict(node.statistics())])
                    received.clear()


async def plain_node() -> None:
    """Receive blocks over a plain TCP connection."""
    received: list[int] = []

    async def receive(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while True:
                data = await reader.readexactly(BLOCK_BYTES)
                received.append(time.monotonic_ns() - HEAD.unpack_from(data)[1])
        except asyncio.IncompleteReadError:
            writer.close()

    server = await asyncio.start_server(receive, "127.0.0.1", 0)
    reply(server.sockets[0].getsockname()[1])
    reader = await lines()
    while await reader.readline():
        reply([received, 0, {}])
        received.clear()
    server.close()


# ---------------------------------------------------------------- the coordinator


class Process:
    """A handle to a node's subprocess."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self.process = process
        self.address: Any = None

    @classmethod
    async def start(cls, stack: AsyncExitStack, *arguments: str) -> Process:
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "benchmarks.networks.network", *arguments,
            cwd=ROOT, stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE, limit=1 << 26,
        )  # fmt: skip
        node = cls(process)
        stack.push_async_callback(node.stop)
        node.address = await node.answer()
        return node

    async def stop(self) -> None:
        if self.process.returncode is None:
            self.process.kill()
        await self.process.wait()

    async def answer(self) -> Any:
        assert self.process.stdout is not None
        line = await asyncio.wait_for(self.process.stdout.readline(), WAIT_SECONDS)
        if not line:
            raise SystemExit("a node exited unexpectedly")
        return json.loads(line)

    async def ask(self, *command: object) -> Any:
        assert self.process.stdin is not None
        self.process.stdin.write(json.dumps(command).encode() + b"\n")
        return await self.answer()


@dataclass(frozen=True, slots=True)
class DeliveryStats:
    """Message latencies and counters of all nodes."""

    milliseconds: list[float]
    processor_seconds: float
    dropped: int
    bans: int


async def report(nodes: Sequence[Process]) -> DeliveryStats:
    reports = [await node.ask("report") for node in nodes]
    return DeliveryStats(
        sorted(nanoseconds / 1e6 for received, _, _ in reports for nanoseconds in received),
        sum(seconds for _, seconds, _ in reports),
        sum(count for *_, counts in reports for name, count in counts.items() if name in LOST),
        sum(counts.get("bans", 0) for *_, counts in reports),
    )


def quantile(values: Sequence[float], share: float) -> str:
    return f"{values[min(len(values) - 1, int(len(values) * share))]:.1f}" if values else "–"


async def start_gossip(stack: AsyncExitStack, count: int) -> list[Process]:
    nodes: list[Process] = []
    for number in range(1, count + 1):
        addresses = [node.address for node in nodes]
        nodes.append(await Process.start(stack, "--node", str(number), *addresses))
    async with asyncio.timeout(WAIT_SECONDS):
        for node in nodes:
            while await node.ask("peers") < count - 1:
                await asyncio.sleep(0.1)
    await asyncio.sleep(PAUSE_SECONDS)
    return nodes


async def plain_block(count: int) -> list[float]:
    async with AsyncExitStack() as stack:
        nodes = [await Process.start(stack, "--plain") for _ in range(NODES - 1)]
        writers = [(await asyncio.open_connection("127.0.0.1", node.address))[1] for node in nodes]
        for number in range(count):
            data = stamp(number, BLOCK_BYTES)
            for writer in writers:
                writer.write(data)
            await asyncio.sleep(GAP_SECONDS)
        found = (await report(nodes)).milliseconds
        for writer in writers:
            writer.close()
        return found


async def publish_in_turn(nodes: Sequence[Process], size: int, count: int, rate: float) -> int:
    """Publish ``count`` transactions at ``rate`` per second across all nodes; return the number sent."""
    published = await asyncio.gather(
        *(node.ask("publish", "transactions", size, count // len(nodes), len(nodes) / rate) for node in nodes)
    )
    return sum(published)


async def measure_burst() -> list[str]:
    """Measure a burst of payments and the delivery of blocks after it."""
    async with AsyncExitStack() as stack:
        nodes = await start_gossip(stack, BURST_NODES)
        await report(nodes)
        begin = time.monotonic()
        sent = await publish_in_turn(nodes, PAYMENT_BYTES, PAYMENTS, PAYMENTS_PER_SECOND)
        took = time.monotonic() - begin
        await asyncio.sleep(PAUSE_SECONDS)
        payments = await report(nodes)
        for node in nodes:
            await node.ask("publish", "blocks", BLOCK_BYTES, 1, 0)
        await asyncio.sleep(PAUSE_SECONDS)
        blocks = await report(nodes)
        return [
            f"{sent / took:,.0f}",
            f"{len(payments.milliseconds) / (sent * (BURST_NODES - 1)):.2%}",
            quantile(payments.milliseconds, 0.5),
            quantile(payments.milliseconds, 0.99),
            f"{len(blocks.milliseconds) / (BURST_NODES * (BURST_NODES - 1)):.2%}",
            str(blocks.bans),
        ]


async def measure(quick: bool) -> tuple[list[Table], list[str]]:
    blocks = 20 if quick else 100
    seconds = 3 if quick else 10
    plain = await plain_block(blocks)
    rows = [["plain TCP, no encryption", quantile(plain, 0.5), quantile(plain, 0.99), "100 %", ""]]
    paced = []
    async with AsyncExitStack() as stack:
        nodes = await start_gossip(stack, NODES)
        await report(nodes)
        await nodes[0].ask("publish", "blocks", BLOCK_BYTES, blocks, GAP_SECONDS)
        await asyncio.sleep(PAUSE_SECONDS)
        found = (await report(nodes)).milliseconds
        share = len(found) / (blocks * (NODES - 1))
        rows.append(["noria", quantile(found, 0.5), quantile(found, 0.99), f"{share:.0%}", "50"])
        for rate in (100, 300, 600, 1_000, 2_000):
            before = await report(nodes)
            begin = time.monotonic()
            published = await publish_in_turn(nodes, MESSAGE_BYTES, rate * seconds, rate)
            took = time.monotonic() - begin
            await asyncio.sleep(PAUSE_SECONDS)
            received = await report(nodes)
            share = len(received.milliseconds) / (published * (NODES - 1))
            busy = (received.processor_seconds - before.processor_seconds) / NODES / took
            paced.append([
                f"{rate} requested",
                f"{published / took:,.0f}",
                f"{share:.2%}",
                quantile(received.milliseconds, 0.5),
                quantile(received.milliseconds, 0.99),
                f"{busy:.0%}",
                str(received.dropped - before.dropped),
            ])  # fmt: skip
    tables = [
        Table(
            f"A block of {BLOCK_BYTES:,} bytes to {NODES - 1} other nodes",
            ["", "p50 ms", "p99 ms", "arrived", "target p50 ms"],
            rows,
        ),
        Table(
            f"Messages of {MESSAGE_BYTES:,} bytes, {NODES} nodes, all publishing",
            [
                "per second",
                "published per second",
                "arrived",
                "p50 ms",
                "p99 ms",
                "core share per node",
                "dropped",
            ],
            paced,
        ),
        Table(
            f"{PAYMENTS:,} payments of {PAYMENT_BYTES} bytes to {BURST_NODES} nodes, then a block from each",
            ["payments per second", "arrived", "p50 ms", "p99 ms", "blocks that arrived", "bans"],
            [await measure_burst()],
        ),
    ]
    notes = [
        f"{NODES} processes share the machine's cores; their validators accept every message "
        "unchecked. Latency runs from `publish` to the receiver's validator. Target: 1,000 messages a "
        "second, no loss.",
        "If the cores are saturated, messages queue up and are dropped when their timeout (3 to 10 s) "
        "expires.",
    ]
    return tables, notes


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="fewer blocks, shorter")
    parser.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    parser.add_argument("--node", nargs="+", help=argparse.SUPPRESS)
    parser.add_argument("--plain", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.node:
        asyncio.run(gossip_node(int(arguments.node[0]), arguments.node[1:]))
    elif arguments.plain:
        asyncio.run(plain_node())
    else:
        tables, notes = asyncio.run(measure(arguments.quick))
        publish("network", tables, notes, record=arguments.record)


if __name__ == "__main__":
    main()
