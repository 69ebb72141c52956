"""A rule that looks around outside its working folder gets a local run's result, or fails and says why."""

import shutil
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from noria.workflows.files import fence
from noria.workflows.files.listing import list_project
from noria.workflows.files.misses import REPEATS_MAX, MissedPaths
from noria.workflows.jail.orders import FOLDER
from tests.native.jails import require_jail
from tests.workflows.running import IN_JAIL, project_with, snakemake

RULES = """
    workdir: "run"
    DISK = config["disk"]
    LOOKS = {
        "index": ("ref", "test -e $(realpath $1).fai"),
        "share": ("tool", "test -e $(dirname $(realpath $1))/../share"),
        "same": (["ref", "twin"], "test $1 -ef $2"),
        "nested": (["raw", "twin"], "test $1/ref -ef $2"),
        "kinds": (DISK + "/set", "test -L $1/link -a ! -L $1/plain -a -s $1/link"),
        "returns": ([], "d=war; test -e $(echo $d | rev)/../set/plain -a -e raw/ref"),
        "above": ([], "test -e $(dirname $PWD)/unnamed/a"),
        "pattern": ([], "ls $(dirname $PWD)/*/a"),
        "reads": ("tool", "grep -q kit $(realpath $1).conf"),
        "deep": ([], "test -e $(dirname $PWD)/unnamed/deep/b"),
        "search": ([], "find $(dirname $PWD) -name b | grep -q ."),
        "follows": ("twin", "test $(stat -Lc %s $(echo raf | rev)) = 10"),
        "count": ("raw", "test $(find . -name ref.fai | wc -l) = 0"),
        "hidden": (DISK + "/set/plain", "test $(ls -A . $(dirname $PWD) | grep -c '^[.][a-z]') = 1"),
    }
    for name, (inputs, look) in LOOKS.items():
        rule:
            name: name
            input: inputs
            output: name + ".out"
            params: look=look
            shell: "set -- {input}; if {params.look}; then echo yes; else echo no; fi > {output}"
    rule block:
        output: "block.out"
        run: Path(output[0]).write_text("yes\\n")
    rule private:
        output: "private.out"
        params: top=workflow.basedir
        shell: "cat $(echo nwo | rev)/*.bin > {output}"
    rule edits:
        input: "notes"
        output: touch("edited")
        shell: "echo more >> {input}"
    rule rereads:
        input: "edited", DISK + "/notes/today"
        output: "reread"
        shell: "cp {input[1]} {output}"
    rule writes:
        input: "results/old"
        output: "results/made", "results/link", DISK + "/direct/made"
        shell:
            "cp {input} {output[0]}; ln -s made {output[1]}; touch {output[2]};"
            "echo 1 > {output[0]}.side; echo 2 > {output[2]}.side"
"""
DISK_FILES = ["raw/ref", "raw/ref.fai", "set/plain", "results/old"]
DISK_FILES += ["kit/bin/tool", "kit/bin/tool.conf", "kit/share", "notes/today", "runs/1/a/b"]
LINKS = {"ref": "raw/ref", "twin": "raw/ref", "raw": "raw", "tool": "kit/bin/tool", "results": "results"}
LINKS |= {"notes": "notes/today", "far": "runs/1/a/b"}
ALIKE = ["index", "share", "same", "nested", "kinds", "returns", "above", "pattern", "count", "follows"]
ALIKE += ["block", "hidden"]


def _project(parent: Path, disk: Path) -> Path:
    folder = project_with(parent, RULES, dict.fromkeys(["unnamed/a", "unnamed/deep/b", "run/note"], "1"))
    (folder / "run/own").mkdir()
    (folder / "run/own/large.bin").write_bytes(bytes(1 << 20))
    for name in DISK_FILES:
        (disk / name).parent.mkdir(parents=True, exist_ok=True)
        (disk / name).write_text(name)
    (disk / "set/link").symlink_to("../kit/share")
    for name, target in LINKS.items():
        (folder / "run" / name).symlink_to(disk / target)
    return folder


@pytest.mark.parametrize("is_moved", [False, pytest.param(True, marks=pytest.mark.long)])
def test_outside_links_and_neighbours_are_as_on_this_machine(tmp_path, request, is_moved):
    require_jail()
    disk = tmp_path / "disk"
    if is_moved:
        # No folder that a jail could mount holds both this one and the project.
        disk = Path(tempfile.mkdtemp(dir="/tmp"))
        request.addfinalizer(lambda: shutil.rmtree(disk))
    folder = _project(tmp_path, disk)
    refused = {"deep": f"it looks into '{folder}/unnamed/deep'"}
    refused["private"] = "it uses 'own/large.bin'"
    refused["reads"] = f"it reads '{disk}/kit/bin/tool.conf'"
    refused["search"] = f"it looks into '{folder}/unnamed'"
    options = *IN_JAIL, "--keep-going", "--config", f"disk={disk}"
    done = snakemake(folder, *ALIKE, *refused, "writes", "rereads", *options)
    for rule in ALIKE:
        assert f"{rule} failed on Noria" not in done.stdout, done.stdout
        assert (folder / f"run/{rule}.out").read_text().endswith("yes\n"), rule
    for rule, reason in refused.items():
        assert f"{rule} failed on Noria: {reason}" in done.stdout, done.stdout
    made = [disk / "results" / name for name in ("made", "link", "made.side")] + [disk / "direct/made.side"]
    assert [path.read_text() for path in made] == ["results/old", "results/old", "1\n", "2\n"], done.stdout
    assert (disk / "results/link").readlink() == Path("made")
    assert "writes has written" not in done.stdout
    assert f"an earlier job has changed its input '{disk}/notes/today'" in done.stdout, done.stdout


LISTINGS = """
    IMPORTS = "PYTHONPATH=$(dirname $PWD) python3 -c 'import csv;"
    LOOKS = {
        "parent": ([], "ls $(dirname $PWD)"),
        "accepted": ([], "ls $(dirname $(dirname $PWD))"),
        "home": ([], "cd; ls"),
        "imports": ([], IMPORTS + "import importlib.metadata as m; m.entry_points()'"),
        "python": ([], IMPORTS + "import os; print(os.listdir(os.path.dirname(os.getcwd())))'"),
        "beside": ([], IMPORTS + "'; ls $(dirname $PWD)"),
        "own": (config["far"], "ls -A | grep '^[.]'"),
        "far": (config["far"], "ls $(dirname $(dirname $(dirname $1)))"),
    }
    for name, (inputs, look) in LOOKS.items():
        rule:
            name: name
            input: inputs
            output: name + ".out"
            params: look=look
            shell: "set -- {input}; ({params.look}) > {output}"
"""


@pytest.mark.parametrize("is_in_tmp", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_job_that_lists_a_folder_which_it_sees_only_in_part_fails(tmp_path, request, is_in_tmp):
    require_jail()
    other = Path(tempfile.mkdtemp(dir="/tmp"))
    request.addfinalizer(lambda: shutil.rmtree(other))
    folder = project_with(tmp_path, LISTINGS)
    far = other / "a/b/c/far"
    if is_in_tmp:
        # A jail can mount nothing above this project.
        folder = shutil.copytree(folder, other, dirs_exist_ok=True)
        far = tmp_path / "a/b/c/far"
    far.parent.mkdir(parents=True)
    far.touch()
    accepted = folder.parent.parent
    refused = dict.fromkeys(["parent", "python", "beside"], folder.parent) | {"home": Path.home()}
    options = *IN_JAIL, "--keep-going", "--config", f"far={far}", "--noria-without", str(accepted)
    caches = {f"XDG_{name}_HOME": str(tmp_path / name) for name in ("CACHE", "STATE")}
    done = snakemake(folder, *refused, "accepted", "imports", "own", "far", *options, **caches)
    for rule, listed in refused.items():
        assert f"{rule} failed on Noria: it looks into '{listed}'" in done.stdout, done.stdout
    results = {path.stem: path.read_text() for path in folder.glob("*.out")}
    assert results.keys() == {"accepted", "imports", "own", "far"}, done.stdout
    assert (results["own"], results["far"]) == (".snakemake\n", "b\n")


def test_accepting_a_listing_accepts_no_missed_module_or_scratch_file(tmp_path, monkeypatch):
    monkeypatch.chdir(project_with(tmp_path / "work", ""))
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    whole = {"data", "../other", f"{tmp_path}/home/cache"}
    assert fence.with_contents([*whole, "..", str(tmp_path), f"{tmp_path}/home", "/tmp"]) == whole


def test_a_fence_shows_two_levels_at_most_and_nothing_of_a_wide_folder(tmp_path, monkeypatch):
    names = ["../other/a", "../other/deep/b", "../closed/c", "../../beside"]
    monkeypatch.chdir(project_with(tmp_path / "home/work", "", dict.fromkeys(names, "1")))
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    work = Path.cwd().parent
    assert fence.folders_to_fence([work.parent], [Path("/net"), work.parent / "far/bin"]) == {
        f"{work.parent}/far",
        f"{work.parent}/far/bin",
    }
    everything = {str(path) for path in work.rglob("*")} | {str(work)}
    built = fence.build_fence({str(work)}, everything, list_project([], [], set()), set(), ["../closed"])
    shown = {str(Path(name).relative_to(work)): size for name, size, _, _ in built.rows}
    assert shown.keys() == {".", "project", "other", "other/a", "other/deep", "closed"}
    assert shown["closed"] == FOLDER
    assert not built.openers


def test_a_miner_cannot_open_folders_at_the_users_cost_for_ever():
    misses = MissedPaths()
    job = SimpleNamespace(jobid=1, name="rule")
    openers = {f"/disk/{number}": f"/disk/{number}" for number in range(50)}
    lies = ({"files": [], "folders": [name], "programs": []} for name in ["/other", *openers])
    assert sum(misses.learn(job, lie, [], [], bool, openers) for lie in lies) == REPEATS_MAX
    assert len(misses.opened) == REPEATS_MAX
    assert not misses.of(job)
