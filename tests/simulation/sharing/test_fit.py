"""Each call goes to any machine that fits it, and waits if only a sleeping one does."""

import asyncio
import time

import pytest

from noria.market.requester import machine_names
from noria.market.requester.errors import JobClosed, NoMachine
from noria.market.requester.machine_wish import MachineWish
from noria.native.job import recruiting
from noria.native.matchmaking import opening_wait, sleepers, software
from noria.native.matchmaking.search import NativeSearch
from tests.native.fake_miners import now
from tests.native.virtual_jobs import virtual
from tests.simulation.sharing.lab import BRISK, DAY, HOUR, QUICK, shared_lab
from tests.simulation.sharing.machines import key_of

BEFORE_AND_AFTER = pytest.mark.parametrize("is_open", [False, True], ids=["before opening", "in a job"])


@pytest.fixture(autouse=True)
def _names(monkeypatch):
    monkeypatch.setattr(machine_names, "_shown", {key_of(f"ws{n}").address: f"ws{n}" for n in range(1, 5)})


@pytest.fixture
def rare_rounds(monkeypatch):
    """Make a wait of days cheap."""
    for module in (opening_wait, recruiting):
        monkeypatch.setattr(module, "ROUND_SECONDS", HOUR / 2)
    monkeypatch.setattr(software, "FRESH_SECONDS", DAY)


async def job_of(lab, is_open, **options):
    job = lab.job("ada", **options)
    if is_open:
        await job.submit(1).ended.wait()
    return job


async def run_alone(lab, **options):
    """Run one call in a job of its own, so that its user has heard of the machines."""
    job = lab.job("ada")
    call = job.submit(1, **options)
    await job.finish()
    return call


def cap_of(lab, machine):
    return sum(
        row.cap for rows in lab.ledger.rows.values() for row in rows if row.miner == machine.key.address
    )


# ------------------------------------------------------------ unequal software


@virtual
async def test_the_first_command_does_not_decide_the_machines():
    async with shared_lab(BRISK, 600) as lab:
        small, large = await lab.machine(1, commands={"solver"}), await lab.machine(2, commands={"blender"})
        job = lab.job("ada")
        await (solver := job.submit(1, command="solver")).ended.wait()
        await (blender := job.submit(1, command="blender")).ended.wait()
        await (typo := job.submit(1, command="slover")).ended.wait()
        job.sweep(6, 600)
        await asyncio.sleep(15)

        assert (solver.miner, blender.miner) == (small.key.address, large.key.address)
        assert (small.free_cores, large.free_cores) == (0, 0)
        assert all(f"{name} lacks the command 'slover'" in str(typo.error) for name in ("ws1", "ws2"))


@virtual
async def test_an_idle_job_learns_that_a_machine_has_lost_a_label():
    async with shared_lab(BRISK, 600) as lab:
        machine = await lab.machine(1, labels=("data",))
        job = lab.job("ada")

        def add(unit, *_, **__) -> None:
            unit.wish = MachineWish(labels=frozenset(["data"]))
            job._add(unit)

        job._thread.add = add
        await (before := job.submit(1)).ended.wait()
        await machine.stop()
        machine._options["labels"] = ()
        await machine.start()
        await asyncio.sleep(60)
        await (after := job.submit(1)).ended.wait()

        assert before.error is None
        assert "ws1 lacks the label data" in str(after.error)


@pytest.mark.parametrize("seconds", [0.5, 40], ids=["while the job opens", "while calls run"])
@virtual
async def test_no_call_begins_on_a_machine_that_has_lost_its_label(seconds):
    async with shared_lab(BRISK, 3_600) as lab:
        changed = await lab.machine(1, labels=("data",))
        await lab.machine(2, labels=("data",))
        job = lab.job("ada")

        def add(unit, *_, **__) -> None:
            unit.wish = MachineWish(labels=frozenset(["data"]))
            job._add(unit)

        job._thread.add = add
        calls = [job.submit(100) for _ in range(12)]
        await asyncio.sleep(seconds)
        await changed.stop()
        changed._options["labels"] = ()
        await changed.start()
        for call in calls:
            await call.ended.wait()

        assert [call.error for call in calls] == [None] * 12
        assert {call.miner for call in calls} == {key_of("ws2").address}


@virtual
async def test_a_machine_without_a_command_gets_no_money_for_it_and_runs_the_calls_behind():
    async with shared_lab(BRISK, 600) as lab:
        await lab.machine(1, commands={"solver", "mesher"})
        idle = await lab.machine(4)
        job = lab.job("ada")
        await job.submit(1, command="solver").ended.wait()
        job.sweep(100, 600, command="mesher")
        await asyncio.sleep(15)
        assert cap_of(lab, idle) == 0
        job.sweep(4, 600)
        await asyncio.sleep(15)

        assert idle.free_cores == 0


@virtual
async def test_a_late_machine_is_drawn_only_once_a_call_can_use_it():
    async with shared_lab(BRISK, 600) as lab:
        await lab.machine(1, commands={"solver"})
        job = lab.job("ada")
        job.sweep(3, 600, command="solver")
        await asyncio.sleep(5)
        late = await lab.machine(1)
        await asyncio.sleep(30)
        assert len(lab.ledger.rows[1]) == 1
        await (call := job.submit(1)).ended.wait()

        assert call.miner == late.key.address
        assert now() < 70


@virtual
async def test_a_command_that_an_owner_installs_is_found_by_the_same_job():
    async with shared_lab(BRISK, 600) as lab:
        machine = await lab.machine(1)
        job = await job_of(lab, is_open=True)
        await (early := job.submit(1, command="solver")).ended.wait()
        machine.commands.add("solver")
        await asyncio.sleep(software.FRESH_SECONDS)
        await (late := job.submit(1, command="solver")).ended.wait()

        assert isinstance(early.error, NoMachine)
        assert late.error is None


@virtual
async def test_a_miner_that_never_answers_a_question_delays_a_call_only_briefly(monkeypatch):
    async with shared_lab(BRISK, 600) as lab:
        await lab.machine(1, commands={"solver"})
        mute = await lab.machine(1)
        job = await job_of(lab, is_open=True)

        async def offer_of(search, miner, command, original=NativeSearch.offer_of):
            await asyncio.sleep(DAY if miner == mute.key.address else 0)
            return await original(search, miner, command)

        monkeypatch.setattr(NativeSearch, "offer_of", offer_of)
        call = job.submit(1, command="solver")
        await call.ended.wait()

        assert call.error is None
        assert call.runs[0].started_at - call.submitted_at < software.HOLD_SECONDS + 5


@virtual
async def test_a_miner_is_asked_about_a_limited_number_of_commands(monkeypatch):
    monkeypatch.setattr(software, "NEEDS_MAX", 4)
    async with shared_lab(BRISK, 600) as lab:
        names = [f"tool{number}" for number in range(8)]
        machine = await lab.machine(1, commands=names)
        job = lab.job("ada")
        calls = [job.submit(1, command=name) for name in names]
        await job.finish()

        assert [call.error for call in calls] == [None] * 8
        assert len(job._thread._software.of(machine.key.address)) == 4


# ------------------------------------------------------------ sleeping machines


@BEFORE_AND_AFTER
@pytest.mark.parametrize("needs", [{"command": "solver"}, {"cores": 2}])
@virtual
async def test_a_call_waits_for_its_sleeping_machine_says_so_once_and_locks_nothing(is_open, needs):
    async with shared_lab(BRISK, 600) as lab:
        await lab.machine(1)
        sleeper = await lab.machine(2, commands={"solver"})
        await run_alone(lab, **needs)
        await sleeper.suspend()
        job = await job_of(lab, is_open, patience=HOUR)
        jobs = dict(lab.ledger.jobs)
        calls = job.sweep(2, 1, **needs)
        await asyncio.sleep(400)
        assert lab.ledger.jobs == jobs
        await sleeper.resume()
        await job.finish()

        assert [call.miner for call in calls] == [sleeper.key.address] * 2
        (warning,) = job.warnings
        assert "waits up to 1 h for ws2, which is asleep" in warning
        assert "may not fit" not in warning


@BEFORE_AND_AFTER
@virtual
async def test_calls_that_wait_for_a_sleeper_hold_back_no_other_call_or_error(is_open):
    async with shared_lab(BRISK, 600) as lab:
        await lab.machine(1)
        sleeper = await lab.machine(2)
        await run_alone(lab)
        await sleeper.suspend()
        job = await job_of(lab, is_open)
        waiting = job.sweep(70, 1, cores=2)
        await asyncio.sleep(21)
        await (huge := job.submit(1, cores=3)).ended.wait()
        await (small := job.submit(1)).ended.wait()

        assert "ws2 is asleep or unreachable, and as last seen, it has 2 cores (needed: 3)" in str(huge.error)
        assert small.error is None
        assert now() - huge.submitted_at < 15
        assert not any(call.ended.is_set() for call in waiting)


@BEFORE_AND_AFTER
@virtual
async def test_a_mistyped_command_fails_when_the_sleeper_wakes_and_from_then_on_at_once(is_open):
    async with shared_lab(BRISK, 600) as lab:
        await lab.machine(1)
        await (sleeper := await lab.machine(1)).suspend()
        job = await job_of(lab, is_open)
        typo = job.submit(1, command="slover")
        await asyncio.sleep(60)
        await sleeper.resume()
        await typo.ended.wait()
        await sleeper.suspend()
        again = await run_alone(lab, command="slover")

        (warning,) = job.warnings
        assert "'slover' fits no machine that is awake, so it waits up to 1 d for ws2" in warning
        assert "may not fit" in warning
        assert "ws2 lacks the command" in str(typo.error)
        assert "as last seen, it lacks the command 'slover'" in str(again.error)


@BEFORE_AND_AFTER
@virtual
async def test_only_a_call_that_is_known_to_fit_waits_for_a_machine_that_is_long_gone(is_open, monkeypatch):
    async with shared_lab(BRISK, 600) as lab:
        await lab.machine(1)
        gone = await lab.machine(2)
        await run_alone(lab)
        await gone.suspend()
        lab.ledger.inactive.add(gone.key.address)
        job = await job_of(lab, is_open)
        typo, large = job.submit(1, command="slover"), job.submit(1, cores=2)
        await asyncio.sleep(30)
        assert "ws2 has been away for more than a day" in str(typo.error)
        assert not large.ended.is_set()

        later = time.time() + (sleepers.MEMORY_DAYS + 1) * DAY
        monkeypatch.setattr(sleepers, "_today", lambda: int(later) // DAY)
        assert isinstance((await run_alone(lab, cores=2)).error, NoMachine)


@BEFORE_AND_AFTER
@pytest.mark.usefixtures("rare_rounds")
@virtual
async def test_the_wait_ends_after_a_day_in_doubt_and_otherwise_after_patience(is_open):
    async with shared_lab(QUICK, 3 * DAY) as lab:
        await lab.machine(1)
        sleeper = await lab.machine(2)
        await run_alone(lab)
        await sleeper.suspend()
        job = await job_of(lab, is_open, patience=1.5 * DAY)
        typo, large = job.submit(1, command="slover"), job.submit(1, cores=2)
        await asyncio.sleep(DAY / 2)
        job.submit(1)  # The opening does not start the time anew.
        for call, seconds, words in ((typo, DAY, "1 d"), (large, 1.5 * DAY, "1 d 12 h")):
            await call.ended.wait()
            assert 0 <= now() - call.submitted_at - seconds < HOUR
            assert isinstance(call.error, NoMachine)
            assert str(call.error).endswith(f"has not answered within the limit of {words}")
        assert sorted("'slover'" in each for each in job.warnings) == [False, True]


@virtual
async def test_a_call_for_a_hired_machine_that_has_fallen_asleep_names_it_and_takes_no_top_up():
    async with shared_lab(BRISK, 600) as lab:
        await lab.machine(1)
        sleeper = await lab.machine(4)
        job = await job_of(lab, is_open=True)
        await sleeper.suspend()
        await asyncio.sleep(30)
        before = lab.ledger.jobs[1]
        call = job.submit(1, cores=4, limit=9 * DAY)
        await asyncio.sleep(400)
        assert lab.ledger.jobs[1] == before
        await sleeper.resume()
        await call.ended.wait()

        assert call.error is None
        assert ["waits up to 7 d for ws2" in each for each in job.warnings] == [True]


@virtual
async def test_nobody_waits_for_a_sleeper_that_the_job_has_no_seat_for():
    async with shared_lab(BRISK, 600) as lab:
        await lab.machine(1)
        await (await lab.machine(2)).suspend()
        job = await job_of(lab, is_open=True, miners=1)
        await (call := job.submit(1, cores=2)).ended.wait()

        assert isinstance(call.error, NoMachine)
        assert now() < 30


@pytest.mark.parametrize("is_named", [False, True])
@virtual
async def test_silence_of_all_machines_is_an_error_unless_the_user_has_named_them(is_named):
    async with shared_lab(BRISK, 600) as lab:
        await (machine := await lab.machine(1)).suspend()
        call = lab.job("ada", miners=[machine.key.address] if is_named else None).submit(1)
        await asyncio.sleep(30)
        await machine.resume()
        await call.ended.wait()

        assert call.error is None if is_named else "does not accept connections" in str(call.error)


@virtual
async def test_a_deadline_ends_the_wait_before_the_opening(monkeypatch):
    async with shared_lab(BRISK, 600) as lab:
        await lab.machine(1)
        await (await lab.machine(2)).suspend()
        job = lab.job("ada", deadline=HOUR)
        call = job.submit(1, cores=2)
        await asyncio.sleep(30)
        assert job._thread.view().problem == "the calls wait for ws2, which is asleep or unreachable"
        later = time.time() + 2 * HOUR
        monkeypatch.setattr(time, "time", lambda: later)
        await call.ended.wait()

        assert isinstance(call.error, JobClosed)
        assert not lab.ledger.jobs


@virtual
async def test_a_damaged_memory_only_makes_the_machines_unknown():
    async with shared_lab(BRISK, 600) as lab:
        await lab.machine(1)
        sleeper = await lab.machine(1)
        await run_alone(lab)
        (path,) = lab.folder.glob("offers-*.json")
        path.write_bytes(b'{"\xff": [')
        await sleeper.suspend()
        job = lab.job("ada")
        job.submit(1, cores=2)
        await asyncio.sleep(5)

        assert "may not fit" in job.warnings[0]
