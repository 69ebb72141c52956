"""Rules that use the home folder and temporary ones, which each jail has for itself."""

import shutil
from uuid import uuid4

import pytest

from tests.native.jails import require_jail
from tests.workflows.running import IN_JAIL, project_with, snakemake, tree_of

PASSING = """
    rule leaves:
        output: touch("left")
        shell:
            "mkdir ~/state $TMPDIR/{config[name]}; echo 1 | tee ~/state/a $TMPDIR/{config[name]}/a > ~/log;"
            "mv $(mktemp) ~/gone; echo > $(mktemp -p ~); mkdir ~/.cache; mkfifo ~/pipe"
    rule tidies:
        input: "left"
        output: touch("tidied")
        shell: "rm ~/gone; echo 2 >> ~/log"
    rule looks:
        input: "tidied", "../home/data/a.csv"
        output: "looks"
        shell:
            "(ls ~/state $TMPDIR/{config[name]}; stat -c %s ~/log; cat ~/data/*) > {output}; test ! -e ~/gone"
    rule reads:
        input: "left"
        output: "reads-{place}"
        params: folder=lambda wildcards: "~/state" if wildcards.place == "home" else f"/tmp/{config['name']}"
        shell: "(cat {params.folder}/a || echo none) > {output}"
"""
FAILING = """
    rule leaves:
        output: touch("left")
        shell: "echo 1 > ~/first"
    rule breaks:
        output: "broken"
        shell: "mkdir ~/work; echo 1 > ~/half; exit 3"
    rule collides:
        output: touch("collided")
        shell: "mkdir ~/work"
    rule counts:
        output: "counted"
        retries: 2
        shell: "echo >> ~/tries; test $(stat -c %s ~/tries) = 3; touch {output}"
    rule edits:
        input: "left"
        output: touch("edited")
        shell: "test ! -e ~/first || sed -i s/1/2/ ~/first"
    rule reads:
        output: "read"
        shell: "(cat ~/half || echo none) > {output}"
"""
STATED = """
    rule copies:
        input: workflow.source_path("table.csv")
        output: directory("copies")
        resources: tmpdir=config["far"]
        shell: "mkdir {output}; cp -p {input} {resources.tmpdir}; cp -p $TMPDIR/*.csv {output}"
    rule apart:
        input: "copies"
        output: "apart"
        resources: tmpdir=config["far"] + "-2"
        shell: "ls $TMPDIR > {output}; rm -r {resources.tmpdir}"
    rule inside:
        output: "inside"
        resources: tmpdir="scratch/deep"
        shell: "echo $TMPDIR > {output}"
"""
AFTER_A_LOCAL_RUN = """
    rule reuses:
        input: lambda wildcards: ["reuses-1"] if wildcards.n == "2" else []
        output: "reuses-{n}"
        shell: "echo {wildcards.n} > ~/s.txt; cat ~/s.txt ~/project/Snakefile | sed -n 1p > {output}"
    rule renews:
        output: touch("renewed")
        shell: "cd; echo new > value.txt"
    rule here:
        input: "renewed"
        output: "here"
        localrule: True
        shell: "cat ~/value.txt > {output}"
"""


@pytest.mark.long
def test_a_later_job_sees_scratch_files_and_fails_if_it_reads_one(tmp_path):
    require_jail()
    folder = project_with(tmp_path, PASSING, {"../home/data/a.csv": "data\n"})
    name = uuid4().hex
    home = tmp_path / "home"

    def run(*words):
        return snakemake(
            folder, *words, *IN_JAIL, "--keep-going", "--config", f"name=n{name}", HOME=str(home)
        )

    done = run("looks", "reads-tmp")
    assert (folder / "looks").exists(), done.stdout
    seen = f"/.home/state:\na\n\n/tmp/n{name}:\na\n4\ndata\n"
    assert (folder / "looks").read_text() == seen
    assert f"it uses '/tmp/n{name}/a', which an earlier job has left" in done.stdout
    assert "leaves leaves" in done.stdout
    assert "/tmp." not in done.stdout
    assert "home/.cache" not in done.stdout
    assert "without declaring" not in done.stdout
    assert [path.name for path in home.iterdir()] == ["data"]

    done = run("reads-home", "reads-tmp", f"--noria-without=/tmp/n{name}")
    assert f"it uses '{home}/state/a', which an earlier job has left" in done.stdout
    assert (folder / "reads-tmp").read_text() == "none\n"

    # Its folders must be gone, or `mkdir` would fail.
    done = run("left", "--force")
    assert done.returncode == 0, done.stdout


@pytest.mark.long
def test_the_scratch_files_of_a_failed_job_count_too(tmp_path):
    require_jail()
    folder = project_with(tmp_path, FAILING, {"../home/other": ""})
    home = tmp_path / "home"
    edit = f"edits failed on Noria: it uses '{home}/first'"
    done = snakemake(folder, "breaks", "edits", "counts", *IN_JAIL, "--keep-going", HOME=str(home))
    assert edit in done.stdout, done.stdout
    assert (folder / "counted").exists(), done.stdout
    done = snakemake(folder, "reads", "edits", "collides", *IN_JAIL, "--keep-going", HOME=str(home))
    assert edit in done.stdout, done.stdout
    assert f"reads failed on Noria: it uses '{home}/half', which an earlier job has left" in done.stdout
    assert f"An earlier job has left '{home}/work' in its scratch space" in done.stdout
    # A new run hides the job's own scratch files from it, because the user cannot delete them.
    assert "exited with status 3" in snakemake(folder, "breaks", *IN_JAIL, HOME=str(home)).stdout


def test_a_stated_tmpdir_and_a_cached_source_give_the_local_files(tmp_path):
    require_jail()
    trees = []
    for words in ["--cores", "1"], IN_JAIL:
        folder = project_with(tmp_path, STATED, {"table.csv": "1\n"})
        done = snakemake(folder, "apart", "inside", *words, "--config", f"far={tmp_path}/disk/scratch")
        assert done.returncode == 0, done.stdout
        age = (folder / "copies/table.csv").stat().st_mtime - (folder / "table.csv").stat().st_mtime
        trees.append((tree_of(folder), abs(age) < 0.001))
        shutil.rmtree(folder)
    assert trees[1] == trees[0]


@pytest.mark.long
def test_no_rule_reads_the_scratch_files_of_a_local_run(tmp_path):
    require_jail()
    folder = project_with(
        tmp_path / "real", AFTER_A_LOCAL_RUN, {"../s.txt": "old\n", "../value.txt": "old\n"}
    )
    home = tmp_path / "home"
    home.symlink_to("real")
    done = snakemake(folder, "reuses-2", *IN_JAIL, HOME=str(home))
    assert done.returncode == 0, done.stdout
    assert (folder / "reuses-2").read_text() == "2\n"
    assert "at the same time" not in done.stdout
    done = snakemake(folder, "here", *IN_JAIL, HOME=str(home))
    assert f"renews failed on Noria: it has rewritten '{home}/value.txt'" in done.stdout
    done = snakemake(folder, "here", *IN_JAIL, HOME=str(folder))
    assert "move it to a folder of its own" in done.stdout
