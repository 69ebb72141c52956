"""Which calls a miner with agents takes."""

import pytest

from noria.cluster.jobqueue.profiles import Profile
from noria.cluster.messages import SANDBOX
from noria.cluster.native.offers import need_of
from noria.cluster.native.roster import LEARNED_SECONDS, REMEMBER_SECONDS, MachineRoster
from noria.jail.miner.places import NO_MACHINE, ClusterTotals, largest_shapes, unfit_reason
from tests.cluster.harness import Clock
from tests.cluster.native.world import FEATURES, GIB, PYTHON, a_call, an_agent, places

WIDE = Profile(name="wide", system="slurm", cores=32, memory_bytes=GIB, seconds=3600, jobs_max=3, native=True)
LONG = Profile(name="long", system="slurm", cores=2, memory_bytes=GIB, seconds=14400, jobs_max=1, native=True)
JOBS = dict.fromkeys(("wide-n1", "wide-n2", "wide-n3"), "wide")


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"cores": 32, "seconds": 3420}, ""),
        ({"seconds": 14220}, ""),
        ({"seconds": 14221}, "allows a time limit of 14,220 s, not 14,221 s"),
        ({"seconds": 14220, "python": PYTHON, "packages": ("a==1",)}, "13,980 s, not 14,220 s"),
        ({"cores": 32, "seconds": 7200}, "3,420 s, not 7,200 s"),
        ({"cores": 33}, "has 32 cores (needed: 33)"),
        ({"gpus": 1}, "has 0 GPUs (needed: 1;"),
        ({"python": "3.39"}, "has no Python 3.39"),
        ({"command": ("blender",)}, "has no command 'blender'"),
    ],
)
def test_without_agents_one_profile_must_fit_everything(tmp_path, fields, words):
    found = unfit_reason(
        places(MachineRoster(tmp_path / "roster", {WIDE: FEATURES, LONG: FEATURES})), a_call(**fields)
    )
    assert words in found
    assert bool(found) == bool(words)


def test_totals_count_each_machine_once_but_no_call_spans_two(tmp_path):
    roster = MachineRoster(tmp_path / "roster", {WIDE: FEATURES}, profile_of=JOBS.get)
    found = places(roster, an_agent(), an_agent(), an_agent("wide-n1", 32, 100), an_agent(kind=SANDBOX))
    assert ClusterTotals.of(found).cores == 2 * 4 + 3 * 32
    assert [(shape.cores, shape.seconds) for shape in largest_shapes(found)] == [(32, 3420), (4, 0)]
    assert unfit_reason(found, a_call(cores=8, seconds=7200))


def test_an_absent_agent_counts_for_a_day_also_after_a_restart(tmp_path):
    clock = Clock()
    (tmp_path / "roster").write_bytes(b"damaged")
    places(MachineRoster(tmp_path / "roster", {}, clock), an_agent(), an_agent(cores=8, seconds_left=1000))
    roster = MachineRoster(tmp_path / "roster", {}, clock)
    assert not unfit_reason(places(roster), a_call(cores=8))
    clock.advance(1000)
    assert unfit_reason(places(roster), a_call(cores=8)) == "has 4 cores (needed: 8)"
    clock.advance(REMEMBER_SECONDS)
    assert unfit_reason(places(roster), a_call()) == NO_MACHINE


@pytest.mark.parametrize(("real", "jobs"), [({"features": frozenset()}, 1), ({"kind": SANDBOX}, 3)])
def test_a_batch_job_s_real_offer_replaces_the_guess_for_an_hour(tmp_path, real, jobs):
    clock = Clock()
    roster = MachineRoster(tmp_path / "roster", {WIDE: FEATURES}, clock, profile_of=JOBS.get)
    for name in list(JOBS)[:jobs]:
        assert not unfit_reason(places(roster), a_call())
        places(roster, an_agent(name, 32, 3500, **real))
    assert unfit_reason(places(roster), a_call())
    clock.advance(LEARNED_SECONDS)
    assert not unfit_reason(places(roster), a_call())


def test_an_agent_that_is_only_named_like_a_batch_job_says_nothing_about_the_profile(tmp_path):
    roster = MachineRoster(tmp_path / "roster", {WIDE: FEATURES}, profile_of=JOBS.get)
    assert not unfit_reason(places(roster, an_agent("wide-desk", seconds_left=3500, kind=SANDBOX)), a_call())


def test_a_program_in_an_added_folder_needs_a_machine_with_that_folder():
    offers = [an_agent().offer, an_agent(features=frozenset({"path:/opt/r"})).offer]
    for program, fitting in (
        ("/opt/r/bin/R", [False, True]),
        ("/bin/sh", [True, True]),
        ("./own", [True, True]),
    ):
        assert list(map(need_of(a_call(command=(program,)), offers).fits, offers)) == fitting
