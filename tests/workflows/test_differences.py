"""A job fails if it has missed an outside path of the user's, or has started another build of a program."""

import os
import random
import shutil
import tempfile
import tracemalloc
from pathlib import Path

import pytest

from noria.workflows.files.absences import missed_paths
from noria.workflows.jail.orders import LOOKUPS_MAX, PROGRAMS_MAX
from noria.workflows.jail.traces import UNTRACEABLE, JobTrace, build_of
from noria.workflows.software.system_programs import TOO_MANY, build_reason
from tests.native.jails import require_jail
from tests.workflows.running import IN_JAIL, project_with, snakemake

RULES = """
    from noria.workflows.software import system_programs
    # A local jail has this machine's programs.
    system_programs._digest = lambda *_: "other"
    LOOKS = {
        "sheet": "test -e $(sed -n 1p sheet.txt)",
        "nowhere": "test -e $(sed -n 2p sheet.txt)",
        "accepted": "test -e $(sed -n 3p sheet.txt)",
        "user": "test -e $(sed -n 4p sheet.txt)/$USER/a",
        "settings": "test -e ~/.config/$(echo bal | rev)/rc",
        "state": "cd; test -e .cache/lab/a -o -e .config/empty -o -e .fonts/a",
        "isolated": "python3 -I -c 'import sys; sys.path.append(input()); import lab' < library.txt",
        "linked": "ln -s $(sed -n 1p sheet.txt) $TMPDIR/r1; mv $TMPDIR/r1 .r1; test -e .r1",
        "defaults": "cd; test -d .same || mkdir .same; echo 32 >> .same/rc; ls .same",
        "changed": "cd; mkdir .edited; echo 32 >> .edited/ini",
        "lists": "cd; ls .config",
        "build": "perl -e 1",
    }
    for name, look in LOOKS.items():
        rule:
            name: name
            input: "sheet.txt", "library.txt"
            output: name + ".out"
            params: look=look
            shell: "if {params.look}; then echo yes; else echo no; fi > {output}"
    rule hides:
        output: touch("hidden")
        shell: "echo 7 > ~/.seed; echo 1 > ~/.history; echo 1 > ~/.count; mkdir ~/.config/echo"
    rule seeks:
        input: "hidden"
        output: "seeks.out"
        shell: "(cat ~/.seed || echo 0) > {output}"
    rule remakes:
        input: "hidden"
        output: touch("remakes.out")
        shell: "echo 1 >> ~/.$(echo yrotsih | rev); (cd; cd .config; test -d echo || mkdir echo);"
            "cp Snakefile $TMPDIR/{config[left]}"
    rule counts:
        input: "hidden"
        output: touch("counts.out")
        shell: "echo 1 >> ~/.count"
    rule writes:
        output: "writes.out"
        shell: "python3 writer.py | (sleep 1; wc -c) > {output}"
"""
WRITER = """
import os, subprocess
subprocess.Popen(["sleep", "0.1"])
os.write(1, bytes(1_000_000))
"""
HOME_FILES = [
    ".fonts/a",
    "data/a.bam",
    "other/a",
    "users/ada/a",
    ".config/lab/rc",
    ".cache/lab/a",
    "library/lab.py",
]


def test_a_job_that_misses_what_this_machine_has_fails(tmp_path):
    require_jail()
    home = tmp_path / "home"
    sheet = [f"{home}/{name}\n" for name in ("data/a.bam", "data/b.bam", "other/a", "users")]
    files = {"sheet.txt": "".join(sheet), "library.txt": f"{home}/library\n", "writer.py": WRITER}
    files |= {"../.same/rc": "32\n", "../.edited/ini": "64\0"}
    folder = project_with(home, RULES, files | {f"../{name}": "" for name in HOME_FILES})
    (home / ".config/empty").mkdir()
    refused = {
        "sheet": f"it looks for '{home}/data/a.bam', which only this machine has",
        "user": f"it looks for '{home}/users/ada/a'",
        "settings": "it reads your settings in '~/.config/lab/rc'",
        "isolated": f"it looks for '{home}/library'",
        "linked": f"it looks for '{home}/data/a.bam'",
        "lists": "it reads your settings in '~/.config/lab'",
        "changed": "it reads your settings in '~/.edited",
        "counts": f"it uses '{home}/.count'",
        "seeks": f"it uses '{home}/.seed', which an earlier job has left",
        "build": f"it starts '{shutil.which('perl', path='/usr/local/bin:/usr/bin')}', of which its machine",
    }
    passed = ["nowhere", "accepted", "state", "defaults", "remakes", "writes"]
    options = *IN_JAIL, "--keep-going", "--noria-without=~/other"
    with tempfile.NamedTemporaryFile(dir="/tmp", prefix="left") as left:
        shutil.copy(folder / "Snakefile", left.name)
        options += "--config", f"left={Path(left.name).name}"
        done = snakemake(folder, *refused, *passed, *options, HOME=str(home), USER="ada")
    for rule, reason in refused.items():
        assert f"{rule} failed on Noria: {reason}" in done.stdout, done.stdout
    assert {path.stem for path in folder.glob("*.out")} == set(passed), done.stdout
    assert (folder / "writes.out").read_text() == "1000000\n"

    done = snakemake(folder, "sheet", "build", *IN_JAIL, "--noria-untraced")
    assert done.returncode == 0, done.stdout


def test_a_job_does_not_start_on_a_machine_without_a_tracer(tmp_path, monkeypatch):
    monkeypatch.setattr("noria.workflows.jail.traces.NOTES", str(tmp_path / "notes"))
    trace = JobTrace(str(tmp_path / "socket"), "/home/ada")
    with pytest.raises(RuntimeError, match=UNTRACEABLE), trace.following([], []):
        pytest.fail("the steps have run")


@pytest.fixture
def programs(tmp_path, monkeypatch):
    """Give this machine and a miner some programs. Return a function from names to the miner's builds."""
    for machine, awk in ("own", "gawk"), ("miner", "mawk"):
        (tmp_path / machine).mkdir()
        for name, text in {"samtools": machine, "bedtools": "same", "sort": machine, awk: machine}.items():
            (tmp_path / machine / name).write_text(text)
            (tmp_path / machine / name).chmod(0o755)
        (tmp_path / machine / "awk").symlink_to(awk)
    monkeypatch.setenv("PATH", str(tmp_path / "own"))
    return lambda *names: {f"/miners/bin/{name}": build_of(f"{tmp_path}/miner/{name}") for name in names}


def test_only_another_build_or_another_kind_of_utility_counts(tmp_path, programs):
    assert not build_reason(programs("bedtools", "sort", "mawk"), set())
    others = programs("samtools", "awk")
    assert f"it starts '{tmp_path}/own/awk', '{tmp_path}/own/samtools', of" in build_reason(others, set())
    assert "awk" not in build_reason(others, {f"{tmp_path}/own/awk"})
    assert not build_reason(others, {f"{tmp_path}/own"})
    shutil.copy(tmp_path / "miner/samtools", tmp_path / "own")
    assert not build_reason(programs("samtools"), set())
    assert not build_reason({"/miners/bin/sort": ("sort.coreutils", "")}, set())
    assert build_reason({"/miners/bin/sort": ("busybox", "")}, set())
    assert not build_reason({f"{tmp_path}/miner/samtools": ("samtools", "outside the path")}, set())


def test_a_miners_paths_cause_little_work_and_no_error(tmp_path):
    os.mkfifo(tmp_path / "pipe", 0o755)
    chance = random.Random(1)
    pieces = [
        "/",
        "/",
        "..",
        ".",
        "\0",
        "\n",
        "noria",
        "a" * 300,
        str(tmp_path),
        "/pipe",
        "/dev/zero",
        "\udc80",
    ]
    paths = ["".join(chance.choices(pieces, k=chance.randrange(6))) for _ in range(2 * LOOKUPS_MAX)]
    found = missed_paths({"absent": paths, "lookups": paths, "listed_settings": paths}, set())
    assert all(Path(path).is_absolute() and path.isprintable() for path in found)
    assert not build_reason(dict.fromkeys([*paths[:200], f"{tmp_path}/pipe"], ("", "")), set())
    assert build_reason({f"/{number}": ("", "") for number in range(PROGRAMS_MAX + 1)}, set()) == TOO_MANY
    deep = [f"/{number}" + "/a" * 500 for number in range(LOOKUPS_MAX + 1)]
    tracemalloc.start()
    found = missed_paths({"absent": deep[-100:], "lookups": deep, "listed_settings": []}, set())
    peak_bytes = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert len(found) == 100
    assert peak_bytes < 10 << 20
