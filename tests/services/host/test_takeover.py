"""The leader stops or dies: what happens to the data and to the money."""

import asyncio
import sqlite3
import time
from contextlib import closing, suppress
from dataclasses import replace
from itertools import count

import pytest

from noria.hosting import messages as hosting
from noria.hosting.host import service
from noria.hosting.hub import calls, views
from noria.hosting.hub.calls import reset_call
from noria.hosting.version import Update
from noria.native.calls import FUEL_PER_CORE_SECOND
from noria.network.errors import RequestRefused
from noria.primitives.types import NOR
from noria.services import messages as wire
from noria.services.jail.data import lay_out
from noria.services.messages import Progress
from noria.services.pipe.channel import ChannelBroken, ChannelRefused
from tests.hosting.chain import OWNER, PRICE
from tests.services.host.group import BRISK, FAST, service_group

pytestmark = pytest.mark.long


async def test_a_takeover_among_writers_keeps_the_last_copy_and_the_old_leader_keeps_the_rest(tmp_path):
    async with service_group(tmp_path, BRISK) as group:
        await group.deploy()
        old = group.leader
        saved = []

        async def write(writer):
            with suppress(ChannelBroken, ChannelRefused, ValueError):
                for number in count():
                    await group.request(f"add {writer}.{number}", miner=old)
                    saved.append(f"{writer}.{number}")

        writers = asyncio.gather(*map(write, range(4)))
        await group.until(lambda: len(saved) > 20)
        copied = set(saved)
        assert await group.copy() == ""
        await group.request("add uncopied")
        await group.stop(old)
        await writers
        await group.serving()
        assert group.leader != old
        rows = set(await group.request("rows"))
        assert rows >= copied
        assert "uncopied" not in rows

        group.start(old)
        await group.until(lambda: group.status(old).left_at)
        assert group.status(old).run == b""
        left = await group.call(wire.GetLeft(), wire.Left, old)
        store = group.replica(old).store
        version, state = store.folder(Update.decode(left.update).root), store.folder(left.state)
        chunks = {}
        for chunk in (*version.chunks, *state.chunks):
            chunks[chunk] = (await group.ask(old, hosting.GetChunks((chunk,)), hosting.Chunks)).chunks[0]
        lay_out(version, state, chunks.__getitem__, tmp_path / "left")
        with closing(sqlite3.connect(tmp_path / "left" / "app.db")) as db:
            assert {name for (name,) in db.execute("SELECT name FROM rows")} >= {*saved, "uncopied"}


async def test_a_restarted_leader_keeps_its_newer_data_and_a_clean_stop_copies_it(tmp_path):
    async with service_group(tmp_path) as group:
        await group.deploy()
        leader, follower, _ = group.members()
        await group.request("add copied")
        assert await group.copy() == ""
        await group.request("add newer")
        await group.stop(leader)
        group.start(leader)
        await group.serving()
        assert await group.request("rows") == ["copied", "newer"]
        assert not group.status().left_at

        await group.execute(group.order("true"))
        await group.request("add last")
        before = group.replica(follower).roots.state
        await group.stop(leader, is_clean=True)
        await group.until(lambda: group.replica(follower).roots.state != before)


async def test_a_leader_without_a_promise_moves_no_byte_and_its_channels_outlast_the_pause(tmp_path):
    async with service_group(tmp_path, BRISK) as group:
        await group.deploy()
        leader, *followers = group.members()
        channel = group.channel()
        await channel.write(b"echo\none")
        assert await channel.read() == b"one"
        await asyncio.gather(*map(group.stop, followers))
        await group.until(lambda: group.status().phase == "paused")
        await channel.write(b"two")
        reading = asyncio.create_task(channel.read())
        assert not (await asyncio.wait([reading], timeout=0.5))[0]
        for follower in followers:
            group.start(follower)
        assert await reading == b"two"
        assert group.leader == leader
        channel.close()


async def test_a_leader_that_cannot_run_steps_down_after_a_copy(tmp_path):
    async with service_group(tmp_path, BRISK, replace(FAST, step_down=0.2)) as group:
        await group.deploy()
        old = group.leader
        await group.request("add kept")
        group.serves_nobody.add(old)
        await group.until(lambda: group.leader != old)
        await group.serving()
        assert await group.request("rows") == ["kept"]
        assert group.reserved[old] == 0


@pytest.mark.parametrize("cause", ["an update", "a limit"])
async def test_a_leader_steps_down_if_a_process_outlives_its_jail(tmp_path, cause):
    async with service_group(tmp_path, BRISK, replace(FAST, step_down=0.2, restart_max=0.2)) as group:
        await group.deploy()
        old = group.leader
        await group.request("add kept")
        assert await group.copy() == ""
        await group.request("add newer")
        jail = group.supervisor()._run.jail._opened.jail
        kill = jail.kill
        jail.kill = lambda: kill() and False
        if cause == "an update":
            await group.deploy({"page": "two"}, waits=False)
        else:
            (group.supervisor().data.path / "large").write_bytes(bytes(70 << 20))
        await group.until(lambda: group.leader != old)
        await group.serving()
        assert await group.request("rows") == ["kept"]
        assert not group.status(old).left_at
        jail.kill = kill
        await group.until(lambda: group.status(old).left_at and group.status(old).is_ready)


async def test_a_new_lease_begins_with_a_whole_allowance(tmp_path):
    async with service_group(tmp_path, BRISK) as group:
        await group.deploy()
        await group.until(lambda: all(map(group.supervisor, group.hosts)))
        order = group.order("sleep 600")
        assert (await group.call(order, Progress)).problem == ""
        group.supervisor().allowance.full_at = time.time() + 2 * 86_400
        assert "used its allowance" in (await group.call(order, Progress)).problem
        await group.until(lambda: all(group.supervisor(host).allowance.is_spent for host in group.hosts))
        app = await group.chain.app()
        await group.chain.send(OWNER, reset_call(app.id, app.allowed))
        lease = (await group.chain.assign()).lease

        def has_begun(host):
            confirmed = group.replica(host).record.confirmed
            return confirmed and confirmed.head.lease == lease

        await group.until(lambda: all(map(has_begun, group.hosts)))
        await group.deploy()
        assert await group.request("rows") == []


async def test_pay_stays_within_the_allowance_across_a_takeover(tmp_path, monkeypatch):
    size = FUEL_PER_CORE_SECOND
    async with service_group(tmp_path, BRISK, use=3 * size * PRICE) as group:
        await group.deploy()
        old = group.leader
        burning = group.channel()
        await burning.write(b"burn 1000\n")
        await group.until(lambda: "allowance" in group.status().reason)
        with pytest.raises(ChannelRefused) as refused:
            await group.request("rows")
        assert refused.value.status == 429
        with pytest.raises(RequestRefused, match=r"429 "):
            await group.execute(group.order("true"))
        burning.close()

        jail = group.supervisor()._run.jail
        meter = group.replica(old).meter
        assert await group.copy(stop_seconds=600) == ""
        assert meter.fuel == int(jail.cpu_seconds() * FUEL_PER_CORE_SECOND)
        assert size * 0.99 <= meter.fuel

        await group.stop(old)
        await group.until(lambda: group.leader != old and "allowance" in group.status().reason)
        assert (group.status().run, group.replica(group.leader).meter.fuel) == (b"", 0)

        monkeypatch.setattr(service, "COLLECT_SECONDS", 1)
        group.start(old)
        app = await group.chain.app()
        async with asyncio.timeout(60):
            while not (paid := (await views.read_tenure(group.chain.access, app.id, old)).fuel):
                await group.chain.mine()
                await asyncio.sleep(0.2)
        assert size * 0.99 <= paid <= min(meter.fuel, size * 1.01)


async def test_a_frozen_service_stops_after_a_copy_and_a_top_up_starts_it(tmp_path, monkeypatch):
    async with service_group(tmp_path) as group:
        await group.deploy()
        await group.request("add kept")
        before = group.replica(group.leader).roots.state
        escrow = (await group.chain.app()).escrow
        monkeypatch.setattr(views.money, "reserve", lambda *_: escrow)
        await group.until(lambda: group.replica(group.leader).roots.state != before)
        assert group.status().run == b""
        with pytest.raises(ChannelRefused) as refused:
            await group.request("rows")
        assert refused.value.status == 402
        await group.chain.send(OWNER, calls.top_up_call(calls.app_id("notes")), NOR)
        await group.serving()
        assert await group.request("rows") == ["kept"]


async def test_a_new_lease_ends_the_old_server_and_keeps_its_data(tmp_path):
    async with service_group(tmp_path) as group:
        await group.deploy()
        old = group.leader
        await group.request("add old")
        await group.chain.send(OWNER, calls.reset_call(calls.app_id("notes"), list(group.hosts)))
        lease = (await group.chain.assign()).lease
        await group.until(lambda: group.status(old).left_at)
        records = lambda: [group.replica(host).record for host in group.hosts]  # noqa: E731
        await group.until(lambda: all(each.confirmed and each.term.lease == lease for each in records()))
        group.number = 0
        await group.deploy()
        assert await group.request("rows") == []
