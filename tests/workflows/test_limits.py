"""A workflow that works with `--cores` is not stopped by the threads, memory and time that it states."""

from textwrap import dedent
from types import SimpleNamespace

import pytest
from snakemake.resources import Resources

from noria.client.errors import MemoryLimitReached
from noria.market.messages import NativeOffer, Shape
from noria.native.matchmaking.sizes import MachineSize, sizes_offered
from noria.primitives.system.limits import total_cores
from noria.work.units.receipts import Status
from noria.workflows.errors import RuleRefused
from noria.workflows.limits import REPEATS_MAX, RUNNER_BYTES, JobLimits
from tests.native.jails import require_jail
from tests.workflows.running import IN_JAIL, project_with, snakemake

GIB = 1 << 30
HOUR = 3600
OUT_OF_MEMORY = MemoryLimitReached("", "run_job", Status.MEMORY_LIMIT, 0, "")


def job_with(threads=1, **resources):
    rule = SimpleNamespace(resources=Resources.from_mapping(resources))
    dag = SimpleNamespace(workflow=SimpleNamespace(_cores=None))
    job = SimpleNamespace(name="a", jobid=1, rule=rule, dag=dag, threads=threads, resources=resources)
    job.is_group = lambda: False
    return job


def limits_on(*sizes, payable=None, is_local=False):
    notices = {}
    native = SimpleNamespace(_machine_sizes=lambda: list(sizes), _payable_core_seconds=lambda: payable)
    return JobLimits(lambda: native, notices.setdefault, is_local=is_local), notices


@pytest.mark.parametrize(
    ("resources", "cores", "memory"),
    [
        ({}, 16, 24 * GIB),
        ({"mem_mb": 1024}, 16, GIB + RUNNER_BYTES),
        ({"mem_mb": 100 * 1024}, 8, 100 * GIB + RUNNER_BYTES),
        ({"mem_mb": 10**6}, 8, 256 * GIB),
        ({"gpu": "1"}, 4, 16 * GIB),
    ],
)
def test_a_job_fits_one_of_the_machines(resources, cores, memory):
    limits, _ = limits_on(MachineSize(64, 24 * GIB), MachineSize(8, 256 * GIB), MachineSize(4, 16 * GIB, 1))
    options = limits.fit(job_with(16, **resources))
    assert (options["cores_per_call"], options["memory"]) == (cores, memory)


def test_threads_that_share_cores_reserve_no_more_time():
    limits, notices = limits_on(MachineSize(2, 64 * GIB))
    job = job_with(16)
    assert limits.fit(job) == {"cores_per_call": 2, "memory": 32 * GIB, "time_limit": HOUR, "gpus": 0}
    assert "a runs its 16 threads on 2 cores" in notices["threads a"]


def test_only_machines_with_the_labels_and_python_count_and_a_cluster_counts_by_its_machines():
    offers = [
        NativeOffer(64, GIB, 0, ["3.11"], False, []),
        NativeOffer(32, GIB, 0, ["3.9"], False, [], labels=("ssd",)),
        NativeOffer(80, GIB, 0, ["3.11"], False, [], (Shape(8, GIB, seconds=HOUR),), labels=("ssd",)),
    ]
    assert sizes_offered(offers, "3.11", frozenset({"ssd"})) == [MachineSize(8, GIB, seconds=HOUR - 240)]


def test_a_miner_that_pretends_size_and_lack_causes_few_repeats():
    limits, _ = limits_on(MachineSize(2**40, 2**60))
    job = job_with(2)
    for repeat in range(REPEATS_MAX + 1):
        options = limits.fit(job)
        assert options == {"cores_per_call": 2, "memory": 4 * GIB << repeat, "time_limit": HOUR, "gpus": 0}
        assert limits.widen(job, OUT_OF_MEMORY) == (repeat < REPEATS_MAX)


def test_memory_grows_for_the_whole_rule_until_no_machine_has_more():
    limits, notices = limits_on(MachineSize(4, 3 * GIB))
    first, later = job_with(), job_with()
    later.jobid = 2
    limits.fit(first)
    assert not limits.widen(first, RuntimeError())
    assert limits.widen(first, OUT_OF_MEMORY)
    assert limits.fit(later)["memory"] == 3 * GIB
    assert not limits.widen(later, OUT_OF_MEMORY)
    assert "3,072 MB of memory, and no machine that suits it has more" in notices["no more memory a"]


@pytest.mark.parametrize(
    ("runtime", "where", "hours", "reason"),
    [
        (0, {}, 1, None),
        (0, {"is_local": True}, 200, None),
        (48 * 60, {}, 48, None),
        (20 * 60, {"payable": 280 * HOUR}, 20, None),
        (48 * 60, {"payable": 280 * HOUR}, 14, "raise --noria-budget"),
        (30 * 24 * 60, {}, 200, "the longest for a call of its size"),
    ],
)
def test_a_time_limit_is_cut_only_if_it_would_be_refused(runtime, where, hours, reason):
    limits, notices = limits_on(MachineSize(10, 64 * GIB), **where)
    assert limits.fit(job_with(10, runtime=runtime))["time_limit"] == hours * HOUR
    assert reason in notices["time a"] if reason else not notices


@pytest.mark.parametrize("value", ["a100", "-1", "nan"])
def test_a_resource_that_is_no_number_is_named(value):
    with pytest.raises(RuleRefused, match="its resource gpu must be a number"):
        limits_on()[0].fit(job_with(gpu=value))


LARGE = """
    rule all:
        input: "wide1", "wide2", "half", "piped", "written"
    rule wide:
        output: "wide{n}"
        threads: 2000
        params: less=lambda wildcards, threads: threads - 1
        resources: mem_mb=lambda wildcards, threads: threads * 10**7, runtime="365d"
        shell: "echo {threads} $OMP_NUM_THREADS {params.less} {resources.mem_mb} > {output}"
    rule half:
        output: "half"
        threads: workflow.cores * 0.5
        resources: mem_mb=400.0, runtime=1.5, gpu="0"
        shell: "echo {threads} > {output}"
    rule source:
        output: pipe("pipe")
        threads: 2000
        resources: mem="1G"
        shell: "echo {threads} > {output}"
    rule sink:
        input: "pipe"
        output: "piped"
        threads: 2000
        shell: "(cat {input}; echo {threads}) > {output}"
    rule written:
        output: "written"
        resources: mem_mib=512, runtime="2h"
        shell: "echo {resources.mem_mib} {resources.runtime} > {output}"
"""


@pytest.mark.long
@pytest.mark.parametrize("option", ["--jobs", pytest.param("--cores", marks=pytest.mark.soak)])
def test_rules_for_a_large_cluster_run_on_this_machine(tmp_path, option):
    require_jail()
    # Snakemake itself refuses a pipe with more threads than `--cores`.
    count = "2" if option == "--jobs" else "4000"
    project = project_with(tmp_path, LARGE)
    done = snakemake(project, "--executor", "noria", "--noria-local", option, count)
    assert done.returncode == 0, done.stdout
    assert (project / "wide2").read_text() == f"2000 2000 1999 {2000 * 10**7}\n"
    assert (project / "piped").read_text() == "2000\n2000\n"
    assert (project / "written").read_text() == "512 120\n"
    assert done.stdout.count(f"its 2,000 threads on {total_cores()} core") == 3 + (option == "--cores")
    assert done.stdout.count("noria: wide states") == 1
    assert done.stdout.count("noria: wide gets a time limit") == 1


HUNGRY = """
    import sys
    # A small default spares the test gigabytes.
    sys.modules["noria.workflows.limits"].MEMORY_BYTES_PER_CORE = 1
    rule grows:
        output: "grows"
        log: "grows.log"
        shell: "echo once >> {log}; EAT; touch {output}"
    rule stated:
        output: "stated"
        resources: mem_mb=10
        shell: "EAT; touch {output}"
"""
EAT = "(head -c 300M /dev/zero; sleep 3) | tail > /dev/null"


@pytest.mark.long
def test_only_a_rule_without_stated_memory_runs_again_with_more(tmp_path):
    require_jail()
    project = project_with(tmp_path, dedent(HUNGRY).replace("EAT", EAT))
    done = snakemake(project, "grows", "stated", "--keep-going", *IN_JAIL)
    assert (project / "grows").exists(), done.stdout
    assert (project / "grows.log").read_text() == "once\n"
    assert done.stdout.count("has run out of") == 1
    assert "stated failed on Noria: it ran out of memory" in done.stdout


@pytest.mark.parametrize(
    ("words", "is_stated"),
    [([], False), (["disk_mb=1"], False), (["mem_mb=1000"], True), (["mem=1+1"], True)],
)
def test_only_the_users_own_default_memory_is_a_statement(words, is_stated):
    job = job_with(mem_mb=1000)
    job.rule.resources = Resources.parse(words, allow_expressions=True, defaults="full").copy()
    limits, _ = limits_on()
    assert limits.fit(job)["memory"] == ((1000 << 20) + RUNNER_BYTES if is_stated else 2 * GIB)
    assert limits.widen(job, OUT_OF_MEMORY) != is_stated
