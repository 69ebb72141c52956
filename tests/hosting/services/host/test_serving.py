"""One leader: its door, its commands, its versions and its failures."""

import asyncio
import time
from dataclasses import replace
from unittest.mock import patch

import msgspec
import pytest

from noria.hosting.hub.calls import app_id
from noria.hosting.services import messages as wire
from noria.hosting.services.host import supervisor
from noria.hosting.services.jail import data
from noria.hosting.services.jail.hashes import EXACT_FILE_SYSTEMS
from noria.hosting.services.jail.walk import WalkedPath
from noria.hosting.services.pipe.channel import ChannelBroken, ChannelRefused
from noria.hosting.services.tickets import LIFE_SECONDS
from noria.network.errors import RequestRefused
from noria.primitives.system.storage import file_system_of
from tests.hosting.chain import STRANGER
from tests.hosting.services.host.group import FAST, service_group, settings_of

pytestmark = pytest.mark.long


async def refusal(group, **options):
    with pytest.raises(ChannelRefused) as raised:
        await group.request("rows", **options)
    return raised.value.status


async def test_the_door_admits_only_those_whom_the_version_names(tmp_path):
    async with service_group(tmp_path) as group:
        await group.deploy()
        assert await group.request("rows") == []
        assert await refusal(group, miner=group.members()[1]) == 421
        for ticket in (
            "",
            group.ticket(now=time.time() - LIFE_SECONDS - 1),
            group.ticket(app=app_id("other")),
            group.ticket(gateway="another gateway"),
        ):
            assert await refusal(group, ticket=ticket) == 401
        ticket = group.ticket(STRANGER)
        assert await refusal(group, ticket=ticket) == 403
        with pytest.raises(RequestRefused, match="may not ask"):
            await group.call(wire.GetService(), wire.ServiceStatus, key=STRANGER)

        trial = wire.TryPackages(settings_of(packages=("six==1",)))
        assert "not a member" in (await group.call(trial, wire.PackagesTried, key=STRANGER)).problem

        await group.vouch(STRANGER, True)
        await asyncio.sleep(FAST.membership)
        assert (await group.call(wire.GetService(), wire.ServiceStatus, key=STRANGER)).port == 8000
        for_leaders = wire.Prepare(bytes(32)), wire.AwaitLeader(True)
        for body in (group.order("true"), wire.TakeCopy(bytes(16)), wire.GetLeft(), *for_leaders):
            with pytest.raises(RequestRefused, match="may not ask"):
                await group.call(body, object, key=STRANGER)
        channel = group.channel(ticket)
        await channel.write(b"echo\nhello")
        assert await channel.read() == b"hello"
        await group.vouch(STRANGER, False)
        with pytest.raises(ChannelBroken):
            await channel.read()
        channel.close()
        assert await refusal(group, ticket=ticket) == 403

        await group.vouch(STRANGER, True)
        await group.deploy(visitors="owner")
        assert await refusal(group, ticket=ticket) == 403
        await group.deploy(visitors="public")
        assert await group.request("rows", ticket="") == []
        assert await refusal(group, ticket="", is_probe=True) == 401

        await group.vouch(group.chain.keys[0], False)
        await group.until(lambda: not group.status().run)
        assert "owner is not a member" in group.status().reason
        assert await refusal(group, ticket="") == 503


async def test_bytes_arrive_whole_and_a_reset_or_a_crash_is_no_clean_end(tmp_path):
    async with service_group(tmp_path) as group:
        await group.deploy()
        sent = bytes(range(256)) * 20_000
        channel = group.channel()

        async def write():
            await channel.write(b"echo\n" + sent)
            channel.end()

        writing = asyncio.create_task(write())
        received = bytearray()
        while piece := await channel.read():
            received += piece
        await writing
        channel.close()
        assert received == sent

        with pytest.raises(ChannelBroken):
            await group.request("reset")
        with pytest.raises((ChannelBroken, ValueError)):
            await group.request("exit")
        await group.until(lambda: group.status().restarts)
        assert await group.request("rows") == []
        assert group.status().exit_code == 3
        assert "ended with exit code 3" in await group.log()


async def test_a_command_runs_once_and_ends_after_a_confirmed_copy(tmp_path):
    async with service_group(tmp_path) as group:
        await group.deploy()
        order = group.order("echo once >> count; cat count; exit 7")
        for output, progress in await asyncio.gather(group.execute(order), group.execute(order)):
            assert (output, progress.exit_code, progress.problem) == (b"once\n", 7, "")
        replica = group.replica(group.leader)
        assert "app/count" in [entry.path for entry in replica.store.folder(replica.roots.state).entries]

        endless = group.order("sleep 1000")
        assert (await group.call(endless, wire.Progress)).exit_code is None
        assert (await group.execute(msgspec.structs.replace(endless, stops=True)))[1].exit_code == -15

        cut = group.order("sleep 1000")
        await group.call(cut, wire.Progress)
        await group.deploy()
        assert "jail has ended" in (await group.execute(cut))[1].problem
        assert (await group.execute(order))[0] == b"once\n"

        leader = group.leader
        await group.stop(leader, is_clean=True)
        group.start(leader)
        await group.serving()
        with pytest.raises(RequestRefused, match="jail has changed"):
            await group.execute(order)
        assert await group.request("read count") == "once\n"


async def test_an_update_keeps_the_data_and_a_restore_sets_it_aside(tmp_path):
    async with service_group(tmp_path) as group:
        await group.deploy({"page": "one"})
        await group.request("add early")
        await group.deploy({"page": "two"})
        assert (await group.request("rows"), await group.request("read page")) == (["early"], "two")
        assert await group.copy() == ""
        assert not group.status().left_at

        # The restored state is the confirmed one, so only the update itself tells that the data must go.
        backup = group.replica(group.leader).roots.state
        await group.request("add late")
        await group.deploy(state=backup)
        assert await group.request("rows") == ["early"]
        await group.deploy(state=(await group.call(wire.GetLeft(), wire.Left)).state)
        assert await group.request("rows") == ["early", "late"]

        assert await group.copy(stop_seconds=600) == ""
        assert (group.status().run, await refusal(group)) == (b"", 503)


async def test_a_copy_opens_only_what_the_jail_has_changed(tmp_path):
    if file_system_of(tmp_path) not in EXACT_FILE_SYSTEMS:
        pytest.skip("every copy reads all files on this file system")
    async with service_group(tmp_path) as group:
        await group.deploy({"kept": "old", "edited": "old"})
        assert await group.copy() == ""
        with patch.object(WalkedPath, "open", autospec=True, side_effect=WalkedPath.open) as opened:
            await group.execute(group.order("printf new > edited"))
        assert {call.args[0].path for call in opened.call_args_list} & {"kept", "edited"} == {"edited"}


async def test_too_much_data_stops_the_server_until_a_command_deletes_it(tmp_path, monkeypatch):
    monkeypatch.setattr(data, "STATE_BYTES_MAX", 1 << 20)
    async with service_group(tmp_path, intervals=replace(FAST, copy=0.3, copy_failure=2)) as group:
        await group.deploy()
        await group.request("add kept")
        _, progress = await group.execute(group.order("head -c 2000000 /dev/urandom > large"))
        assert "no confirmed copy" in progress.problem
        await group.until(lambda: group.status().phase == "stopped" and not group.status().port)
        assert await refusal(group) == 503

        await group.deploy({"page": "two"}, waits=False)
        await group.until(lambda: group.status().run)
        assert "cannot be copied" in group.status().reason
        assert (await group.execute(group.order("rm large")))[1] == wire.Progress((), 0)
        await group.serving()
        assert (await group.request("rows"), await group.request("read page")) == (["kept"], "two")

        # This exceeds the jail's disk space too, which ends every ordinary jail.
        _, progress = await group.execute(group.order("head -c 70M /dev/zero > large && sleep 1000"))
        assert "jail has ended" in progress.problem
        await group.until(lambda: group.status().run)
        assert (await group.execute(group.order("sleep 0.5; rm large")))[1] == wire.Progress((), 0)
        await group.serving()


async def test_failures_are_told_and_tried_again(tmp_path, monkeypatch):
    start = supervisor.ServerJail.start

    async def fail(*_, **__):
        raise ZeroDivisionError("unforeseen")

    async with service_group(tmp_path, intervals=replace(FAST, restart_max=0.5)) as group:
        monkeypatch.setattr(supervisor.ServerJail, "start", fail)
        await group.deploy(waits=False)
        await group.until(lambda: "unforeseen" in group.status().reason)
        assert "unforeseen" in await group.log()
        monkeypatch.setattr(supervisor.ServerJail, "start", start)
        await group.serving()
        assert group.reserved == {group.leader: 512 << 20}

        async def consent(**fields):
            body = wire.AskConsent(settings_of(**fields))
            return (await group.call(body, wire.Consent, group.members()[1], name="other")).refusal

        assert await consent() == ""
        assert "512 MiB of memory (needed: 513)" in await consent(memory_bytes=513 << 20)
        assert "no Python 3.99" in await consent(python="3.99")
        assert "2 of 3 cores" in await consent(cores=3)
        assert "no command 'absent'" in await consent(command=("absent",))

        two = (
            "import socket, time\nkept = [socket.create_server(('', n)) for n in (81, 82)]\ntime.sleep(1000)"
        )
        await group.deploy({"app.py": two.replace("81, 82", "8001, 8002")}, waits=False)
        await group.until(lambda: "several ports (8001, 8002)" in group.status().reason)
        await group.deploy({"app.py": "print('last words'); raise SystemExit(5)"}, waits=False)
        await group.until(lambda: group.status().restarts >= 2)
        assert (group.status().exit_code, group.status().has_served) == (5, False)
        assert "last words" in await group.log()
