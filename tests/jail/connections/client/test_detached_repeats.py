"""A detached job warns of the calls with destinations that its miner has lost, and of no others."""

import warnings

import pytest

from noria import CallRetried
from noria.jail.connections.destinations import AllowList
from noria.jail.connections.repeats import with_repeat
from tests.market.miner.conftest import echo, modules, pinned, pool, spin  # noqa: F401
from tests.native.detached.detached_group import group  # noqa: F401
from tests.native.detached.world import until

pytestmark = pytest.mark.long
LIST = ("db.noria.test:443",)


@pytest.mark.parametrize("has_expired", [False, True])
async def test_only_the_call_that_a_restart_has_lost_warns(group, recwarn, has_expired):  # noqa: F811
    warnings.simplefilter("always")
    await group.start(1)
    (machine,) = group.machines
    machine.allowed = AllowList.parse(LIST)
    await group.stop(0)
    await group.miners[0].start()
    await group.detach([0], connect=LIST, label="saved()")
    await group.detach([1], connect=LIST, label="lost()")
    machine.finish(1)
    await group.released(1)
    await until(lambda: len(machine.runs) == 2)
    await group.stop(0)
    if has_expired:
        group.pass_deadline()
    await group.miners[0].start()
    results = await group.collect([0, 1], connect=LIST)
    assert [run.call.nonce for run in machine.runs] == [b"0", b"1", b"1"]
    said = [str(each.message) for each in recwarn if each.category is CallRetried]
    # While the job is open, the miner repeats the call by itself, and says so in the call's log.
    notes = [results[name].log.endswith(with_repeat(b"")) for name in (0, 1)]
    assert (bool(said), notes) == (has_expired, [False, not has_expired])
    assert all("may have begun lost()" in each for each in said)
