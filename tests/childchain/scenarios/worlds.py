"""Setting up a scenario's main chain, and checking the money at the end."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from pathlib import Path

from noria.execution.accounts import dev_accounts
from noria.execution.spec.chain_spec import dev_spec
from noria.execution.spec.forks import FORKS_AT_GENESIS
from noria.execution.spec.hub_parameters import MAIN_HUB, HubParameters
from noria.node.storage.data_dir import save_spec
from tests.childchain.scenarios.invariants import check_money
from tests.childchain.scenarios.language import World

DAYS = replace(MAIN_HUB, block_seconds=0)
"""Periods of hours and days, which end only when a scenario skips them."""


@asynccontextmanager
async def empty_world(folder: Path) -> AsyncIterator[World]:
    """Yield a world without a main chain, and end all its processes afterwards."""
    async with AsyncExitStack() as stack:
        world, logs = World(folder, stack), []
        try:
            yield world
        finally:
            for process in [each for actor in reversed(world.actors) for each in actor.processes]:
                process.kill()
                logs.append(process.err.read_text())
                print(f"--- {process.err}\n{logs[-1][-2000:]}")
    assert [log for log in logs if "Traceback" in log] == []


@asynccontextmanager
async def scenario(folder: Path, hub: HubParameters = DAYS) -> AsyncIterator[World]:
    """Yield a world on `noria dev`, and check the money invariants afterwards."""
    async with empty_world(folder) as world:
        host = world.actor("main", funded=False)
        spec = dev_spec([account.address for account in dev_accounts()], int(time.time()))
        (data := host.home / "chain").mkdir()
        save_spec(data, replace(spec, forks=FORKS_AT_GENESIS, hub=hub))
        options = ("--quiet", "--port", 0, "--accounts", 0, "--block-time", 86_400, "--dir", data)
        await world.join(await host.noria("dev", *options).url())
        async with asyncio.TaskGroup() as tasks:
            mining = tasks.create_task(world.main.mine())
            yield world
            async with world.main.halted():
                mining.cancel()
        await check_money(world)
