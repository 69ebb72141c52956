"""A detached job gives calls only to miners that allow their destinations, also in a later run."""

import pytest

from noria.jail.connections.destinations import AllowList
from noria.market.requester.errors import NoMachine
from tests.market.miner.conftest import echo, modules, pinned, pool, spin  # noqa: F401
from tests.native.detached.detached_group import group  # noqa: F401

pytestmark = pytest.mark.long

HUB = ("hub.noria.test:443",)
BOTH = ("cdn.noria.test:443", *HUB)


async def allow(group, index, entries):  # noqa: F811
    await group.stop(index)
    group.machines[index].allowed = AllowList.parse(entries)
    await group.miners[index].start()


async def test_a_later_run_with_a_longer_list_asks_the_hired_miners_again(group):  # noqa: F811
    await group.start(1, 1)
    await allow(group, 0, HUB)
    await allow(group, 1, "*.noria.test")
    await group.detach([1], connect=HUB)
    await group.collect([2, 3, 4], connect=BOTH)
    narrow, wide = ([run.call.connect for run in each.runs] for each in group.machines)
    assert (narrow.count(BOTH), wide.count(BOTH), len(group.budgets)) == (0, 3, 1)

    async with group.client([5], connect=("hub.noria.test:25",)) as client:
        await client.ended()
    assert isinstance(client.errors[5], NoMachine)
    # The miners' own refusals would say "could not run it".
    assert str(client.errors[5]).count("does not allow hub.noria.test:25") == 2
    assert "could not run it" not in str(client.errors[5])


async def test_a_miner_that_has_withdrawn_its_consent_still_hands_over_kept_results(group):  # noqa: F811
    await group.start(1)
    await allow(group, 0, HUB)
    await group.detach([1], connect=HUB)
    group.finish()
    await group.released(1)
    await allow(group, 0, "")
    group.pass_deadline()
    async with group.client([1, 2], connect=HUB) as client:
        await client.ended()
    assert (list(client.results), len(group.machines[0].runs)) == ([1], 1)
    assert isinstance(client.errors[2], NoMachine)
    assert "could not run it" not in str(client.errors[2])
