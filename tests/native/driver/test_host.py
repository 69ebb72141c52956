"""A consenting miner runs a submitted script beside its calls, restarts it, and ends it."""

import errno
import json
import os
import signal
import sys
from functools import partial

import pytest

from noria._core import MachineFailure
from noria.jail import machine
from noria.jail.driver import hosting, supervisor, terms
from noria.jail.protocol.calls import PROGRAM
from noria.jail.watch import Watch
from noria.market.messages import AskActivity, Drain, EndJob, activity_digest
from noria.market.miner.payment import settlement
from noria.native.driver.account import make_grant
from noria.primitives.hashes import keccak256
from noria.primitives.keys import PrivateKey
from noria.work.units.receipts import Status
from tests.market.miner.conftest import modules, pinned, pool  # noqa: F401
from tests.market.miner.fake_chain import BOSS, MINER, ROOT, SESSION
from tests.market.miner.world import STRANGER, declined
from tests.native.driver.host_world import NAME, PLACE
from tests.native.driver.host_world import world as world
from tests.native.miner_world import GIB, RICH, SECOND, call

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="jails need Linux")

FOR_EVER = "echo ready; sleep 1000"
UNTIL_GO = "echo ready; until [ -e go ]; do sleep 0.05; done"
OTHER_SESSION = PrivateKey(keccak256(b"other session"))
OWNERS = MINER.sign(activity_digest(ROOT, "owner"))


def lack_room(*_):
    raise OSError(errno.ENOSPC, "No space left on device")


async def test_a_script_has_its_project_and_noria_and_its_changes_return(world):
    script = """
        pwd; echo key=$NORIA_DRIVER_KEY; python -c 'import noria, msgspec; print("has noria")'
        python -c 'import pytest' 2>/dev/null || echo "no pytest"
        touch /.driver/site-packages/noria/x 2>/dev/null || echo "read only"
        noria --version; cat sub/old > new; echo more >> changed; rm gone; exit 3
    """
    files = {"sub/old": b"old", "changed": b"", "gone": b"x"}
    boss, _ = await world.order(script, files)
    state = await world.ended()
    assert (state.exit_code, state.reason, state.starts) == (3, "", 1)
    assert f"\n{PLACE}\nkey=\nhas noria\nno pytest\nread only\nnoria " in await world.log()
    listed = (await world.script("files")).files
    assert [(one.path, one.size, one.is_deleted) for one in listed] == [
        ("changed", 5, False),
        ("new", 3, False),
        ("gone", 0, True),
    ]
    assert (await world.script("read", "new")).data == b"old"
    assert (await world.script("read-many", paths=("new", "gone", "changed"))).contents == (
        b"old",
        b"",
        b"more\n",
    )
    [result] = (await world.eventually(boss.collect, lambda got: got.results)).results
    assert (result.status, result.fuel) == (Status.FAILED, result.milliseconds * SECOND // 1000)
    assert b"5ec2e7" not in (world.folder / terms.STATE_FILE).read_bytes()

    assert not (await world.script("state", key=STRANGER)).state
    assert await declined(world.script("read", "new", key=STRANGER)) == "no-script"
    await world.script("delete", key=STRANGER)
    world.members.clear()
    await world.miner.restart()
    assert (await world.script("read", "new")).data == b"old"
    await world.script("delete")
    assert not world.folder.exists()
    assert not (await world.script("state")).state


async def test_a_script_takes_memory_but_no_core_and_ignores_a_rest(world):
    world.miner.service.pause.set_rest("until 18:00")
    await world.order(f"trap 'echo partial > out; exit 7' INT; {FOR_EVER}")
    await world.printed("ready")
    offer = await world.scripts()
    assert (offer.memory_bytes, offer.scripts.free) == (2 * GIB - GIB // 4, 0)
    assert not (await world.state()).is_funded
    world.purse = 1
    assert (await world.state()).is_funded
    assert "as many scripts as it allows" in (await world.order("true", job=2, session=OTHER_SESSION))[1]

    world.miner.service.pause.set_rest("")
    other = await world.hire(3)
    assert not await other.order(call(other, 0), voucher=RICH)
    assert (await world.eventually(other.collect, lambda got: got.results)).results[0].status == Status.OK
    drained = await world.miner.ask(Drain(OWNERS, 0), "owner")
    # Only the other job has a result.
    assert (drained.undelivered, [job.running.cores for job in drained.jobs]) == (1, [0])
    assert [job.script for job in (await world.miner.ask(AskActivity(OWNERS), "owner")).jobs] == [NAME]

    assert await declined(world.script("delete")) == "running"
    await world.script("stop")
    state = await world.ended()
    assert (state.reason, state.exit_code) == ("it was cancelled", 7)
    assert (await world.script("read", "out")).data == b"partial\n"
    assert (await world.scripts()).memory_bytes == 2 * GIB


async def test_a_script_starts_again_with_the_submitted_files_but_only_after_two_crashes(world, monkeypatch):
    # A node that crashes cannot note that it has stopped the script.
    monkeypatch.setattr(supervisor.Driver, "_take_count_back", lambda _: False)
    script = (
        "for f in count sub/table ~/count; do echo x >> $f; done; rm -r gone; mkdir new; cat gone2; rm gone2"
    )
    await world.order(f"set -e; {script}; {FOR_EVER}", {"sub/table": b"head\n", "gone/a": b"", "gone2": b""})
    for start in 1, 2, 3:
        await world.printed("ready", start)
        await world.miner.restart()
    assert "3 times within 10 minutes" in (await world.ended()).reason
    earlier = f"{terms.HOME_PREFIX}{terms.INTERRUPTED}2"
    for name in "count", f"{terms.HOME_PREFIX}count", f"{earlier}/project/count", f"{earlier}/home/count":
        assert (await world.script("read", name)).data == b"x\n"
    assert (await world.script("read", "sub/table")).data == b"head\nx\n"
    assert f"{earlier}/project/sub/table" in [one.path for one in (await world.script("files")).files]
    assert f"set aside in ~/{terms.INTERRUPTED}2" in await world.log()


async def test_no_accident_of_the_machine_counts_against_a_script(world, monkeypatch):
    monkeypatch.setattr(supervisor, "STARTS_MAX", 1)
    monkeypatch.setattr(supervisor, "RESTART_SECONDS", 0)
    await world.order(FOR_EVER)
    await world.printed("ready")
    saves = [lack_room]
    save = supervisor.DriverFolder.save
    installations = [MachineFailure("the index does not answer")] * 2
    folders_for = machine.Machine._installed

    def install(*arguments, **options):
        if installations:
            raise installations.pop()
        return folders_for(*arguments, **options)

    await world.miner.stop()
    monkeypatch.setattr(
        supervisor.DriverFolder, "save", lambda *given: (saves.pop() if saves else save)(*given)
    )
    monkeypatch.setattr(machine.Machine, "_installed", install)
    await world.miner.start()
    await world.printed("ready", 2)
    assert (saves, installations, (await world.state()).starts) == ([], [], 2)


async def test_a_script_whose_jail_keeps_dying_ends(world, monkeypatch):
    jails = []
    monkeypatch.setattr(machine, "Watch", lambda jail, *rest: jails.append(jail) or Watch(jail, *rest))
    monkeypatch.setattr(supervisor, "STARTS_MAX", 2)
    monkeypatch.setattr(supervisor, "RESTART_SECONDS", 0)
    await world.order(FOR_EVER)
    for start in 1, 2:
        await world.printed("ready", start)
        os.kill(jails[-1]._process.pid, signal.SIGKILL)
    assert "last because the jail got SIGKILL" in (await world.ended()).reason


async def test_a_script_that_fails_during_an_update_starts_again_once(world, monkeypatch):
    monkeypatch.setattr(supervisor, "RESTART_SECONDS", 0)
    monkeypatch.setattr(supervisor, "installation", partial(next, iter(["old"]), "new"))
    await world.order("exit 1")
    ended = await world.ended()
    assert (ended.exit_code, ended.starts) == (1, 2)


def test_another_environment_that_links_to_noria_s_files_is_no_update(tmp_path, monkeypatch):
    (installed := tmp_path / "installed.py").touch()
    monkeypatch.setattr("noria.__file__", str(installed))
    before = supervisor.installation()
    changed_at = installed.stat().st_ctime_ns
    while installed.stat().st_ctime_ns == changed_at:
        os.link(installed, tmp_path / "link.py")
        (tmp_path / "link.py").unlink()
    assert supervisor.installation() == before
    (tmp_path / "new.py").touch()
    (tmp_path / "new.py").replace(installed)
    assert supervisor.installation() != before


async def test_a_restart_waits_for_a_late_order_and_deletes_no_sent_file(world, monkeypatch):
    await world.order(f"echo x >> table; {FOR_EVER}", {"table": b"head\n"})
    await world.printed("ready")
    late = []
    with monkeypatch.context() as patch:
        patch.setattr(supervisor, "ORDER_SECONDS", 0)
        patch.setattr(supervisor.Driver, "attach", lambda *arguments: late.append(arguments))
        await world.miner.restart()
        earlier = world.folder / terms.KEPT / terms.HOME / f"{terms.INTERRUPTED}1"
        await world.until(lambda: late and earlier.exists())
    assert not any(one.is_deleted for one in (await world.script("files")).files)
    supervisor.Driver.attach(*late[-1])
    await world.printed("ready", 2)
    assert (await world.script("read", "table")).data == b"head\nx\n"


async def test_the_files_of_an_interrupted_start_give_way_to_the_next(world):
    world.storage_bytes = 64 << 20
    await world.miner.restart()
    await world.order(f"head -c 20M /dev/zero > large; {UNTIL_GO}")
    await world.printed("ready")
    await world.miner.restart()
    await world.printed("ready", 2)
    earlier = world.folder / terms.KEPT / terms.HOME / f"{terms.INTERRUPTED}1"
    await world.until(lambda: not earlier.exists())
    (world.folder / terms.KEPT / terms.PROJECT / "go").touch()
    ended = await world.ended()
    assert (ended.exit_code, ended.has_dropped_files) == (0, True)
    assert f"~/{earlier.name} is deleted" in await world.log()


async def test_the_kept_files_of_its_calls_do_not_end_a_script(world):
    world.storage_bytes = 64 << 20
    await world.miner.restart()
    kept = f"~/{terms.UNPLACED}"
    fill = f"mkdir {kept}; head -c 20M /dev/zero > {kept}/a; head -c 20M /dev/zero > large"
    await world.order(f"{fill}; while [ -e {kept} ]; do sleep 0.1; done; sleep 1")
    ended = await world.ended()
    assert (ended.exit_code, ended.has_dropped_files) == (0, True)
    assert f"{kept} is deleted" in await world.log()


async def test_a_script_outlives_a_lost_branch_and_a_killed_jail(world, monkeypatch):
    jails = []
    monkeypatch.setattr(machine, "Watch", lambda jail, *rest: jails.append(jail) or Watch(jail, *rest))
    monkeypatch.setattr(settlement, "GROUP_RUN_SECONDS", 0)
    monkeypatch.setattr(supervisor, "RESTART_SECONDS", 0)
    await world.order(FOR_EVER)
    await world.printed("ready")
    world.miner.chain.revert(1)
    world.miner.chain.state.jobs.clear()
    await world.until(lambda: not world.miner.service.status().running)
    os.kill(jails[0]._process.pid, signal.SIGKILL)
    await world.printed("ready", 2)
    monkeypatch.setattr(supervisor, "ORDER_SECONDS", 0)
    await world.miner.restart()
    await world.printed("ready", 3)
    await world.miner.ask(EndJob(OWNERS, 1, ""), "owner")
    assert "owner has ended its job" in (await world.ended()).reason


async def test_a_script_outlives_a_lost_admission_and_ends_with_its_renumbered_job(world):
    await world.order(FOR_EVER)
    await world.printed("ready")
    chain = world.miner.chain
    world.members, members = set(), world.members
    chain.mine()
    await world.until(lambda: not world.miner.service.status().running)
    for _ in range(3):
        assert (await world.state()).reason == ""
    world.members = members
    chain.state.jobs.clear()
    chain.open(2, program=PROGRAM, session_key=SESSION.address)
    assert (await world.state()).reason == ""
    chain.close(2)
    assert (await world.ended()).reason == "the job is over"


async def test_the_node_enforces_the_time_limit_if_the_script_stops_its_wrapper(world, monkeypatch):
    monkeypatch.setattr(supervisor, "KILL_SECONDS", 0.2)
    monkeypatch.setattr(hosting, "MARK_SECONDS", 0)
    await world.order(f"kill -STOP $PPID; {FOR_EVER}")
    await world.printed("ready")
    world.ahead_seconds = 3600 - terms.INTERRUPT_SECONDS
    state = await world.ended()
    assert (state.reason, state.exit_code) == ("it reached its time limit", None)
    assert world.folder.exists()
    world.ahead_seconds += terms.KEPT_SECONDS + 1
    await world.until(lambda: not world.folder.exists())


@pytest.mark.parametrize("cause", ["closed", "expelled", "withdrawn"])
async def test_a_script_does_not_start_again_after_its_right_has_ended(world, cause, monkeypatch):
    monkeypatch.setattr(hosting, "REPLAY_SECONDS", 0.1)
    await world.order(FOR_EVER)
    await world.eventually(world.state, lambda state: state.phase == "running")
    await world.miner.stop()
    if cause == "closed":
        world.miner.chain.close()
    world.members = set() if cause == "expelled" else world.members
    world.places = 0 if cause == "withdrawn" else 1
    await world.miner.start()
    assert (await world.ended()).starts == 1


async def test_a_script_that_exceeds_its_storage_keeps_its_files_and_ends_no_other(world, monkeypatch):
    world.storage_bytes, world.places = 16 << 20, 2
    await world.miner.restart()
    await world.order(FOR_EVER, job=2, session=OTHER_SESSION)
    await world.order(f"{UNTIL_GO}; head -c 9000000 /dev/zero > large; {FOR_EVER}")
    await world.printed("ready")

    monkeypatch.setattr(supervisor.DriverFolder, "save", lack_room)
    (world.folder / terms.KEPT / terms.PROJECT / "go").touch()
    assert "wrote more than the 4 MiB" in (await world.ended()).reason
    assert (await world.script("files")).files[-1].size > 4 << 20
    assert world.machine.storage.room() < 12 << 20
    assert "no storage left" in (await world.order("true", job=3, session=STRANGER))[1]
    other = await world.script("state", name=terms.driver_name(OTHER_SESSION.address))
    assert other.state.phase != "ended"


async def test_a_script_waits_while_the_disk_is_full_and_may_keep_its_files(world, monkeypatch):
    monkeypatch.setattr(supervisor, "RESTART_SECONDS", 0)
    await world.order(f"echo x >> count; {FOR_EVER}", keeps_files=True)
    await world.printed("ready")
    with monkeypatch.context() as patch:
        patch.setattr(world.machine.storage, "free_bytes", lambda: -1)
        await world.eventually(world.state, lambda state: "until the machine's disk has room" in state.reason)
    await world.printed("ready", 2)
    assert (await world.script("read", "count")).data == b"x\nx\n"


async def test_a_script_that_fails_on_a_full_disk_starts_again(world, monkeypatch):
    monkeypatch.setattr(supervisor, "RESTART_SECONDS", 0)
    await world.order(f"{UNTIL_GO}; rm go; exit 1")
    await world.printed("ready")
    with monkeypatch.context() as patch:
        patch.setattr(Watch, "check", lambda *_: None)
        patch.setattr(world.machine.storage, "free_bytes", lambda: -1)
        (world.folder / terms.KEPT / terms.PROJECT / "go").touch()
        state = await world.eventually(world.state, lambda state: state.phase != "running")
        assert state.phase == "stored"
    await world.printed("ready", 2)


async def test_an_end_that_a_full_disk_has_refused_is_stored_later(world, monkeypatch):
    monkeypatch.setattr(hosting, "MARK_SECONDS", 0)
    await world.order(UNTIL_GO)
    await world.printed("ready")
    with monkeypatch.context() as patch:
        patch.setattr(supervisor.DriverFolder, "save", lack_room)
        (world.folder / terms.KEPT / terms.PROJECT / "go").touch()
        await world.ended()
    await world.until(lambda: json.loads((world.folder / terms.STATE_FILE).read_text())["ended_at"])
    await world.miner.restart()
    assert (await world.ended()).starts == 1


async def test_calls_that_use_up_the_storage_do_not_end_a_script(world, monkeypatch):
    monkeypatch.setattr(world.machine.storage, "room", lambda **_: -1)
    await world.order("sleep 1")
    state = await world.ended()
    assert (state.exit_code, state.starts) == (0, 1)


@pytest.mark.parametrize("folder", [PLACE, "/tmp/study/project"])
async def test_a_write_beside_the_project_fails_and_one_at_home_returns(world, folder):
    await world.order("echo kept > ~/result; echo lost > ../result", folder=folder)
    assert (await world.ended()).exit_code
    assert "Read-only file system" in await world.log()
    [listed] = (await world.script("files")).files
    assert (await world.script("read", listed.path)).data == b"kept\n"


async def test_orders_beyond_the_consent_are_refused(world):
    def grant(owner=BOSS, host=MINER, seconds=3600):
        return make_grant(owner, ROOT, host.address, SESSION.address, 0, int(world.clock()) + seconds)

    cases = [
        ({"cores": 2}, "one core"),
        ({"memory_bytes": 2 * GIB}, "lower --memory"),
        ({"driver": "0" * 16}, "another job or host"),
        ({"grant": grant(owner=STRANGER)}, "another job or host"),
        ({"grant": grant(host=STRANGER)}, "another job or host"),
        ({"grant": grant(seconds=15 * 86_400)}, "14 days"),
        ({"env": ()}, "needs a grant"),
        ({"folder": "/usr/lib/project"}, "move the project"),
        ({"command": ("sleep", "1000")}, "noria job submit"),
        ({"connect": ("example.org:443",)}, "--native-connect"),
    ]
    for job, (changes, words) in enumerate(cases, start=1):
        assert words in (await world.order("true", job=job, **changes))[1]
    assert (await world.scripts()).scripts.free == 1
    world.places = 0
    await world.miner.restart()
    assert (await world.scripts()).scripts is None
    assert "--native-scripts" in (await world.order("true", job=99))[1]
    assert not world.folder.parent.exists()
