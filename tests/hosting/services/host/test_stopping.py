"""The owner's stop on real hosts, and a leader's full disk."""

import asyncio
from dataclasses import replace

import pytest

from noria.hosting.client.owner import HostsFailed, Owner
from noria.hosting.client.surveys import BaseVersion
from noria.hosting.host.store import AppStore
from noria.hosting.services.client.hosts import ServiceHosts
from noria.hosting.services.host.decisions import HALTED
from noria.hosting.services.messages import RELEASE
from noria.hosting.version import CHUNK_BYTES
from noria.work.files.manifest import Entry, Folder
from tests.hosting.chain import OWNER
from tests.hosting.services.host.group import BRISK, FAST, NAME, service_group

pytestmark = pytest.mark.long


async def stays_stopped(group):
    """Wait until the leader could serve, and has had the time to open a jail."""
    await group.until(lambda: group.leader in group.hosts and group.status().reason == HALTED.reason)
    await group.until(lambda: group.replica(group.leader).may_serve and group.supervisor().seat.is_settled)
    await asyncio.sleep(10 * FAST.tick)
    return group.status().stopped_until > 0 and not group.status().run


async def test_a_stop_outlasts_a_restart_and_a_takeover_and_only_its_owner_ends_it(tmp_path):
    async with service_group(tmp_path, BRISK) as group:
        await group.deploy()
        await group.request("add last")
        first = group.leader
        assert await group.copy(600, b"first") == ""
        await group.restart(first)
        assert await stays_stopped(group)

        # An update with equal files would normally do nothing.
        owner = Owner(group.owner, await group.chain.app(), OWNER)
        version = await owner.folder(group.replica(group.leader).roots.version)
        await group.finish(owner.install(version, {}, is_static=False, seconds=60, is_native=True))
        await group.until(lambda: group.status().version == 2 and len(group.members()) == 3)
        await group.serving()

        assert await group.copy(600, b"second") == ""
        await group.stop(dead := group.leader)
        await group.until(lambda: group.leader != dead)
        assert await stays_stopped(group)
        assert dead in group.status().former_leaders
        assert await group.copy(600, b"second") == ""
        assert await group.copy(RELEASE, b"second") == ""
        assert "ended its stop" in await group.copy(600, b"second")
        await group.serving()
        assert await group.request("rows") == ["last"]


async def test_a_renewed_stop_keeps_its_state_and_an_update_on_a_stale_survey_is_refused(tmp_path):
    async with service_group(tmp_path) as group:
        await group.deploy()
        leader = group.replica(group.leader)
        app = await group.chain.app()
        calls = ServiceHosts(group.owner, OWNER, NAME)
        assert await group.finish(calls.take_copy(600, b"killed")) == ""
        stopped = leader.roots.state
        assert await group.finish(calls.take_copy(600, b"killed")) == ""
        assert leader.roots.state == stopped

        owner = Owner(group.owner, app, OWNER)
        stale = await owner.survey()
        equal = await owner.folder(stale.update.root)
        await group.finish(owner.install(equal, {}, is_static=False, seconds=60, is_native=True))
        await group.serving()

        surveys, survey = [stale], owner.survey
        owner.survey = lambda: asyncio.sleep(0, surveys.pop()) if surveys else survey()
        other = Folder([Entry("app/other", 0, ())], CHUNK_BYTES, bytes(32))
        late = owner.install(
            other, {}, is_static=False, seconds=60, is_native=True, basis=BaseVersion.of(app, stale)
        )
        with pytest.raises(HostsFailed, match="another command has changed the version"):
            await group.finish(late)
        assert any(each.head.refusal == 409 for each, _ in leader.heads.values())
        assert (await survey()).update.root != other.id


async def test_a_leader_with_a_full_disk_hands_over_all_its_data(tmp_path, monkeypatch):
    async with service_group(tmp_path, BRISK, replace(FAST, step_down=2)) as group:
        await group.deploy()
        full = group.leader
        monkeypatch.setattr(AppStore, "is_full", property(lambda store: full.hex() in str(store._path)))
        await group.request("add last")
        assert "too full" in await group.copy()
        await group.until(lambda: group.leader != full)
        await group.serving()
        assert await group.request("rows") == ["last"]
        await group.until(lambda: "too full" in group.status(full).reason)
        assert not group.status(full).is_ready
