"""Sync speed of a new node that downloads small blocks from another process.

    python -m benchmarks.networks.sync [--blocks 1000] [--quick] [--record]

Four miners build a chain in virtual time, with real signatures, lottery proofs, votes and certificates and
one transfer per block. One process serves it, and another joins with empty, durable stores. The measurement
runs from the first imported block to the last. Certificate checks run in the background within their usual
budget.
"""

from __future__ import annotations

import argparse
import asyncio
import resource
import secrets
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Final

from benchmarks.baselines.peers import ROOT
from benchmarks.report import Table, publish
from noria._core import Engine
from noria.chain.certificates.unit_runner import PoolRunner
from noria.chain.consensus_chain import ConsensusChain
from noria.chain.recovery import open_chain
from noria.consensus.rules import chain_rules
from noria.execution.accounts import dev_accounts
from noria.execution.chain import ExecutionChain
from noria.execution.spec.chain_spec import ChainSpec
from noria.network.config import TransportConfig
from noria.network.joining.steps import steps_protocol
from noria.network.topics import chain_topics, protocol_specs, topic_specs
from noria.network.transport import Transport
from noria.node.logs import configure_logging
from noria.node.sync.checkpoint.service import checkpoint_protocols, named_peers, share_history
from noria.node.sync.checkpoint.start import CheckpointStart, StartOptions
from noria.node.sync.service import Sync
from noria.node.sync.step_service import StepService
from noria.work.workers import WorkerPool
from tests.chain.harness import GENESIS_SECONDS, PROGRAM, Network
from tests.chain.transfers import transfer
from tests.virtual_time import run_virtually
from tests.work.modules import SPIN

TARGET: Final = 200
"""Blocks per second."""
SECONDS: Final = 900.0


def make_chain(folder: Path, blocks: int) -> None:
    """Build a chain with four miners in virtual time, and leave the first miner's stores in the folder."""

    async def mine() -> None:
        network = Network(folder, 4)
        (folder / "chain.json").write_bytes(network.spec.to_json())
        for number in range(4):
            await network.add(number)
        head, nonce = network.nodes[0].chain, 0
        while head.head.node.height < blocks:
            for node in network.nodes:
                await node.execution.submit([transfer(dev_accounts()[9], nonce)])
            nonce += 1
            await asyncio.sleep(1.0)
        (folder / "slot").write_text(str(head.slot))
        await network.stop()

    run_virtually(mine())


def wall_after(folder: Path) -> Callable[[], float]:
    """Return a wall clock that starts at the chain's last slot."""
    begun = time.monotonic()
    at = GENESIS_SECONDS + int((folder / "slot").read_text())
    return lambda: at + time.monotonic() - begun


@asynccontextmanager
async def node(
    made: Path, own: Path, *bootstrap: str, replays: bool = True
) -> AsyncIterator[tuple[ConsensusChain, Transport]]:
    """Run a non-mining node in real time with durable stores."""
    wall, spec = wall_after(made), ChainSpec.load(made / "chain.json")
    module = own / "spin.wasm"
    module.write_bytes(SPIN)
    engine = Engine(str(own / "engine"), spec.engine_json())
    genesis = engine.header(engine.genesis_hash)
    assert genesis is not None
    rules = chain_rules(spec, genesis)
    topics = chain_topics(rules.genesis_root)
    transport = await Transport.start(
        secrets.token_bytes(32),
        TransportConfig(
            network="sync",
            agent="benchmark",
            topics=topic_specs(topics, spec.parameters),
            protocols=(
                *protocol_specs(topics, spec.parameters),
                *checkpoint_protocols(rules.genesis_root, spec.parameters),
                steps_protocol(rules.genesis_root),
            ),
            listen=("/ip4/127.0.0.1/tcp/0",),
            bootstrap=bootstrap,
        ),
    )
    await CheckpointStart(
        engine=engine,
        path=own / "blocks.sqlite",
        spec=spec,
        rules=rules,
        wall=wall,
        transport=transport,
        topics=topics,
        sources=lambda: named_peers(bootstrap, transport.peers()),
        options=StartOptions(replays=replays),
        progress=lambda line: None,
    ).run()
    execution = ExecutionChain(engine, spec, clock=wall)
    await execution.start()
    pool = WorkerPool(1, cache=own / "compiled")
    runner = PoolRunner(pool, {PROGRAM: module}, cache=own / "compiled")
    chain = await open_chain(execution, own / "blocks.sqlite", wall=wall, runner=runner)
    await chain.start()
    StepService(chain, transport).start()
    sync = Sync(transport, topics, chain)
    sync.start()
    share_history(transport, topics, chain, sync)
    try:
        yield chain, transport
    finally:
        await sync.stop()
        await chain.stop()
        await transport.close()
        await execution.stop()
        await asyncio.to_thread(pool.close, cancel_queued=True)
        chain.store.close()
        engine.close()


async def serve(made: Path) -> None:
    """Serve a chain until stdin closes."""
    async with node(made, made / "node0") as (_, transport):
        print(transport.addresses[0], flush=True)
        await asyncio.to_thread(sys.stdin.read)


@contextmanager
def serving(made: Path) -> Iterator[str]:
    """Serve a chain from another process, and yield its address."""
    with subprocess.Popen(
        [sys.executable, "-m", "benchmarks.networks.sync", "--serve", str(made)],
        cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
    ) as server:  # fmt: skip
        assert server.stdout is not None
        yield server.stdout.readline().strip()


async def join(made: Path, own: Path, address: str, blocks: int) -> tuple[float, float]:
    """Sync the chain; return blocks per second and CPU seconds per block."""
    async with node(made, own, address) as (chain, _):
        async with asyncio.timeout(SECONDS):
            while not (first := chain.head.node.height):
                await asyncio.sleep(0.005)
            begun, cpu = time.monotonic(), _cpu()
            while (last := chain.head.node.height) < blocks:
                await asyncio.sleep(0.02)
        seconds, spent = time.monotonic() - begun, _cpu() - cpu
    return (last - first) / seconds, spent / (last - first)


def _cpu() -> float:
    used = resource.getrusage(resource.RUSAGE_SELF)
    return used.ru_utime + used.ru_stime


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--blocks", type=int, default=1_000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--quick", action="store_true", help="100 blocks, once")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    parser.add_argument("--made", type=Path, help="folder of a chain to reuse; created if missing")
    parser.add_argument("--serve", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    configure_logging("error")
    if options.serve is not None:
        asyncio.run(serve(options.serve))
        return
    blocks, rounds = (100, 1) if options.quick else (options.blocks, options.rounds)
    with tempfile.TemporaryDirectory() as temporary:
        made = options.made or Path(temporary) / "made"
        if not (made / "slot").exists():
            made.mkdir(parents=True, exist_ok=True)
            make_chain(made, blocks)
        found = []
        with serving(made) as address:
            for number in range(rounds):
                own = Path(temporary) / f"own{number}"
                own.mkdir()
                found.append(asyncio.run(join(made, own, address, blocks)))
                shutil.rmtree(own)
    rates, cpu = [rate for rate, _ in found], [seconds * 1e3 for _, seconds in found]
    table = Table(
        f"{blocks} blocks from one other process",
        ("", "median", "min", "max", "target"),
        [
            ("blocks per second", *(f"{value:.0f}" for value in summary(rates)), f"≥ {TARGET}"),
            ("CPU time per block, ms", *(f"{value:.1f}" for value in summary(cpu)), ""),
        ],
    )
    notes = [
        f"{rounds} rounds. CPU time covers all threads of the syncing node. The serving node runs on the "
        "same machine."
    ]
    publish("sync", [table], notes, record=options.record)


def summary(values: Sequence[float]) -> tuple[float, float, float]:
    """Return the median, minimum and maximum."""
    return statistics.median(values), min(values), max(values)


if __name__ == "__main__":
    main()
