"""Rules that read and write more than they declare, and miners that lie about it."""

import os
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest
import snakemake.api as _api  # noqa: F401 - Snakemake allows its imports only in this order

from noria.workflows.graph import WorkflowFiles
from noria.workflows.misses import REPEATS_MAX, MissedPaths, missed_by
from noria.workflows.orders import FOLDER, REMOVED, JobReport
from noria.workflows.undeclared import UndeclaredFiles
from tests.native.jails import require_jail
from tests.workflows.running import IN_JAIL, project_with, snakemake, tree_of

UNTIDY = """
    import os
    os.environ["OWN_WORD"] = "own"
    configfile: "config.yaml"
    rule reports:
        input: "flags/appended"
        output: "results/report.txt"
        params: raw=lambda _: config["raw"][::-1]
        shell:
            "r=$(echo stluser | rev); (cat $r/fits/*.txt $r/history; cat $(echo {params.raw} | rev)/*;"
            "cat $(echo selbat | rev)/*; env | grep -e ^OWN_ -e ^OPENBLAS_C -e SEED | sort) > {output};"
            " rm $r/scratch; ln -s fits/a.txt $r/lost-link"
    rule appends:
        input: "flags/fitted", "packed", "edited"
        output: touch("flags/appended")
        shell: "echo second >> $(echo yrotsih/stluser | rev); gzip -n packed; echo more >> edited"
    rule fits:
        output: touch("flags/fitted"), "reads.bam", touch("packed"), touch("edited")
        shell:
            "mkdir -p results/fits results/empty; cd results; echo 1 > fits/a.txt; echo first > history;"
            "echo > scratch;"
            "cd ..; echo > {output[1]}; echo index > {output[1]}.bai; mkdir figures; echo > figures/a.png"
"""
FILES = {
    "config.yaml": "raw: raw\n",
    "raw/a": "untracked\n",
    "tables/large": "tracked\n" * 20_000,
}


@pytest.fixture(autouse=True)
def _folder(tmp_path, monkeypatch):
    (tmp_path / "own").mkdir()
    monkeypatch.chdir(tmp_path / "own")


def test_undeclared_files_travel_both_ways(tmp_path):
    require_jail()
    trees = []
    for words in ["--cores", "1"], IN_JAIL:
        folder = project_with(tmp_path, UNTIDY, FILES)
        subprocess.run("git init -q && git add tables", shell=True, cwd=folder, check=True, timeout=60)
        done = snakemake(folder, *words, OPENBLAS_CORETYPE="Haswell", PYTHONHASHSEED="7")
        assert done.returncode == 0, done.stdout
        trees.append({name: one for name, one in tree_of(folder).items() if not name.startswith(".git")})
        folder.rename(tmp_path / str(len(trees)))
    assert trees[0].pop("results/lost-link")
    assert trees[1] == trees[0]
    assert "reports has changed 'results/lost-link' without declaring that" in done.stdout
    assert done.stdout.count("without declaring") == 1
    assert not list(tmp_path.glob("2/.snakemake/noria/side-*"))


class Job(SimpleNamespace):
    __hash__ = object.__hash__

    def products(self):
        return self.output


def _files(undeclared: UndeclaredFiles, *jobs: Job, **config: str) -> WorkflowFiles:
    rule = SimpleNamespace(is_producer=lambda name: name == "results/old-link")
    workflow = SimpleNamespace(config=config, rules=[rule])
    dag = SimpleNamespace(jobs=jobs, workflow=workflow, needrun=lambda _: False)
    return WorkflowFiles(dag, undeclared)


def _write(files: dict[str, str]) -> None:
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def _take(undeclared, changes, *, text="new", turn=None, appended=()):
    """Take a report of some changes, as from a job whose code names all the harmful places."""
    files = _files(undeclared, Job(input=[], output=["results/out"], is_local=False))
    words = {"Snakefile", "workflow", "profiles", "envs", ".Rprofile", "venv", "data"}
    _write({f"../side_folder/{index}": text for index in range(len(changes))})
    rows = [change if isinstance(change, tuple) else (change, 3, 0o644, "") for change in changes]
    report = JobReport(measures=[], changes=rows, appended=list(appended), remoded={}, links={}, modes={})
    turn = undeclared.turn if turn is None else turn
    return undeclared.take(report, Path("../side_folder"), turn, set(), lambda name: files.may_write(name, words))


def test_a_miner_can_add_only_data_and_only_where_the_workflow_points(tmp_path):
    _write({"data/raw.csv": "old", "venv/pyvenv.cfg": "", "../far/kept": ""})
    Path("results").mkdir()
    Path("results/old-link").symlink_to(tmp_path / "far")
    before = tree_of(tmp_path)
    harmful = [
        *("Snakefile", "workflow/snakefile", "workflow/a.smk", "profiles/default/config.yaml", ".Rprofile"),
        *("envs/a.linux-64.pin.txt", "envs/a.post-deploy.sh", "envs/a.yml.linux-64.lock", "venv/bin/ls"),
        *("results/a.PY", "results/a.py.", "results/a.R", "results/.git/config", "data/a;ls", "data/-rf"),
        *("data/raw.csv", "results/out", "results/out/a", "results/old-link/a", "Makefile", "pyproject.toml"),
        *("../far/a", "results/../../far/a", str(tmp_path / "far/a"), ".noria-up-1/far/a", "data/\0", ""),
        ("results/program", 3, 0o755, ""),
        ("results/link", 3, 0o777, "/etc"),
        ("profiles", FOLDER, 0o755, ""),
        ("data/raw.csv", REMOVED, 0, ""),
        ("data", REMOVED, 0, ""),
    ]
    assert _take(UndeclaredFiles(), [*harmful, "results/a.csv"]).returned == {"results/a.csv"}
    after = {name: one for name, one in tree_of(tmp_path).items() if "side_folder" not in name}
    after = {name: one for name, one in after.items() if ".snakemake" not in name}
    assert after == before | {"own/results/a.csv": after["own/results/a.csv"]}


def test_a_returned_file_is_replaced_until_the_user_edits_it():
    _take(UndeclaredFiles(), ["results/a"])
    assert _take(UndeclaredFiles(), ["results/a"], text="two").returned
    assert Path("results/a").read_text() == "two"
    Path("results/a").write_text("own")
    os.utime("results/a", (1, 1))
    for appended in [], ["results/a"]:
        assert _take(UndeclaredFiles(), ["results/a"], appended=appended).lost == ["results/a"]
    assert Path("results/a").read_text() == "own"


def test_a_file_of_two_simultaneous_jobs_returns_only_if_they_agree():
    undeclared = UndeclaredFiles()
    _take(undeclared, ["results/a"])
    assert _take(undeclared, ["results/a"], turn=0).clashed == ["results/a"]
    assert Path("results/a").read_text() == "new"
    assert _take(undeclared, ["results/a"], turn=0, text="two").clashed == ["results/a"]
    assert not Path("results/a").exists()
    assert undeclared.holds("results/a")


def test_a_miner_can_ask_only_for_what_the_workflow_offers():
    offered = ["tracked/a", "named/a", "deep/meta.csv", "configured/a", "given/a", "given/.zarray"]
    kept = ["patients.csv", "named/raw", "named/.env", "named/token", "named/key", "given/.git/config"]
    _write(dict.fromkeys([*offered, *kept], "x") | {"named/key": '{"crypto": {"kdf": "scrypt"}}'})
    jobs = Job(input=["given"], output=[], is_local=False), Job(input=["named/raw"], output=[], is_local=True)
    files = _files(UndeclaredFiles(), *jobs, folder="configured/")
    words = {"named", "meta.csv"}
    assert [name for name in offered + kept if files.is_offered(name, words, {"tracked/a"})] == offered


def test_a_miner_causes_only_so_many_repeats_and_names_only_listed_paths():
    job = SimpleNamespace(jobid=1, name="rule")
    listing = [("a", 1, 0o644, 0), ("b", 1, 0o644, 0), ("huge", 1 << 30, 0o644, 0), ("d", FOLDER, 0o755, 0)]
    paths = MissedPaths()

    def learn(**attributes):
        error = RuntimeError()
        vars(error).update({"files": [], "folders": [], "programs": []} | attributes)
        return paths.learn(job, missed_by(error), {"listing": listing, "expected": []}, lambda _: True)

    lies = [
        {"files": ["/etc/passwd"]},
        {"files": ["d"]},
        {"folders": ["/"]},
        {"folders": ["a"]},
        {"files": 1},
    ]
    assert not any(learn(**lie) for lie in lies)
    assert sum(learn(files=["a"]) for _ in range(2 * REPEATS_MAX)) == REPEATS_MAX
    assert paths.of(job) == paths.of(SimpleNamespace(jobid=2, name="rule")) == {"a", "b"}
