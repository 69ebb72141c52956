"""When jobs are submitted and cancelled, with a simulated queue, fleet and clock."""

from contextlib import suppress
from types import SimpleNamespace

import pytest

from noria.fleet.batch.profiles import InvalidProfile
from noria.fleet.batch.queue import BatchFailure, NoAnswer
from noria.fleet.batch.scaler import Scaler
from noria.fleet.messages import Offer
from noria.fleet.miner.snapshot import Waiting
from noria.fleet.miner.work import Need
from noria.fleet.origins import Origins
from noria.fleet.tickets import Tickets, read_ticket
from tests.fleet.batch.tables import GPUS, profile

UNIT = Need()
GPU_CALL = Need(kind="native", gpus=1)


class World:
    def __init__(self, folder):
        self.folder = folder
        self.now = 1e9
        self.tickets = Tickets(folder, lambda: self.now)
        self.tickets.publish(["/ip4/127.0.0.1/tcp/1/p2p/a"])
        self.queue = {}
        self.folders = {}
        self.submitted = []
        self.agents = {}
        self.waiting = {}
        self.dropped = []
        self.refused = set()
        self.failure = None
        self.polls = 0

    def start(self, *profiles):
        self.scaler = Scaler(
            profiles,
            self,
            self.tickets,
            self.folder / "batch",
            queue=self,
            clock=lambda: self.now,
        )
        self.scaler.end_removed_profiles()

    def run(self, seconds):
        for _ in range(seconds):
            self.now += 1
            self.scaler.step()
        return "\n".join(self.scaler.status)

    def join(self, job, units=1, seconds_left=None):
        self.queue[job] = "running"
        ticket = read_ticket(self.folders[job] / "ticket").id
        offer = Offer(name="node", cores=4, memory_bytes=8 << 30)
        self.agents[job] = SimpleNamespace(
            ticket=ticket, units=units, busy=1, offer=offer, seconds_left=seconds_left
        )
        self.run(1)
        return ticket

    def snapshot(self):
        waiting = [Waiting(need, count, 0) for need, count in self.waiting.items()]
        return SimpleNamespace(agents=list(self.agents.values()), waiting=waiting, dropped=self.dropped)

    def refuse_waiting(self, reason, needs):
        self.refused |= needs

    def submit(self, profile, folder, commands):
        self.submitted.append(profile.name)
        job = str(len(self.submitted))
        self.folders[job] = folder
        self.answer()
        self.queue[job] = "waiting"
        return job

    def states(self, system, jobs):
        self.polls += 1
        self.answer()
        return [self.queue.get(job, "ended") for job in jobs]

    def cancel(self, system, jobs):
        self.answer()
        for job in jobs:
            self.queue.pop(job, None)
            self.agents.pop(job, None)

    def answer(self):
        if self.failure:
            raise self.failure


@pytest.fixture
def world(tmp_path):
    world = World(tmp_path)
    world.waiting = {UNIT: 100}
    world.start(profile(jobs_max=1))
    return world


def test_jobs_come_after_ten_seconds_two_at_a_time_and_up_to_the_limit(world):
    world.start(profile(jobs_max=3))
    world.run(9)
    assert not world.queue
    assert "job 2: waiting" in world.run(200)
    assert (len(world.queue), world.polls) == (2, 3)
    for job in "123":
        world.join(job)
    assert "3 of at most 3" in world.run(200)
    assert len(world.submitted) == 3
    assert {(each.single_use, each.cores, each.native) for each in world.tickets.all()} == {(True, 4, False)}
    assert world.folders["1"].stat().st_mode & 0o077 == 0


@pytest.mark.parametrize(
    ("need", "count", "jobs"), [(UNIT, 4, 1), (UNIT, 5, 2), (Need(memory_bytes=5 << 30), 2, 2)]
)
def test_only_the_needed_jobs_are_submitted_and_they_are_cancelled_without_work(world, need, count, jobs):
    world.start(profile())
    world.waiting = {need: count}
    world.run(100)
    assert len(world.queue) == jobs
    world.waiting = {}
    world.run(60)
    assert (world.queue, world.tickets.all()) == ({}, [])


def test_preempted_jobs_are_replaced_without_a_pause(world):
    for job in "12345":
        world.run(20)
        world.join(job, units=0)
        world.cancel("slurm", [job])
    assert "job 6: waiting" in world.run(20)
    assert not world.refused


@pytest.mark.long
@pytest.mark.parametrize("joins", [False, True])
def test_three_jobs_without_a_working_agent_pause_and_show_the_log(world, joins):
    world.run(10)
    for job in "123":
        assert not world.refused
        if joins:
            world.join(job, units=0)
            world.dropped.append(world.agents[job])
        (world.folders[job] / "log").write_text("early\n" * 9999 + "\x1bmodule: not found\n")
        world.cancel("slurm", [job])
        status = world.run(130)
    assert "paused for" in status
    assert status.endswith("early | ?module: not found")
    assert world.refused == {UNIT}
    world.run(700)
    assert not world.queue
    assert "job 4: waiting" in world.run(220)


def test_a_refused_submission_pauses_and_leaves_no_ticket(world):
    world.failure = BatchFailure("invalid partition")
    assert "submitting has failed: invalid partition" in world.run(800)
    assert (len(world.submitted), world.tickets.all(), world.refused) == (1, [], {UNIT})


@pytest.mark.long
@pytest.mark.parametrize("failure", [NoAnswer("silence"), SystemExit()])
@pytest.mark.parametrize("joins", [False, True])
def test_an_interrupted_submission_counts_as_long_as_its_ticket_is_valid(world, failure, joins):
    world.failure = failure
    with suppress(SystemExit):
        world.run(10)
    world.failure = None
    world.start(profile(jobs_max=1))
    assert "job without an id" in world.run(800)
    if joins:
        world.join("1")
    world.run(200)
    assert [each.id for each in world.tickets.all()] == [world.folders["1" if joins else "2"].name]


def test_a_restarted_miner_keeps_its_jobs_and_cancels_those_of_removed_profiles(world):
    world.run(10)
    world.start(profile(jobs_max=1))
    world.run(100)
    assert list(world.queue) == ["1"]
    world.start(profile(name="other"))
    assert (world.queue, world.tickets.all()) == ({}, [])


def test_a_changed_profile_replaces_its_jobs_unless_only_their_number_changes(world):
    world.waiting = {UNIT: 1}
    world.run(10)
    for changes, jobs in [({"jobs_max": 9}, ["1"]), ({"options": ["-p other"]}, ["2"])]:
        world.start(profile(**changes))
        world.run(20)
        assert list(world.queue) == jobs


def test_a_damaged_record_is_not_taken_for_an_empty_one(world):
    world.run(10)
    (world.folder / "batch/slurm.slurm.json").write_text("[{")
    with pytest.raises(InvalidProfile, match="cancel this miner's batch jobs"):
        world.start(profile())


def test_a_job_outlasts_failing_polls_and_one_answer_that_omits_it(world):
    world.run(10)
    world.failure = BatchFailure("controller is down")
    assert "controller is down" in world.run(1200)
    world.failure = None
    for state in ("ended", "running", "running"):
        world.queue["1"] = state
        status = world.run(60)
    assert "job 1: starting" in status
    assert "down" not in status


@pytest.mark.parametrize(("state", "seconds"), [("running", 1040), ("broken", 130)])
def test_a_hung_or_held_job_is_cancelled(world, state, seconds):
    world.run(10)
    world.queue["1"] = state
    world.run(seconds)
    assert list(world.queue) == ["2"]


def test_a_suspended_ticket_is_not_replaced_at_once(world):
    world.run(10)
    world.tickets.suspend(world.join("1"), "a wrong result")
    world.cancel("slurm", ["1"])
    assert "was suspended: a wrong result" in world.run(100)
    assert not world.queue


def test_the_daily_hours_hold_across_a_restart(world):
    capped = profile(hours_per_day=6)
    world.start(capped)
    world.run(20)
    world.join("1")
    world.now += 3 * 3600
    world.cancel("slurm", ["1"])
    world.run(1)
    world.start(capped)
    assert "hours_per_day = 6" in world.run(100)
    assert (len(world.submitted), world.refused) == (1, {UNIT})
    world.now += 24 * 3600
    world.run(20)
    assert list(world.queue) == ["2"]
    assert not world.folders["1"].exists()


def test_work_overflows_to_later_profiles_but_not_to_gpus(world):
    world.start(profile(name="gpu", **GPUS), profile(name="a", jobs_max=1), profile(name="b", jobs_max=1))
    for waiting, names in [({UNIT: 4}, "a"), ({UNIT: 99}, "a b"), ({GPU_CALL: 2}, "a b gpu")]:
        world.waiting = waiting
        world.run(20)
        assert world.submitted == names.split()


def test_work_that_real_agents_cannot_run_is_refused_and_brings_no_more_jobs(world):
    world.start(profile(**GPUS))
    world.waiting = {GPU_CALL: 1}
    world.run(20)
    world.join("1")
    world.run(100)
    assert (len(world.submitted), world.refused) == (1, {GPU_CALL})


def test_work_for_which_a_slow_setup_leaves_no_time_is_refused_and_brings_no_more_jobs(world):
    need = Need(seconds=profile().work_seconds)
    world.start(profile())
    world.waiting = {need: 1}
    world.run(20)
    world.join("1", seconds_left=need.seconds - 200)
    world.run(30)
    assert (len(world.submitted), world.refused) == (1, {need})


def test_work_that_only_an_aged_agent_cannot_finish_brings_a_job_also_after_a_restart(world):
    need = Need(seconds=profile().work_seconds)
    world.run(10)
    world.join("1", seconds_left=need.seconds + 60)
    world.now += 3600
    world.agents["1"].seconds_left -= 3600
    world.waiting = {need: 1}
    world.start(profile())
    world.run(20)
    assert (len(world.submitted), world.refused) == (2, set())


def test_a_job_past_its_time_keeps_no_work_waiting_while_polls_fail(world):
    world.run(10)
    world.join("1")
    world.agents.clear()
    world.failure = BatchFailure("controller is down")
    world.now += profile().seconds
    assert "1 of at most 1" in world.run(100)
    world.now += 900
    assert "0 of at most 1" in world.run(100)
    assert world.refused == {UNIT}


def test_a_revoked_ticket_stays_distrusted_after_its_job(world):
    world.run(10)
    ticket = world.join("1")
    world.tickets.revoke(ticket)
    world.cancel("slurm", ["1"])
    assert "job 1:" not in world.run(100)
    assert Origins(world.tickets).is_distrusted(ticket)


def test_a_wrong_result_that_is_found_after_its_job_s_end_still_voids_the_ticket(world):
    world.run(10)
    ticket = world.join("1")
    world.cancel("slurm", ["1"])
    assert "job 1:" not in world.run(100)
    assert not Origins(world.tickets).is_distrusted(ticket)
    world.tickets.suspend(ticket, "a wrong result")
    assert Origins(world.tickets).is_distrusted(ticket)
    assert [world.scaler.profile_of(each) for each in (ticket, "other")] == ["slurm", None]
