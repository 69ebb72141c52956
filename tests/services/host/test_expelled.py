"""The group expels one of a service's hosts."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from noria.bindings.members import retire, vouch
from noria.hosting import messages as hosting
from noria.hosting.client.owner import Owner
from noria.hosting.version import CHUNK_BYTES
from noria.network.errors import RequestRefused
from noria.work.files.manifest import Entry, Folder
from noria.work.units.ids import blob_id
from tests.hosting.chain import OWNER
from tests.services.host.group import BRISK, service_group

pytestmark = pytest.mark.long


async def expel(group, host):
    """All hosts are founders here, so the others retire this one."""
    for founder, key in group.chain.miners.items():
        if founder != host:
            await vouch(group.chain.sender(key), OWNER.address, True)
            await retire(group.chain.sender(key), host, True)


async def gets_new_secret(group, host):
    replica = group.replica(host)
    secret = blob_id(b"new key")
    entries = [*replica.store.folder(replica.roots.version).entries, Entry("app/key", 7, (secret,))]
    version = Folder(entries, CHUNK_BYTES, bytes(32))
    owner = Owner(group.owner, await group.chain.app(), OWNER)
    installing = asyncio.create_task(
        owner.install(version, {secret: b"new key"}, is_static=False, seconds=60, is_native=True)
    )
    await group.until(installing.done)
    assert installing.result().head.roots.version == version.id
    return not replica.store.missing([secret])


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
        assert not await gets_new_secret(group, expelled)


@pytest.mark.parametrize("is_honest", [True, False])
async def test_another_host_takes_over_from_an_expelled_leader(tmp_path, is_honest):
    async with service_group(tmp_path, BRISK) as group:
        await group.deploy()
        old = group.leader
        await group.request("add copied")
        assert await group.copy() == ""
        await group.request("add newer")
        if not is_honest:
            group.services[old]._consents.refuse_owner = AsyncMock(return_value="")
        await expel(group, old)
        assert not await gets_new_secret(group, old)
        await group.until(lambda: group.leader != old and group.status().version == 2)
        await group.serving()
        assert await group.request("rows") == (["copied", "newer"] if is_honest else ["copied"])
