"""Jobs' scripts, and Parsl's real providers against stand-ins for the commands of five batch systems."""

import os
import re
import subprocess
from contextlib import closing, suppress
from typing import get_args
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.cluster.jobqueue import script
from noria.cluster.jobqueue.commands import BatchFailure, BatchSystemSilent, ScriptNotWritten
from noria.cluster.jobqueue.dialects import DIALECTS, QueueEntry, State
from noria.cluster.jobqueue.queue import BatchQueue, clusters_of
from tests.cluster.jobqueue.tables import GPUS, profile

ECHO = ["printf", r"%s\n"]
NAME = "noria-0123456789ab"
# Job 6 ends between qselect and qstat.
PBS = {
    "qsub": "echo 'Warning: 3 days left'; echo 7.pbs",
    "qselect": "echo 6.pbs; echo 7.pbs",
    "qstat": f"printf 'Job Id: 7.pbs\\n    Job_Name = {NAME}\\n    job_state = H\\n"
    "    Resource_List.walltime = 04:00:00\\n    comment = a ba\\n\\td node\\n\\n'"
    "; echo qstat: $gone >&2; exit 1",
    "qdel": "",
}
FINISHED = "6.pbs Job has finished, use -x or -H to obtain historical job information"
GRID_ENGINE_JOBS = (
    f"<job_info><job_info><job_list><JB_job_number>7</JB_job_number><JB_name>{NAME}</JB_name>"
    "<state>Eqw</state></job_list></job_info></job_info>"
)
PIECES = ["7 ", "R ", "5", "\n", "\t", "CLUSTER: a", "Job Id: 7\n", " job_state = ", GRID_ENGINE_JOBS]
# The commands that submit, list and cancel; the job's id and state; and lines of the script.
SYSTEMS = {
    "pbspro": (
        PBS | {"qstat": f"gone='{FINISHED}'; {PBS['qstat']}"},
        ("7.pbs", "held"),
        [
            "#PBS -l select=1:ncpus=4:mem=8192mb:ngpus=2",
            "#PBS -l walltime=04:00:00",
            "#PBS -r n",
            "#PBS -q a",
        ],
    ),
    "torque": (
        PBS | {"qstat": f"gone='Unknown Job Id Error 6.pbs'; {PBS['qstat']}"},
        ("7.pbs", "held"),
        ["#PBS -l nodes=1:ppn=4:gpus=2", "#PBS -l mem=8192mb", "#PBS -l walltime=04:00:00", "#PBS -q a"],
    ),
    "lsf": (
        {
            "bsub": "grep -q BSUB && echo 'Job <7> is submitted to queue <a>.'",
            "bjobs": f"echo '7 SSUSP {NAME} a bad node'",
            "bkill": "",
        },
        ("7", "suspended"),
        [
            "#BSUB -n 4",
            '#BSUB -R "span[ptile=4]"',
            "#BSUB -W 240",
            '#BSUB -gpu "num=2:j_exclusive=yes"',
            "#BSUB -rn",
            "#BSUB -q a",
        ],
    ),
    "grid-engine": (
        {
            "qsub": "echo 7",
            "qstat": f"[ $1 = -j ] && echo 'error reason    1:   a bad node' || echo '{GRID_ENGINE_JOBS}'",
            "qdel": "",
        },
        ("7", "broken"),
        ["#$ -pe smp 4", "#$ -l mem_free=2048M", "#$ -l h_rt=04:00:00", "#$ -l gpu=2", "#$ -r n", "#$ -q a"],
    ),
    "condor": (
        {
            "condor_submit": "echo '1 job(s) submitted to cluster 7.'",
            "condor_q": f"echo 7.0 5 {NAME} a bad node",
            "condor_rm": "",
        },
        ("7.0", "held"),
        [
            "request_cpus = 4",
            "request_memory = 8192",
            "request_gpus = 2",
            "leave_in_queue = False",
            "rank = 1",
        ],
    ),
}


@pytest.fixture(scope="module")
def stand_in(tmp_path_factory):
    def add(name, body):
        path = folder / name
        path.unlink(missing_ok=True)
        path.write_text(f'#!/bin/sh\necho "$@" >{path}.words\n{body}\n')
        path.chmod(0o755)
        return path.with_suffix(".words")

    folder = tmp_path_factory.mktemp("bin")
    with patch.dict(os.environ, PATH=f"{folder}:{os.environ['PATH']}", NORIA_PASSWORD="secret"):
        yield add


@pytest.fixture(scope="module")
def queue(stand_in):
    with closing(BatchQueue()) as queue:
        yield queue


def run_job(folder, keys=(), **changes):
    commands = script.commands(profile(command=ECHO, **changes), folder, keys)
    return subprocess.run(["bash", "-c", commands], stdin=subprocess.DEVNULL).returncode


@pytest.mark.slow
@pytest.mark.parametrize("system", SYSTEMS)
def test_a_job_is_submitted_polled_and_cancelled(system, stand_in, queue, tmp_path):
    commands, (job, state), lines = SYSTEMS[system]
    *_, cancelled = [stand_in(name, body) for name, body in commands.items()]
    settings = profile(
        system=system, options=["rank = 1" if system == "condor" else "-q a"], command=ECHO, **GPUS
    )
    assert queue.submit(settings, tmp_path, script.commands(settings, tmp_path, ()), NAME) == job
    files = sorted(tmp_path.glob(f"*{NAME}.*"))
    head = files[-1].read_text().partition("export JOBNAME")[0]
    assert set(lines) <= set(head.splitlines())
    assert re.search(f"(-N|-J|batch_name =) (parsl.)?{NAME}", head)
    subprocess.run(["bash", files[0]], check=True)
    assert (tmp_path / "log").read_text().startswith(f"agent\n--ticket\n{tmp_path}/ticket\n--cores\n4\n")
    assert queue.listing(system) == [QueueEntry(job, NAME, state, "a bad node")]
    queue.cancel(system, [job])
    assert cancelled.read_text().split()[-1] == job


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "option", "line"),
    [
        ("pbspro", "-l select=1:ncpus=4:model=bro", "#PBS -l select=1:ncpus=4:mem=8192mb:model=bro"),
        ("torque", "-l nodes=1:ppn=4:gen2", "#PBS -l nodes=1:ppn=4:gen2"),
        ("lsf", '-R "span[hosts=1]"', '#BSUB -R "span[ptile=4]"'),
    ],
)
def test_a_script_asks_for_its_node_once(system, option, line, stand_in, queue, tmp_path):
    stand_in(*next(iter(SYSTEMS[system][0].items())))
    queue.submit(profile(system=system, options=[option]), tmp_path, "true", NAME)
    (file,) = tmp_path.glob(f"*{NAME}.*")
    assert re.findall(r"(?m)^#\w+ -[lR] .?(?:select|nodes|span).*", file.read_text()) == [line]


@pytest.mark.slow
def test_a_job_is_followed_to_another_cluster_without_the_accounting(stand_in, queue, tmp_path):
    asked = stand_in("sacct", "")
    stand_in("sbatch", "echo 7 days left; echo Submitted batch job 7 on cluster b")
    rows = f"CLUSTER: a\nJOBID ST NAME REASON\n7 PR x None\n\nCLUSTER: b\n7 PD {NAME} PartitionTimeLimit"
    listed = stand_in("squeue", f"echo '{rows}'")
    cancelled = stand_in("scancel", "")
    settings = profile(options=["-p spare -M a,b"])
    assert queue.submit(settings, tmp_path, "true", NAME) == "7@b"
    assert queue.listing("slurm", clusters_of(settings)) == [
        QueueEntry("7@a", "x", "ended", "PREEMPTED"),
        QueueEntry("7@b", NAME, "waiting", "PartitionTimeLimit"),
    ]
    queue.cancel("slurm", ["7@b"])
    assert "--clusters=a,b" in listed.read_text()
    assert (cancelled.read_text(), asked.exists()) == ("--clusters=b 7\n", False)


@pytest.mark.parametrize(
    ("system", "program", "body", "words"),
    [
        ("torque", "qstat", "echo cannot connect >&2; exit 1", "qstat ended with status 1: cannot connect"),
        ("torque", "qstat", "echo Job Id: 7.pbs", "has no state"),
        ("grid-engine", "qstat", "", "cannot be read"),
        ("grid-engine", "qstat", "echo '<error>no qmaster</error>'", "no qmaster"),
        ("slurm", "squeue", "printf '7 R noria-01'", "middle of a line"),
        ("lsf", "bjobs", "echo LSF is down >&2; exit 255", "LSF is down"),
    ],
)
def test_a_failed_or_cut_listing_is_not_an_empty_one(stand_in, queue, system, program, body, words):
    stand_in("qselect", "exit 1")
    stand_in(program, body)
    with pytest.raises(BatchFailure, match=words):
        queue.listing(system)


@given(st.sampled_from(list(DIALECTS)), st.lists(st.sampled_from(PIECES) | st.text(max_size=3)))
def test_any_listing_is_read_or_refused(system, pieces):
    with suppress(ValueError):
        assert {entry.state for entry in DIALECTS[system].read("".join(pieces))} <= set(get_args(State))


@pytest.mark.slow
@pytest.mark.parametrize(("body", "said"), [('echo "7 [$NORIA_PASSWORD]"', "7 []"), ("printf 71", "71")])
def test_commands_get_no_secrets_and_a_strange_or_cut_answer_is_no_id(stand_in, queue, tmp_path, body, said):
    stand_in("qsub", body)
    with pytest.raises(BatchSystemSilent, match=re.escape(f"answered '{said}'")):
        queue.submit(profile(system="torque"), tmp_path, "true", NAME)


@pytest.mark.parametrize("answering", ["first", "second"])
def test_a_late_command_runs_beside_the_next_and_either_may_answer(stand_in, queue, tmp_path, answering):
    os.mkfifo(gate := tmp_path / "gate")
    stand_in("squeue", f"read line <{gate}; echo 7 R first")
    with pytest.raises(BatchSystemSilent, match="has not answered"), patch.object(queue, "limit_seconds", 0):
        queue.listing("slurm")
    with gate.open("w"):
        stand_in("squeue", f"echo >{gate}; sleep 1000" if answering == "first" else "echo 7 R second")
        assert queue.listing("slurm") == [QueueEntry("7", answering, "running")]


@pytest.mark.parametrize("setup", ["false\ntrue", "false && true", "echo 'open", "exit 3"])
def test_a_failing_setup_starts_no_agent(tmp_path, setup):
    assert run_job(tmp_path, setup=setup) != 0
    assert not (tmp_path / script.SET_UP).exists()
    assert "setup ended with status" in script.log_end(tmp_path)


def test_the_agent_gets_its_words_unchanged_and_the_time_that_setup_has_left(tmp_path):
    keys = [tmp_path / "absent keys"]
    assert run_job(tmp_path, keys, setup="SECONDS=1000", agent_options=["a $b 'c"], native=True) == 0
    *_, hidden, option, _, name, _, lifetime = (tmp_path / "log").read_text().splitlines()
    assert (hidden, option) == (f"--native-hide={keys[0]}", "a $b 'c")
    assert name.rpartition("-")[0] == "slurm"
    assert 13_300 < int(lifetime[:-1]) <= 13_370
    assert not (tmp_path / script.SEES_KEYS).exists()


@pytest.mark.slow
def test_an_unwritable_folder_is_named_in_the_same_words_each_time(queue, tmp_path):
    folder = tmp_path / "gone"
    with pytest.raises(ScriptNotWritten) as raised:
        queue.submit(profile(), folder, "true", NAME)
    assert str(raised.value) == f"the job's script cannot be written into {folder}: No such file or directory"
