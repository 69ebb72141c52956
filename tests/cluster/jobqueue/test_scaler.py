"""When jobs are submitted and cancelled, with a simulated queue, fleet and clock."""

import json
from contextlib import suppress

import pytest

from noria.cluster.jobqueue.commands import BatchFailure, BatchSystemSilent
from noria.cluster.jobqueue.profiles import InvalidProfile
from noria.cluster.miner.work import ResourceNeed
from noria.cluster.origins import ResultProvenance
from tests.cluster.jobqueue.scaler_world import UNIT
from tests.cluster.jobqueue.scaler_world import world as world
from tests.cluster.jobqueue.tables import GPUS, profile

GPU_CALL = ResourceNeed(kind="native", gpus=1)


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
    ("need", "count", "jobs"), [(UNIT, 4, 1), (UNIT, 5, 2), (ResourceNeed(memory_bytes=5 << 30), 2, 2)]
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
        world.run(25)
        world.join(job, units=0)
        world.cancel("slurm", [job])
    assert "job 6: waiting" in world.run(25)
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
        world.until(lambda job=job: not world.tickets.get(world.folders[job].name), 130)
    status = world.run(1)
    assert "paused for" in status
    assert status.endswith("early | ?module: not found")
    world.run(25)
    assert not world.queue
    assert "job 4: waiting" in world.run(5)
    world.queue["4"] = "ended"
    (world.folders["4"] / "log").touch()
    world.until(lambda: "4 jobs in a row" in str(world.scaler.status), 61)
    world.run(55)
    assert ("5" in world.queue, world.refused) == (False, set())


def test_a_refused_submission_is_repeated_with_one_ticket_while_the_work_waits(world):
    world.broken["submit"] = BatchFailure("invalid partition")
    assert "will be repeated: invalid partition" in world.run(300)
    assert 10 < len(world.submitted) < 17
    assert (len(world.tickets.all()), world.refused) == (1, set())
    world.waiting = {}
    assert world.run(61) == "slurm: 0 of at most 1 jobs"
    assert world.tickets.all() == []


@pytest.mark.parametrize("failure", [BatchFailure("timed out"), BatchSystemSilent("silence"), SystemExit()])
def test_a_job_is_found_by_its_name_after_a_failed_submission_or_a_crash(world, failure):
    world.accepts = True
    world.broken["submit"] = failure
    with suppress(SystemExit):
        world.run(11)
    if isinstance(failure, SystemExit):
        world.start(profile(jobs_max=1))
    world.reason = "PartitionTimeLimit"
    status = world.run(100)
    assert "job 1: waiting (PartitionTimeLimit)" in status
    assert ("failed" in status, len(world.submitted)) == (False, 1)


@pytest.mark.parametrize(("state", "kept"), [("waiting", "2"), ("running", "1")])
def test_of_a_late_job_and_its_repetition_only_one_stays(world, state, kept):
    world.broken["submit"] = BatchFailure("timed out")
    world.run(11)
    world.broken.clear()
    world.until(lambda: world.queue, 20)
    world.queue["1"] = state
    assert "1 of at most 1" in world.run(70)
    assert list(world.queue) == [kept]
    assert world.folders["1"] == world.folders["2"]


def test_a_job_that_appears_after_its_work_and_its_miner_have_gone_is_cancelled(world):
    world.broken["submit"] = BatchFailure("timed out")
    world.run(11)
    world.waiting = {}
    world.run(100)
    world.start(profile(name="other"))
    world.run(100)
    world.queue["1"] = "held"
    world.until(lambda: not world.queue, 61)


@pytest.mark.parametrize("failure", [BatchFailure("down"), BatchSystemSilent("silence")])
@pytest.mark.parametrize("has_job", [False, True])
@pytest.mark.parametrize("seconds", [31, 207, 219])
def test_work_resumes_within_a_minute_of_an_outage(world, failure, has_job, seconds):
    if has_job:
        world.run(11)
        world.join("1")
        world.cancel("slurm", ["1"])
    world.failure = failure
    end = world.now + seconds
    assert str(failure) in world.until(lambda: world.now >= end, seconds)
    world.failure = None
    world.until(lambda: world.queue, 60)
    assert world.now - end <= 45
    assert not world.refused


@pytest.mark.parametrize("removes_profile", [False, True])
def test_a_job_that_cannot_be_cancelled_counts_until_it_is_gone(world, removes_profile):
    world.run(11)
    world.broken["cancel"] = BatchFailure("scancel is broken")
    world.waiting = {}
    world.run(70)
    world.waiting = {} if removes_profile else {UNIT: 1}
    world.start(profile(jobs_max=1, name="other" if removes_profile else "slurm"))
    status = world.run(100)
    assert "job 1: not needed" in status
    assert "scancel is broken" in status
    assert list(world.queue) == ["1"]
    world.broken.clear()
    world.run(30)
    assert list(world.queue) == ([] if removes_profile else ["2"])


def test_listings_that_always_lag_only_delay_the_work(world):
    for job in "12":
        world.until(lambda job=job: job in world.queue, 70)
        world.hidden = {job}
        world.run(110)
        world.hidden = set()
    world.run(70)
    assert list(world.queue) == ["2"]


@pytest.mark.parametrize("reason", ["", "NODE_FAIL"])
def test_jobs_that_never_ran_or_were_stopped_bring_no_long_pause(world, reason):
    world.reason = reason
    for job in "1234567":
        world.until(lambda job=job: job in world.queue, 31)
        world.queue[job] = "ended"
        if reason:
            (world.folders[job] / "log").touch()
        world.until(lambda job=job: not world.tickets.get(world.folders[job].name), 70)
    assert "7 jobs in a row" in world.run(1)


def test_a_site_that_holds_every_job_for_a_while_gets_to_run_one(world):
    for job in "12":
        world.until(lambda job=job: job in world.queue, 70)
        world.queue[job] = "held"
        world.run(150)
    assert "2" in world.queue


def test_a_job_is_forgotten_a_week_after_its_end_if_its_batch_system_has_gone(world):
    world.run(11)
    world.failure = BatchFailure("squeue: not found")
    world.start(profile(name="other"))
    world.waiting = {}
    assert "job 1: not needed" in world.run(1)
    world.now += 7 * 24 * 3600
    assert world.run(1) == f"other: 0 of at most {profile().jobs_max} jobs"


def test_a_suspended_job_stays_and_a_requeued_one_is_replaced(world):
    world.run(11)
    world.join("1")
    world.agents.clear()
    world.queue["1"] = "suspended"
    assert "job 1: suspended" in world.run(300)
    world.join("1")
    world.agents.clear()
    world.queue["1"] = "waiting"
    assert "job 1: requeued" in world.run(7)
    world.run(20)
    assert list(world.queue) == ["2"]


def test_another_job_with_a_reused_id_is_never_cancelled(world):
    world.run(70)
    world.names["1"] = "thesis"
    world.run(200)
    assert list(world.queue) == ["1", "2"]


def test_a_job_of_release_0_4_0_is_followed_by_its_id(world):
    world.run(11)
    record = world.folder / "batch/slurm.slurm.json"
    [job] = json.loads(record.read_text())
    later = ("clusters", "listed_as", "reason", "surplus")
    record.write_text(json.dumps([{name: value for name, value in job.items() if name not in later}]))
    world.names["1"] = "noria.1700000000.5"
    world.start(profile(jobs_max=1))
    assert "job 1: waiting" in world.run(200)
    world.waiting = {}
    world.run(61)
    assert not world.queue


def test_a_job_is_followed_to_its_cluster_after_the_variable_has_changed(world, monkeypatch):
    monkeypatch.setenv("SLURM_CLUSTERS", "far")
    world.run(11)
    monkeypatch.delenv("SLURM_CLUSTERS")
    world.start(profile(jobs_max=1))
    world.run(1)
    assert world.clusters == {"far"}


def test_an_outage_uses_none_of_the_daily_hours(world):
    world.start(profile(hours_per_day=4))
    world.run(11)
    world.now += 3600
    world.queue.clear()
    world.run(60)
    assert (list(world.queue), world.refused) == (["2"], set())


def test_work_waits_if_only_an_end_during_an_outage_has_used_the_daily_hours(world):
    world.start(profile(jobs_max=1, hours_per_day=5))
    world.run(11)
    world.join("1")
    world.cancel("slurm", ["1"])
    world.failure = BatchFailure("down")
    world.run(10)
    world.now += 2 * 3600
    world.failure = None
    assert "could exceed hours_per_day" in world.run(60)
    assert (len(world.submitted), world.refused) == (1, set())


def test_an_id_that_is_reused_just_before_the_work_ends_is_not_cancelled(world):
    world.run(70)
    world.waiting = {}
    world.names["1"] = "thesis"
    world.run(120)
    assert (list(world.queue), world.tickets.all()) == (["1"], [])


def test_listings_that_stay_empty_bring_ever_fewer_jobs(world):
    world.hidden = set(map(str, range(100)))
    world.run(1800)
    assert len(world.submitted) <= 8
    world.join(str(len(world.submitted)))
    assert "running" in world.run(1)


def test_work_goes_to_the_next_profile_while_one_cannot_submit(world):
    world.waiting = {UNIT: 1}
    world.start(profile(name="a"), profile(name="b"))
    world.broken["submit"] = BatchFailure("down")
    world.run(25)
    assert set(world.submitted) == {"a", "b"}


def test_a_restarted_miner_keeps_its_jobs_and_cancels_those_of_removed_profiles(world):
    world.run(10)
    world.start(profile(jobs_max=1))
    world.run(100)
    assert list(world.queue) == ["1"]
    world.start(profile(name="other"))
    world.run(1)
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
    world.hidden = {"1"}
    assert "job 1: unknown" in world.run(25)
    world.hidden = set()
    world.queue["1"] = "running"
    status = world.run(60)
    assert "job 1: starting" in status
    assert "down" not in status


@pytest.mark.parametrize(
    ("state", "seconds"), [("running", 1040), ("broken", 80), ("held", 150), ("ending", 110)]
)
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
    world.start(profile(**GPUS | {"jobs_max": 9}))
    world.waiting = {GPU_CALL: 1}
    for job in "123":
        world.run(20)
        assert not world.refused
        world.join(job)
    world.run(100)
    assert (len(world.submitted), world.refused) == (3, {GPU_CALL})


def test_work_for_which_a_slow_setup_leaves_no_time_is_refused_and_brings_no_more_jobs(world):
    need = ResourceNeed(seconds=profile().work_seconds)
    world.start(profile())
    world.waiting = {need: 1}
    world.run(20)
    world.join("1", seconds_left=need.seconds - 200)
    world.run(30)
    assert (len(world.submitted), world.refused) == (1, {need})


def test_work_that_only_an_aged_agent_cannot_finish_brings_a_job_also_after_a_restart(world):
    need = ResourceNeed(seconds=profile().work_seconds)
    world.run(10)
    world.join("1", seconds_left=need.seconds + 60)
    world.now += 3600
    world.agents["1"].seconds_left -= 3600
    world.waiting = {need: 1}
    world.start(profile())
    world.run(20)
    assert (len(world.submitted), world.refused) == (2, set())


def test_a_job_past_its_time_loses_its_ticket_but_counts_while_polls_fail(world):
    world.run(10)
    world.join("1")
    world.agents.clear()
    world.failure = BatchFailure("controller is down")
    world.now += profile().seconds
    assert "1 of at most 1" in world.run(100)
    world.now += 900
    assert "job 1: not needed" in world.run(100)
    assert (world.tickets.all(), world.refused) == ([], set())


def test_a_revoked_ticket_stays_distrusted_after_its_job(world):
    world.run(10)
    ticket = world.join("1")
    world.tickets.revoke(ticket)
    world.cancel("slurm", ["1"])
    assert "job 1:" not in world.run(100)
    assert ResultProvenance(world.tickets).is_distrusted(ticket)


def test_a_wrong_result_that_is_found_after_its_job_s_end_still_voids_the_ticket(world):
    world.run(10)
    ticket = world.join("1")
    world.cancel("slurm", ["1"])
    assert "job 1:" not in world.run(100)
    assert not ResultProvenance(world.tickets).is_distrusted(ticket)
    world.tickets.suspend(ticket, "a wrong result")
    assert ResultProvenance(world.tickets).is_distrusted(ticket)
    assert [world.scaler.profile_of(each) for each in (ticket, "other")] == ["slurm", None]
