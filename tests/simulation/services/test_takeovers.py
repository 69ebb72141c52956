"""What becomes of the server, its data and the money when hosts fail. All invariants hold meanwhile."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock, patch

import pytest

from noria.cli.app import escrow
from noria.hosting import messages
from noria.hosting.client.owner import Owner
from noria.hosting.hub.calls import reset_call
from noria.hosting.links import Links
from noria.hosting.services.pipe.channel import ChannelRefused
from noria.network.errors import RequestRefused
from noria.primitives.addresses import checksum_address
from tests.hosting.chain import OWNER
from tests.simulation.kernel.chain import ChainView
from tests.simulation.kernel.client import simulate
from tests.simulation.kernel.trace import now
from tests.simulation.services.commands import Backup, Close, Deploy, Exec, Restore, Status, TopUp, rows_in
from tests.simulation.services.faults import Abort, Before, Load, LoseHost, Pause, Restart, SkipHours
from tests.simulation.services.group import NAME
from tests.simulation.services.jail import IDLE_CORES
from tests.simulation.services.money import USE
from tests.simulation.services.takeover_steps import next_answer, tell

STORIES = []


def story(function):
    STORIES.append(pytest.param(function, id=function.__name__, marks=pytest.mark.long))
    return function


async def refusal(stage) -> int:
    """Return the status with which the leader refuses its owner's visit."""

    async def visit():
        with pytest.raises(ChannelRefused) as refused:
            await stage.visitors.open(stage.group.number_of("leader")).read()
        return refused.value.status

    return await stage.group.process.spawn(visit())


async def copied_and_newer(stage) -> tuple[int, set[str], set[str]]:
    """Return the leader, rows that have a copy, and rows that have none."""
    copied = (await next_answer(stage)).rows
    await stage.play(Exec())
    last = await next_answer(stage)
    return last.jail.host, set(copied), {last.row}


@story
async def a_takeover_keeps_the_last_copy_and_the_old_leader_keeps_the_rest(stage):
    old, copied, newer = await copied_and_newer(stage)
    await stage.play(Restart("leader", 15))
    answer = await next_answer(stage)
    assert answer.jail.host != old
    assert answer.rows & (copied | newer) == copied
    address = checksum_address(stage.group.addresses[old])
    shown = (await stage.play(Pause(8), Status())).fields["service"]["hosts"][address]
    assert shown["left_at"]
    assert not shown["run"]
    await stage.laptop.run(escrow.backup, file=Path("rest.tar"), source=address)
    assert rows_in(Path("rest.tar")) >= copied | newer


@story
async def a_restarted_leader_keeps_its_newer_data_and_a_clean_stop_copies_it(stage):
    old, _, newer = await copied_and_newer(stage)
    await stage.play(Restart("leader", 2))
    last = await next_answer(stage)
    assert last.rows > newer
    assert not stage.group.supervisor(old).status().left_at
    await stage.play(Restart("leader", 30, is_clean=True), Pause(2))
    answer = await next_answer(stage)
    assert answer.jail.host != old
    assert answer.rows > last.rows


@story
async def a_leader_without_a_promise_moves_no_byte_and_its_channels_outlast_the_pause(stage):
    group = stage.group
    leader = group.number_of("leader")

    async def visit():
        channel = stage.visitors.open(leader)
        await stage.play(Pause(1), Restart("second", 20), Restart("third", 20), Pause(12))
        assert group.supervisor(leader).status().phase == "paused"
        await channel.write(b"GET / HTTP/1.1\r\n\r\n")
        sent = now()
        assert (await channel.read()).startswith(b"HTTP/1.1 200")
        assert now() > sent + 8

    await group.process.spawn(visit())
    assert group.number_of("leader") == leader


@story
async def a_leader_that_cannot_run_steps_down_after_a_copy(stage):
    last = await next_answer(stage)
    miner = stage.group.miners[last.jail.host]
    assert miner.reserved_bytes
    await stage.play(LoseHost("leader", "unwilling"), Pause(5))
    answer = await next_answer(stage, 90)
    assert answer.jail.host != last.jail.host
    assert answer.rows > last.rows
    assert miner.reserved_bytes == 0


async def steps_down_although_a_process_survives(stage, end_jail):
    old, copied, newer = await copied_and_newer(stage)
    supervisor = stage.group.supervisor(old)
    jail = stage.group.jails[-1]
    jail.is_stuck = True
    stage.is_calm = False
    await end_jail(jail)
    answer = await next_answer(stage, 150)
    assert answer.jail.host != old
    # The survivor could still write, so the host may neither copy the folder nor set it aside.
    assert answer.rows & (copied | newer) == copied
    assert not supervisor.status().left_at
    jail.is_stuck = False
    assert await stage.world.until(lambda: supervisor.status().left_at and supervisor.status().is_ready, 70)


@story
async def a_leader_steps_down_if_a_process_outlives_an_update(stage):
    await steps_down_although_a_process_survives(
        stage, lambda _: stage.play(Before("laptop", "GetService", 4, Abort()), Deploy())
    )


@story
async def a_leader_steps_down_if_a_process_outlives_a_limit(stage):
    async def exceed(jail):
        jail.is_too_large = True
        await asyncio.sleep(1)

    await steps_down_although_a_process_survives(stage, exceed)


@story
async def pay_stays_within_the_allowance_across_a_takeover(stage):
    group = stage.group
    old = group.number_of("leader")
    assert (await stage.play(Load(8), Pause(15), Exec())).has("used its allowance")
    assert await refusal(stage) == 429
    # Without a copy, the next leader would not know of the last use.
    await stage.play(Backup(), Restart("leader", 15), Pause(20))
    assert group.number_of("leader") != old
    assert await refusal(stage) == 429
    assert len(group.jails) == 1
    await stage.play(Close())
    _, use = await stage.accounts.collected()
    assert 0.99 * USE <= use <= 1.01 * USE


@story
async def a_new_lease_begins_with_a_whole_allowance(stage):
    # The first seat leads a new lease, and keeps its bucket in the contract. So another one spends the use.
    await stage.play(Backup(), Restart("leader", 15), Pause(14), Load(8), Pause(15), Load(IDLE_CORES))
    assert await refusal(stage) == 429
    assert (await stage.play(Restore())).exit_code == 0
    await stage.play(Pause(5))
    await next_answer(stage)


@story
async def a_frozen_service_stops_after_a_copy_and_a_top_up_starts_it(stage):
    group = stage.group
    last = await next_answer(stage)
    while not group.app.is_frozen:
        await stage.play(SkipHours(20), Exec(), Pause(5))
        assert now() < 100
    await stage.play(Pause(2))
    assert await refusal(stage) == 402
    assert not group.supervisor(last.jail.host).status().run
    # A successor has only the copy.
    saved = stage.history.saved(group.app.lease)
    await stage.play(Restart("leader", 20), Pause(14), TopUp())
    assert (await next_answer(stage)).rows > saved


@story
async def a_new_lease_ends_the_old_server_and_keeps_its_data(stage):
    group = stage.group
    last = await next_answer(stage)
    stage.is_calm = False
    await stage.world.chain.direct.send(OWNER, reset_call(group.app.id, group.app.allowed))
    await stage.play(Pause(1), Deploy())
    assert not last.jail.has_server
    answer = await next_answer(stage)
    assert not answer.rows & last.rows
    address = checksum_address(group.addresses[last.jail.host])
    await stage.laptop.run(escrow.backup, file=Path("old.tar"), source=address)
    assert rows_in(Path("old.tar")) >= last.rows


@story
async def an_expelled_follower_is_dropped_and_may_ask_for_nothing(stage):
    group = stage.group
    key = group.keys[group.number_of("third")]
    links = Links(ChainView(stage.world.chain, group.transport), group.transport)
    caller = key.sign(messages.caller_digest(links.access.genesis_root, group.transport.peer_id))

    def ask(body):
        return group.process.spawn(links.call(group.app.term.members[0], messages.Call(NAME, body, caller)))

    await ask(messages.GetLogs())
    assert (await stage.play(LoseHost("third", "expelled"), Pause(14), Exec())).exit_code == 0
    assert key.address not in group.newest_head().members
    for body in (messages.GetChunks((group.newest_head().roots.state,)), messages.GetLogs()):
        with pytest.raises(RequestRefused, match="only the application's owner"):
            await ask(body)


async def takes_over_from_an_expelled_leader(stage, is_honest):
    old, copied, newer = await copied_and_newer(stage)
    if not is_honest:
        stage.group.miners[old].services._consents.refuse_owner = AsyncMock(return_value="")
    assert (await stage.play(LoseHost("leader", "expelled"), Pause(9), Deploy())).exit_code == 0
    answer = await next_answer(stage)
    assert answer.jail.host != old
    assert answer.rows & (copied | newer) == (copied | newer if is_honest else copied)


@story
async def an_expelled_leader_hands_over_a_last_copy(stage):
    await takes_over_from_an_expelled_leader(stage, is_honest=True)


@story
async def an_expelled_leader_that_goes_on_is_replaced(stage):
    await takes_over_from_an_expelled_leader(stage, is_honest=False)


@story
async def a_restore_replaces_a_host_that_is_expelled_before_the_first_version(stage):
    expel = Before("laptop", "receipt", 3, LoseHost("leader", "expelled"))
    said = await stage.play(Backup(), expel, Restore())
    assert any("gets a new draw" in line for line in said.lines)
    assert said.exit_code == 0


@story
async def a_first_version_is_withheld_from_a_host_that_is_expelled_at_the_last_moment(stage):
    async def install(*arguments, **options):
        await stage.play(LoseHost("third", "expelled"), Pause(9))
        return await original(*arguments, **options)

    await stage.play(Close())
    original = Owner.install
    with patch.object(Owner, "install", install):
        assert (await stage.play(Deploy())).has("repeat the command, which draws other hosts")
    group = stage.group
    away = next(miner for number, miner in enumerate(group.miners) if number != group.loss.number)
    stage.world.network.cut(stage.laptop.computer, others=[away.computer])
    assert (await stage.play(Deploy())).has("have not consented")
    assert (await stage.play(Deploy(connects=False))).has("take the budget back")
    stage.world.network.heal()
    assert (await stage.play(Deploy())).exit_code == 0


@story
async def the_stop_of_a_killed_close_ends_within_eleven_minutes(stage):
    said = await stage.play(Before("laptop", "transaction", 0, Abort()), Close())
    assert any("within 11 minutes" in line for line in said.lines)
    await next_answer(stage, 11 * 60)
    assert now() > said.began + 10 * 60


async def a_service_outlasts_a_full_standby(stage):
    await stage.play(LoseHost("third", "full"), Pause(480))
    await next_answer(stage, 5)


@pytest.mark.parametrize(
    "function", [*STORIES, pytest.param(a_service_outlasts_a_full_standby, marks=pytest.mark.soak)]
)
def test_that(function):
    outcome = simulate(tell, function)
    assert not outcome.invariant, str(outcome)
