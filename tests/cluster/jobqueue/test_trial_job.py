"""The job of ``noria miner test-batch`` under a scheduler that refuses, lags and loses answers."""

import time
from types import SimpleNamespace

import pytest

from noria.cluster.jobqueue.commands import BatchFailure, BatchSystemSilent, ScriptNotWritten
from noria.cluster.jobqueue.dialects import QueueEntry
from noria.cluster.jobqueue.jobs import BatchJobTracker
from noria.cluster.miner.snapshot import FleetStatus
from noria.cluster.tickets import TicketStore
from noria.operate.miner.jobqueue import batch_trial
from tests.cluster.jobqueue.tables import profile
from tests.cluster.jobqueue.trial_peer import PEER


class Scheduler:
    """A queue with its own clock. Each of `attempts` gives a submission's error, and its job's delay."""

    def __init__(self, *attempts, reason=""):
        self.now = time.time()
        self.attempts = list(attempts)
        self.reason = reason
        self.jobs = {}
        self.state = "waiting"
        self.is_down = False

    async def sleep(self, seconds):
        self.now += 1

    def submit(self, profile, folder, commands, name):
        error, delay = self.attempts.pop(0)
        job = str(len(self.attempts))
        if delay is not None:
            self.jobs[job] = name, self.now + delay
        if error:
            raise {"no answer": BatchSystemSilent, "no space": ScriptNotWritten}.get(error, BatchFailure)(
                error
            )
        return job

    def listing(self, system, clusters=""):
        self.check()
        shown = [(job, name) for job, (name, since) in self.jobs.items() if since <= self.now]
        return [QueueEntry(job, name, self.state, self.reason) for job, name in shown]

    def cancel(self, system, jobs):
        self.check()
        for job in jobs:
            self.jobs.pop(job, None)

    def check(self):
        if self.is_down:
            raise BatchFailure("the controller is down")

    def close(self):
        pass


@pytest.fixture
def trial_on(tmp_path, monkeypatch):
    def make(queue):
        monkeypatch.setattr(batch_trial, "time", SimpleNamespace(monotonic=lambda: queue.now))
        monkeypatch.setattr(batch_trial, "asyncio", queue)
        tickets = TicketStore(tmp_path)
        tickets.publish([f"/ip4/127.0.0.1/tcp/1/p2p/{PEER}"])
        jobs = BatchJobTracker(profile(poll="5s"), tmp_path, tickets, queue, (), lambda: queue.now)
        fleet = SimpleNamespace(snapshot=lambda: FleetStatus((), None, (), ()))
        return batch_trial.TrialJob(jobs, queue, fleet, 900, lambda text: None)

    return make


@pytest.mark.parametrize("delay", [None, 0, 8, 25])
async def test_a_lost_answer_leaves_no_job_behind(trial_on, delay):
    queue = Scheduler(("timed out", delay), ("", 0))
    trial = trial_on(queue)
    assert (await trial.submit()).id in queue.jobs
    await trial.cancel()
    assert (queue.jobs, trial.job) == ({}, None)


async def test_the_same_error_twice_is_a_refusal_and_a_late_job_is_still_cancelled(trial_on):
    queue = Scheduler(("invalid partition", 25), ("invalid partition", None))
    trial = trial_on(queue)
    with pytest.raises(BatchFailure, match="invalid partition"):
        await trial.submit()
    await trial.cancel()
    assert queue.jobs == {}


async def test_a_refusal_may_name_the_time(trial_on):
    queue = Scheduler(("9:59:58 invalid account", None), ("10:00:09 invalid account", None))
    with pytest.raises(BatchFailure, match="10:00:09 invalid account"):
        await trial_on(queue).submit()


async def test_a_script_that_cannot_be_written_fails_at_once(trial_on):
    queue = Scheduler(("no space", None))
    trial = trial_on(queue)
    start = queue.now
    with pytest.raises(BatchFailure, match="no space"):
        await trial.submit()
    await trial.cancel()
    assert (queue.now, trial.job) == (start, None)


@pytest.mark.parametrize(
    ("state", "words"), [("ended", "has ended"), ("held", "was given up while it was held")]
)
async def test_a_job_that_was_given_up_is_not_said_to_have_ended(trial_on, state, words):
    queue = Scheduler(("", 0), reason="why")
    queue.state = state
    trial = trial_on(queue)
    await trial.submit()
    with pytest.raises(BatchFailure, match=rf"^job 0 {words} \(why\)$"):
        await trial.wait(lambda: False)


async def test_silence_is_never_a_refusal(trial_on):
    queue = Scheduler(*[("no answer", None)] * 3, ("", 0))
    assert (await trial_on(queue).submit()).id in queue.jobs


@pytest.mark.parametrize(
    ("reason", "is_hopeless"),
    [("QOSMaxWallDurationPerJobLimit", True), ("QOSMaxJobsPerUserLimit", False), ("Priority", False)],
)
async def test_only_a_job_that_can_start_gets_the_whole_wait(trial_on, reason, is_hopeless):
    queue = Scheduler(("", 0), reason=reason)
    trial = trial_on(queue)
    start = queue.now
    await trial.submit()
    with pytest.raises(BatchFailure, match=reason) as raised:
        await trial.wait(lambda: False)
    assert (queue.now - start < 10) == is_hopeless
    assert ("--timeout" in str(raised.value)) != is_hopeless


async def test_a_job_that_cannot_be_cancelled_stays_known_and_loses_its_ticket(trial_on):
    queue = Scheduler(("", 0))
    trial = trial_on(queue)
    job = await trial.submit()
    queue.is_down = True
    with pytest.raises(BatchFailure, match="controller is down"):
        await trial.cancel()
    assert trial.job is job
    assert not (job.folder / "ticket").exists()


async def test_a_scheduler_that_lists_nothing_gets_no_job(trial_on):
    queue = Scheduler(("", 0))
    queue.is_down = True
    with pytest.raises(BatchFailure, match="controller is down"):
        await trial_on(queue).submit()
    assert queue.jobs == {}
