"""What a command says when it is interrupted or cannot go on, and where that advice leads."""

import os
from pathlib import Path
from unittest.mock import patch

import pytest

from noria.hosting.client.owner import HostsFailed, Owner
from noria.hosting.services.client import hosted_service
from tests.simulation.kernel.client import simulate
from tests.simulation.services.commands import Backup, Close, Deploy, Restore, Rollback, Status
from tests.simulation.services.faults import Abort, Before, Congest, Pause, Restart
from tests.simulation.services.story import begin
from tests.simulation.services.takeover_steps import next_answer, tell


async def after_an_interrupted_restore_all_advice_leads_to_the_data(stage):
    rows = (await next_answer(stage)).rows
    said = await stage.play(Backup(), Before("laptop", "receipt", 0, Abort(is_clean=True)), Restore())
    assert "repeat the command" in said.lines[-2]
    assert "noria deploy" not in said.lines[-2]
    [warning] = (await stage.play(Pause(10), Status())).warnings
    assert "`restore` has ended early, repeat it" in warning
    assert "this version begins empty" in (await stage.play(Deploy())).warnings[0]
    assert (await stage.play(Restore())).exit_code == 0
    assert (await next_answer(stage)).rows >= rows


async def spoil_copies(stage) -> Path:
    stage.is_calm = False
    leader = stage.group.supervisor((await next_answer(stage)).jail.host)
    # No manifest takes this name.
    file = leader.data.path / os.fsdecode(b"\xff")
    file.touch()
    return file


async def an_update_leaves_a_server_alone_whose_copies_fail(stage):
    file = await spoil_copies(stage)
    jail = stage.group.jails[-1]
    said = await stage.play(Pause(62), Deploy())
    assert said.has("nothing has changed")
    assert said.has("not utf-8")
    assert (await next_answer(stage)).jail is jail
    file.unlink()
    assert (await stage.play(Deploy())).exit_code == 0


async def a_version_is_not_blamed_for_a_copy_that_fails_during_its_update(stage):
    file = await spoil_copies(stage)
    said = await stage.play(Deploy())
    assert said.has("version 2 is not known to serve")
    assert said.has("was not brought back")
    file.unlink()
    await next_answer(stage, 90)
    said = await stage.play(Deploy(), Pause(2), Rollback())
    assert "returning to the code of version 2" in said.lines


async def an_interrupted_update_says_that_its_version_stays(stage):
    original = hosted_service.await_serving

    def interrupted(*arguments):
        stage.laptop.interrupt()
        return original(*arguments)

    stage.is_calm = False
    with patch.object(hosted_service, "await_serving", interrupted):
        said = await stage.play(Deploy(is_broken=True))
    assert "version 2 stays installed" in said.lines[-2]
    assert "noria app rollback" in said.lines[-2]


@pytest.mark.long
@pytest.mark.parametrize(
    "story",
    [
        after_an_interrupted_restore_all_advice_leads_to_the_data,
        an_update_leaves_a_server_alone_whose_copies_fail,
        a_version_is_not_blamed_for_a_copy_that_fails_during_its_update,
        an_interrupted_update_says_that_its_version_stays,
    ],
)
def test_that(story):
    outcome = simulate(tell, story)
    assert not outcome.invariant, str(outcome)


async def close_twice(world):
    stage = await begin(world, is_native=False)
    await stage.play(Pause(3), Close())
    files = stage.laptop.backups()
    said = await stage.play(Close())
    assert (said.exit_code, said.warnings, stage.laptop.backups()) == (0, [], files)


@pytest.mark.long
def test_a_repeated_close_saves_no_second_copy():
    outcome = simulate(close_twice)
    assert not outcome.invariant, str(outcome)


async def restore_beside(world, *faults):
    """The step `Restore` itself checks that each saved row is in a file."""
    stage = await begin(world, is_native=False)
    said = await stage.play(Pause(3), Backup(), *faults, Restore())
    assert (said.exit_code, said.warnings) == (0, [])
    await next_answer(stage, 10)


async def restore_fails_before_its_transaction(world):
    stage = await begin(world, is_native=False)
    await stage.play(Pause(3), Backup())
    stage.is_calm = False
    with patch.object(Owner, "backup", side_effect=HostsFailed("no host gives a backup")):
        assert (await stage.play(Restore())).has("nothing has changed")
    await next_answer(stage, 10)


async def restore_cannot_reach_the_leader(world):
    stage = await begin(world, is_native=False)
    await stage.play(Pause(3), Backup())
    stage.is_calm = False
    leader = stage.group.miners[stage.group.number_of("leader")]
    world.network.cut(stage.laptop.computer, others=[leader.computer])
    assert (await stage.play(Restore())).has("still takes writes; nothing has changed")
    await next_answer(stage, 10)


@pytest.mark.long
@pytest.mark.parametrize(
    "faults",
    [
        [Before("laptop", "transaction", 0, each) for each in (Restart("leader", 0), Congest(12))],
        [Before("laptop", "transaction", 0, Congest(150))],
    ],
    ids=["a restarted leader", "longer than one stop"],
)
def test_a_restore_stops_writes_until_its_transaction(faults):
    outcome = simulate(restore_beside, *faults)
    assert not outcome.invariant, str(outcome)


@pytest.mark.long
@pytest.mark.parametrize("story", [restore_fails_before_its_transaction, restore_cannot_reach_the_leader])
def test_writes_go_on_after_a_refused_restore(story):
    outcome = simulate(story)
    assert not outcome.invariant, str(outcome)
