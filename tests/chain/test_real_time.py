"""The consensus chain with real threads, signatures, workers and wall-clock time."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest

from noria.chain.certificates.check_queue import CheckState
from noria.chain.certificates.unit_runner import PoolRunner
from noria.work.workers import WorkerPool
from tests.chain.harness import GENESIS_SECONDS, PARAMETERS, PROGRAM, Network, agree, chain_of, running
from tests.work.modules import SPIN, place, turns


@pytest.mark.long
async def test_miners_on_threads_make_one_chain_and_check_it_in_workers(tmp_path: Path) -> None:
    network = Network(tmp_path, 2, parameters=replace(PARAMETERS, epoch_slots=8))
    source = place(tmp_path, SPIN)
    loop = asyncio.get_running_loop()
    began = loop.time()
    network.wall = lambda: GENESIS_SECONDS + loop.time() - began  # type: ignore[method-assign]
    with WorkerPool(1, cache=tmp_path / "compiled") as pool:
        network.machine = PoolRunner(pool, {PROGRAM: source.path}, cache=tmp_path / "compiled")  # type: ignore[assignment]
        await running(network)
        node = network.nodes[0]

        def states() -> list[CheckState | None]:
            root = node.chain.rules.genesis_root
            return [node.chain.certificate_state(block.root(root)) for block in chain_of(node)]

        async with asyncio.timeout(120):
            async with node.chain.events.subscribe_finality() as finality:
                # The first epoch with votes is justified soon after a quarter of it.
                while (await finality.get()).justified.epoch < 1:
                    pass
            # The lottery decides when there are enough blocks and one has a certificate.
            while len(states()) <= 5 or CheckState.RIGHT not in states():
                await asyncio.sleep(0.2)
        assert agree(network)
        assert set(states()) <= {CheckState.RIGHT, CheckState.EMPTY, CheckState.WAITING, CheckState.CHECKING}
        await network.stop()


async def test_a_cancelled_run_frees_its_worker(tmp_path: Path) -> None:
    source = place(tmp_path, SPIN)
    pool = WorkerPool(1, cache=tmp_path / "compiled")
    try:
        runner = PoolRunner(pool, {PROGRAM: source.path}, cache=tmp_path / "compiled")
        async with asyncio.timeout(60):
            slow = asyncio.create_task(runner.run(PROGRAM, turns(2**31 - 1), 10**13))
            while not pool.process_ids():
                await asyncio.sleep(0.01)
            slow.cancel()
            await runner.run(PROGRAM, turns(1), 10**7)
        assert (pool.stats().cancelled, pool.stats().units) == (1, 1)
    finally:
        pool.close(cancel_queued=True, stop_running=True)
