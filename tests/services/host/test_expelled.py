"""The group expels one of a service's hosts."""

import pytest

from noria.bindings.members import retire, vouch
from noria.hosting import messages as hosting
from noria.network.errors import RequestRefused
from tests.hosting.chain import OWNER
from tests.services.host.group import BRISK, service_group

pytestmark = pytest.mark.long


async def expel(group, host):
    """All hosts are founders here, so the others retire this one."""
    for founder, key in group.chain.miners.items():
        if founder != host:
            await vouch(group.chain.sender(key), OWNER.address, True)
            await retire(group.chain.sender(key), host, True)


async def test_an_expelled_follower_gets_no_more_data(tmp_path):
    async with service_group(tmp_path, BRISK) as group:
        await group.deploy()
        leader, _, expelled = group.members()
        key = group.chain.miners[expelled]
        await expel(group, expelled)
        await group.until(lambda: expelled not in group.members())
        await group.request("add secret")
        assert await group.copy() == ""
        state = group.replica(leader).roots.state
        assert group.replica(expelled).roots.state != state
        for call in (hosting.GetChunks((state,)), hosting.GetLogs()):
            with pytest.raises(RequestRefused, match="only the application's owner"):
                await group.ask(leader, call, key=key)


@pytest.mark.parametrize("is_honest", [True, False])
async def test_another_host_takes_over_from_an_expelled_leader(tmp_path, is_honest):
    async with service_group(tmp_path, BRISK) as group:
        await group.deploy()
        old = group.leader
        await group.request("add copied")
        assert await group.copy() == ""
        await group.request("add newer")
        if not is_honest:
            group.services[old]._consents.is_member = always
        await expel(group, old)
        await group.until(lambda: group.leader != old)
        await group.serving()
        assert await group.request("rows") == (["copied", "newer"] if is_honest else ["copied"])


async def always(_account):
    return True
