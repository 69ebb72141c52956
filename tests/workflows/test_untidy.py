"""Rules that read and write more than they declare, and miners that lie about it."""

import os
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest
import snakemake.api as _api  # noqa: F401 - Snakemake allows its imports only in this order

from noria.workflows.files.graph import WorkflowFiles
from noria.workflows.files.listing import list_project
from noria.workflows.files.misses import REPEATS_MAX, MissedPaths, missed_by
from noria.workflows.files.side_files import SideFiles, WriteRight, note_scratch
from noria.workflows.files.undeclared import SCRATCH_MAX, UndeclaredFiles
from noria.workflows.jail.orders import FOLDER, REMOVED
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
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))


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
    assert "reports has written, changed or removed 'results/lost-link' without declaring that" in done.stdout
    assert done.stdout.count("without declaring") == 1
    assert not list(tmp_path.glob("2/.snakemake/noria/side-*"))


DETAILS = """
    rule looks:
        input: "out/tree", "out/flag1", "out/flag2"
        output: "out/seen"
        shell: "(find out -mtime +99 | sort; cat out/late; sort out/rows; git rev-parse HEAD) > {output}"
    rule appends:
        input: "out/tree"
        output: touch("out/flag{n}")
        shell: "echo {wildcards.n} >> out/rows; sleep 0.{wildcards.n}"
    rule makes:
        output: directory("out/tree")
        run:
            shell("mkdir {output}; mkdir -m 700 out/private; touch -d 2001-01-01 {output}/old out/old")
            shell("echo {workflow.cores} > out/rows; chmod 444 out/old; echo new > out/earlier")
            shell("(sleep 0.5; echo late > out/late) > /dev/null 2>&1 &")
    rule odd:
        output: touch("odd")
        shell: "touch out/$'a\\\\r'.txt"
    rule rewrites:
        output: touch("rewrites")
        shell: "echo new > table.csv"
    rule reads_here:
        input: "rewrites"
        output: "reads_here"
        localrule: True
        shell: "cp table.csv {output}"
    rule explains:
        output: "explains"
        shell: "echo the reason > out/tool.err; false"
"""


@pytest.mark.long
def test_the_details_of_undeclared_files_return_or_fail_their_job(tmp_path):
    require_jail()
    folder = project_with(tmp_path, DETAILS, {"out/earlier": "old\n", "table.csv": "old\n"})
    commit = (
        "git init -q && git -c user.name=a -c user.email=a@a commit -qm a --allow-empty; git rev-parse HEAD"
    )
    head = subprocess.check_output(commit, shell=True, cwd=folder, text=True, timeout=60)
    words = "looks", "odd", "reads_here", "explains", "--keep-going", "--cores", "2", "--noria-files", ".git"
    done = snakemake(folder, *words, *IN_JAIL, "--noria-without=~/.gitconfig,~/.config/git")
    assert (folder / "out/seen").exists(), done.stdout
    assert (folder / "out/seen").read_text() == f"out/old\nout/tree/old\nlate\n1\n2\n2\n{head}"
    assert [(folder / name).stat().st_mode & 0o777 for name in ("out/private", "out/old")] == [0o700, 0o444]
    assert (folder / "out/earlier").read_text() == "new\n"
    assert "odd failed on Noria: it writes 'out/a\\r.txt'" in done.stdout
    assert "rewrites failed on Noria: it has rewritten 'table.csv'" in done.stdout
    assert "out/tool.err:\n| the reason" in done.stdout


class Job(SimpleNamespace):
    __hash__ = object.__hash__
    is_norun = False

    def products(self):
        return self.output


def _files(undeclared: UndeclaredFiles, *jobs: Job, **config: str) -> WorkflowFiles:
    rule = SimpleNamespace(is_producer=lambda name: name == "results/old-link", conda_env=None)
    workflow = SimpleNamespace(config=config, rules=[rule], included=[], configfiles=[])
    workflow.executor_settings = SimpleNamespace(conda=None)
    workflow.checkpoints = SimpleNamespace(created_output=set())
    dag = SimpleNamespace(jobs=jobs, workflow=workflow, needrun=lambda _: False)
    return WorkflowFiles(dag, undeclared)


def _write(files: dict[str, str]) -> None:
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def _take(undeclared, changes, *, text="new", turn=None, appended=(), listed=None):
    """Take a report of some changes, as from a job whose code names all the harmful places."""
    files = _files(
        undeclared, Job(input=["data/raw.csv"], output=["results/out", "data/out"], is_local=False)
    )
    words = {"Snakefile", "workflow", "profiles", "envs", ".Rprofile", "venv", "data"}
    _write({f"../side_folder/{index}": text for index in range(len(changes))})
    rows = [change if isinstance(change, tuple) else (change, 3, 0o644, "") for change in changes]
    report = {"changes": rows, "appended": list(appended), "remoded": {}, "times": {}}
    turn = undeclared.turn if turn is None else turn
    listed = list_project([], [], set()).rows if listed is None else listed
    taken = SideFiles(undeclared, report, turn, listed, lambda name: files.right_to(name, words, set()))
    taken.take(Path("../side_folder"))
    return taken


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
        *("results/a.ipynb", "results/a.qmd", "results/HEAD", "data-1.dist-info/RECORD", "data/" + "a" * 256),
        ("results/" + "a/" * 1500 + "a", FOLDER, 0o755, ""),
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


def test_an_outside_product_is_known_in_either_spelling():
    far = str(Path.cwd().parent / "far.py")
    files = _files(UndeclaredFiles(), Job(input=[], output=["../made.py", far], is_local=False))
    assert files.is_written(str(Path.cwd().parent / "made.py"))
    assert files.is_written("../far.py")
    assert not files.is_written("../own.py")


def test_a_miner_removes_only_the_folders_that_it_has_made():
    Path("../empty").mkdir()
    undeclared = UndeclaredFiles()
    for size in FOLDER, FOLDER, REMOVED:
        _take(undeclared, [(name, size, 0o755, "") for name in ("../empty", "data/made")])
        assert Path("data/made").exists() == (size == FOLDER)
    assert Path("../empty").exists()


def test_what_lies_behind_a_link_among_the_results_is_no_result():
    _write({"data/raw.csv": "old", "results/a": ""})
    Path("results/raw").symlink_to(Path("data").absolute())
    _take(UndeclaredFiles(), ["results/raw/raw.csv"])
    assert Path("data/raw.csv").read_text() == "old"


def test_a_side_folder_that_is_a_link_has_no_files():
    Path("../side_folder").symlink_to(Path.cwd())
    assert not _take(UndeclaredFiles(), ["results/a"]).returned
    assert Path("0").exists()


def test_a_returned_file_is_replaced_until_the_user_edits_it():
    _take(UndeclaredFiles(), ["data/a"])
    assert _take(UndeclaredFiles(), ["data/a"], text="two").returned
    assert Path("data/a").read_text() == "two"
    Path("data/a").write_text("own")
    os.utime("data/a", (1, 1))
    for appended in [], ["data/a"]:
        assert _take(UndeclaredFiles(), ["data/a"], appended=appended).lost == ["data/a"]
    assert Path("data/a").read_text() == "own"


def test_an_old_result_is_replaced_through_the_backups(tmp_path):
    _write({"results/a": "old", "results/b": "older", "results/tool": "true"})
    Path("results/tool").chmod(0o755)
    taken = _take(UndeclaredFiles(), ["results/a", ("results/b", REMOVED, 0, ""), "results/tool"])
    assert (taken.returned, taken.stale) == ({"results/a"}, ["results/tool"])
    assert sorted(path.name for path in Path("results").iterdir()) == ["a", "tool"]
    assert sorted(path.read_text() for path in tmp_path.glob("state/**/results/*")) == ["old", "older"]


def test_a_file_of_two_simultaneous_jobs_returns_only_if_they_agree():
    undeclared = UndeclaredFiles()
    _take(undeclared, ["results/a"])
    assert _take(undeclared, ["results/a"], turn=0).clashed == ["results/a"]
    assert Path("results/a").read_text() == "new"
    assert _take(undeclared, ["results/a"], turn=0, text="two").clashed == ["results/a"]
    assert not Path("results/a").exists()
    assert undeclared.holds("results/a")


def test_the_last_of_rs_unnamed_plots_stays():
    _write({"Rplots.pdf": "local"})
    undeclared = UndeclaredFiles()
    for text in "one", "two":
        assert _take(undeclared, ["Rplots.pdf"], turn=0, text=text).returned
    assert Path("Rplots.pdf").read_text() == "two"
    files = _files(undeclared, Job(input=["Rplots.pdf"], output=["a"], is_local=False))
    assert files.right_to("Rplots.pdf", set(), set()) == WriteRight.ADD


def test_a_checkpoint_that_exchanges_jobs_changes_what_is_made():
    files = _files(UndeclaredFiles(), Job(input=[], output=["before"], is_local=False))
    files._dag.jobs = [Job(input=[], output=["after"], is_local=False)]
    files._dag.workflow.checkpoints.created_output.add("checked")
    files.update()
    assert files.is_made("after")


def test_a_miner_cannot_pile_up_scratch_files():
    undeclared = UndeclaredFiles()
    _take(undeclared, ["Makefile"])
    for job in range(12):
        left = [(f"/tmp/left-{job}/{number}", 1, 0o644, "") for number in range(5000)]
        note_scratch(undeclared, [("/tmp/\0", 1, 0, ""), ("Makefile", 1, 0, ""), *left], "product")
    listing = list_project([], [], set())
    undeclared.amend(listing, [])
    assert len(listing.rows) == SCRATCH_MAX + 1
    assert undeclared.holds("Makefile")


def test_a_file_that_another_run_has_written_meanwhile_stays():
    _write({"results/a": "other"})
    assert _take(UndeclaredFiles(), ["results/a"], listed=[]).clashed == ["results/a"]
    assert Path("results/a").read_text() == "other"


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
        return paths.learn(job, missed_by(error), listing, [], lambda _: True, {})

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
