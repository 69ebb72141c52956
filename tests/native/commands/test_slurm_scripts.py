"""The advice for scripts with ``#SBATCH`` lines."""

import ast
import ctypes
import re
import warnings
from functools import partial
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria.client.files.unit_files import UnitFiles
from noria.jail.protocol.calls import Call
from noria.native.commands.sbatch import SlurmRequest, parse_mebibytes, parse_minutes, read_request
from noria.native.commands.slurm_advice import (
    SCRIPT_BYTES_MAX,
    SlurmLinesIgnored,
    advice_for,
    check_slurm_scripts,
)
from noria.native.limits import NativeCallOptions
from noria.primitives.differences import Allowed
from tests.native.jails import source_of

SCRIPT = """#!/bin/bash
#SBATCH --array=1-20:2%4
#SBATCH -c 4 --mem-per-cpu=2G  # --time=5
##SBATCH --gres=gpu:8
#SBATCH --time 1-12 --signal=B:SIGUSR1@90

module load samtools
conda activate lab
cd $SLURM_SUBMIT_DIR
# echo $SLURM_NODELIST
srun align -t $SLURM_CPUS_PER_TASK > ${SLURM_JOB_ID}.sam
#SBATCH --gpus=2
"""


def command(*words, env=()):
    return Call(1, 1 << 30, 60, b"", words, env=env)


@pytest.mark.parametrize(
    ("directives", "wanted"),
    [
        (
            "-J 'a -c 9' -c2 -t90 -Wa 0,6,16-32",
            {"cores": 2, "cpus_per_task": 2, "minutes": 90, "array": "0,6,16-32"},
        ),
        ("--mem=1G --mem 1500 --time-min=5 --mem-bind=local", {"mebibytes": 1500}),
        ("-N 2-4 -n 8 --cpus-per-t=3", {"nodes": 2, "cores": 12, "cpus_per_task": 3}),
        ("--ntasks-per-node=2 --gpus-per-task=a100:2", {"cores": 2, "gpus": 4}),
        ("--gres=tmp:10G,gpu:a100 --mem-per-gpu=8gb", {"gpus": 1, "mebibytes": 8192}),
        ("-G volta:3,kepler:1 --signal=10\r", {"gpus": 4, "signal": "USR1@60"}),
        ("--mem=0 -t UNLIMITED --signal=KILL@5 --array=$N -c", {}),
        ('-c 2 -J "unmatched', {}),
    ],
)
def test_directives_are_read_as_sbatch_reads_them(directives, wanted):
    assert read_request(f"#!/bin/sh\n#SBATCH {directives}\n") == SlurmRequest(**wanted)


def test_times_and_sizes_equal_those_of_slurms_own_library():
    times = {"90": 90, "90:01": 91, "06:00:00": 360, "2-3": 3060, "2-3:04": 3064, "0-0:4:05": 5, "0": 0}
    sizes = {"100": 100, "1025k": 2, "4G": 4096, "4gb": 4096, "500MB": 500, "1T": 1 << 20}
    assert {text: parse_minutes(text) for text in times} == times
    assert {text: parse_mebibytes(text) for text in sizes} == sizes
    for library in Path("/usr/lib").glob("*/slurm-wlm/libslurmfull.so"):
        slurm = ctypes.CDLL(str(library), mode=ctypes.RTLD_LOCAL | 1)
        assert {text: slurm.time_str2mins(text.encode()) for text in times} == times
        assert {text: slurm.str_to_mbytes(text.encode()) for text in sizes} == sizes


def test_the_advice_names_the_options_of_the_interface_in_use():
    flags = advice_for(SCRIPT, command("bash", "job.sh"), is_command_line=True)
    assert "`--cores-per-call 4 --memory 8GiB --time-limit 36h --signal USR1@90`" in flags
    assert "`env SLURM_ARRAY_TASK_ID={} SLURM_SUBMIT_DIR=/job SLURM_CPUS_PER_TASK=4`" in flags
    assert "--map a file with a line for each index of the array 1-20:2." in flags
    assert "also reads SLURM_JOB_ID, which" in flags
    assert "Remove `srun`" in flags
    assert "no `module load` and `conda activate`" in flags

    keywords = advice_for(SCRIPT, command("bash", "job.sh"), is_command_line=False)
    assert '`"env", f"SLURM_ARRAY_TASK_ID={index}", "SLURM_SUBMIT_DIR=/job"' in keywords
    listed = ast.parse(f"f({re.search('options are `(.*?)`', keywords)[1]})", mode="eval").body.keywords
    header = NativeCallOptions(**{one.arg: one.value.value for one in listed}).header()
    assert (header.cores, header.memory_bytes, header.seconds) == (4, 8 << 30, 36 * 3600)
    assert (header.signal, header.signal_seconds) == ("USR1", 90)


def test_variables_that_are_set_get_no_advice():
    call = command("env", "SLURM_ARRAY_TASK_ID=3", "bash", "job.sh", env=(("SLURM_JOB_ID", "1"),))
    advice = advice_for(SCRIPT, call, is_command_line=True)
    assert "array" not in advice.lower()
    assert "SLURM_JOB_ID" not in advice


def test_each_named_script_gets_one_warning(tmp_path):
    scripts = {name: f"#SBATCH -J {name}\n".encode() for name in ("a b.sh", "in/c.sh", "unnamed.sh")}
    others = {"plain.sh": b"echo '#SBATCH'\n", "large": b"#SBATCH\n".ljust(SCRIPT_BYTES_MAX + 1)}
    files = UnitFiles(source_of(scripts | others, tmp_path / "spool"))
    commands = [("bash", "./a b.sh", "plain.sh", "large"), ("sh", "-c", "true;in/c.sh>out"), ("in/c.sh",)]
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        for words in commands * 2:
            check_slurm_scripts(command(*words), files, tmp_path, is_command_line=False)
    assert [str(one.message).partition(" has #SBATCH")[0] for one in caught] == ["a b.sh", "in/c.sh"]


@pytest.mark.parametrize("has_view", [False, True])
@pytest.mark.parametrize(
    ("script", "words", "is_refused"),
    [
        ("#SBATCH -a 1-9\npython3 task.py", (), True),
        ("#SBATCH -a 1-9\necho ${SLURM_ARRAY_TASK_ID:-1}", (), True),
        ("#SBATCH -t 9\necho $SLURM_ARRAY_TASK_ID", (), True),
        ("#SBATCH -a 1-9\necho $SLURM_ARRAY_TASK_ID", ("env", "SLURM_ARRAY_TASK_ID=3"), False),
        ("#SBATCH -t 9\necho ${SLURM_ARRAY_TASK_ID:-$1}", (), False),
        ("#SBATCH -a 1-9\nSLURM_ARRAY_TASK_ID=$1", (), False),
    ],
)
def test_an_array_without_its_index_is_refused_each_time(tmp_path, has_view, script, words, is_refused):
    if has_view:
        (tmp_path / "job.sh").write_text(script)
        files = UnitFiles(roots=(str(tmp_path),))
    else:
        files = UnitFiles(source_of({"job.sh": script.encode()}, tmp_path / "spool"))
    check = partial(
        check_slurm_scripts, command(*words, "sh", "job.sh"), files, tmp_path, is_command_line=True
    )
    for _ in range(1 + is_refused):
        with (pytest.raises if is_refused else pytest.warns)(SlurmLinesIgnored) as told:
            check()
        assert not is_refused or "--map a file" in str(told.value)
    files.allowed = Allowed.of([SlurmLinesIgnored])
    check()


PIECES = st.sampled_from(
    [
        *("\n#SBATCH ", " -c", " -N", " -n", " -a", " -t", " -G", " --mem=", " --gres=gpu", " --signal="),
        *(
            "--",
            " ",
            ":",
            "-",
            ",",
            "@",
            "%",
            "'",
            "\\",
            "#",
            "0",
            "7",
            "9" * 1200,
            "²",
            "G",
            "\x1b",
            "\n$SLURM_A",
        ),
    ]
)


@settings(max_examples=60)
@given(st.lists(PIECES | st.text(max_size=3), max_size=30), st.booleans())
def test_any_script_gets_one_short_printable_line(pieces, is_command_line):
    advice = advice_for("#SBATCH " + "".join(pieces), command("sh"), is_command_line=is_command_line)
    assert advice.isprintable()
    assert 0 < len(advice) < 1500
