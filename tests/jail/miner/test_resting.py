"""A miner that rests loses no native call, and its metrics show them."""

from types import SimpleNamespace

from noria.cluster.miner.snapshot import FleetStatus
from noria.node.services.market_metrics import market_metrics
from noria.primitives.types import NOR
from tests.market.miner.conftest import modules, pinned, pool  # noqa: F401
from tests.native.miner_world import RICH, call, settled, world  # noqa: F401


async def measured(miner, fleet=None):
    """Return the metrics that are not zero, by their label or else their short name."""
    samples = [each for family in await market_metrics(miner.service, fleet) for each in family.samples]
    return {
        "".join(each.labels.values()) or each.name.removeprefix("noria_miner_"): each.value
        for each in samples
        if each.value
    }


async def test_a_running_call_ends_and_is_paid_and_a_queued_one_starts_without_its_client(world):  # noqa: F811
    boss = await world.hire()
    await boss.order(call(boss, 0, cores=2), call(boss, 1), voucher=RICH)
    first = await world.run(0)
    world.miner.service.pause.set_rest("until Monday")
    common = {"jobs_total": 1, "open_jobs": 1, "cores": 2, "queued": 1, "rest": 1}
    assert await measured(world.miner) == common | {"running": 1, "cores_busy": 2, "cores_wanted": 3}

    first.end()
    await boss.collect_all(1)
    await settled(world, boss)
    found = await measured(world.miner)
    paid = {"fuel_total": 2 * 10**10, "earned_nor_total": int(boss.last.earned) / NOR, "cores_wanted": 1}
    assert found.items() >= (common | paid).items()
    assert "cores_busy" not in found
    assert len(world.runs) == 1

    world.miner.service.pause.set_rest("")
    (await world.run(1)).end()
    await boss.collect_all(2)
    assert boss.failures == {}


async def test_a_miner_with_agents_counts_all_its_machines(world):  # noqa: F811
    agent = SimpleNamespace(cores=8, busy=5, gpus=2, gpus_busy=1)
    own = SimpleNamespace(cores=2, busy=1, gpus=0, gpus_busy=0)
    found = await measured(world.miner, FleetStatus((agent, agent), own, (), ()))
    assert found == {"agents": 2, "cores": 18, "cores_busy": 11, "gpus": 4, "gpus_busy": 2}
    assert await measured(world.miner, FleetStatus((), None, (), ())) == {}
