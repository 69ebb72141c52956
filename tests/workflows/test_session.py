"""A job gets what its code takes from the user's shell, or the user is told."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from noria.workflows.errors import RuleRefused
from noria.workflows.software.session import UserSession
from tests.native.jails import require_jail
from tests.workflows.running import IN_JAIL, project_with, snakemake

RULES = """
    rule inherits:
        output: "inherits"
        shell: "python3 seeded.py > {output}; python3 -c 'import inline' >> {output}"
    rule counts:
        output: "counts"
        shell: "env | grep -E '^(MC_CORES|(NUMBA|OMP)_NUM_THREADS)=' | sort > {output}"
    rule sites:
        output: "sites"
        shell: "python3 -c 'import site, sys; print(set(sys.path) & set(site.getsitepackages()))' > {output}"
    rule asks:
        output: "asks"
        shell: "python3 -c 'import os; print(os.cpu_count())' > {output}"
    rule configured:
        output: "configured"
        shell: "python3 configured.py > {output}"
"""
FILES = {
    "seeded.py": 'import importlib, os\nKEY = "LAB_SEED"\n'
    'print(os.getenv(KEY), importlib.import_module("lab").X)',
    "configured.py": 'from pathlib import Path\nprint((Path.home() / ".config" / "lab.ini").read_text())',
    "../modules/lab/__init__.py": "X = 7",
    "../modules/inline.py": "print('inline')",
    "../modules/unused/deep/a.txt": "",
    "../home/.config/lab.ini": "1",
}


def test_variables_and_loose_modules_travel_but_settings_are_named(tmp_path):
    require_jail()
    folder = project_with(tmp_path, RULES, FILES)
    session = {"LAB_SEED": "3", "PYTHONPATH": str(tmp_path / "modules"), "HOME": str(tmp_path / "home")}
    session |= {"TZ": "Asia/Tokyo", "NUMBA_NUM_THREADS": "5", "OMP_NUM_THREADS": "5"}
    rules = "inherits", "counts", "configured", "sites", "asks"
    done = snakemake(folder, *rules, *IN_JAIL, "--keep-going", **session)
    assert (folder / "inherits").exists(), done.stdout
    assert (folder / "inherits").read_text() == "3 7\ninline\n"
    assert (folder / "counts").read_text() == "NUMBA_NUM_THREADS=5\nOMP_NUM_THREADS=1\n"
    assert "configured failed on Noria: it reads your settings in '~/.config/lab.ini'" in done.stdout
    assert "cannot run asks: its code asks for the number of cores with cpu_count" in done.stdout
    assert (folder / "sites").read_text() == "set()\n"
    assert "SandboxWarning" not in done.stdout
    assert "runs again" not in done.stdout
    done = snakemake(folder, "asks", *IN_JAIL, "--noria-any-cores")
    assert done.returncode == 0, done.stdout


def _session_of(tmp_path, monkeypatch, files, text=""):
    """Return what a job gets that runs `text` and the first of some files. A rule writes ``made.py``."""
    monkeypatch.chdir(project_with(tmp_path, "", files))
    session = UserSession(SimpleNamespace(included=[]), (), lambda name: name == "made.py")
    return session.of_job([text], list(map(Path, files))[:1], ())


@pytest.mark.parametrize(
    "files",
    [
        {"a.sh": "echo ${MODEL_PATH:-none}"},
        {"a.py": "import helper", "helper.py": "os.getenv('MODEL_PATH')"},
        {"a.R": "source('R/b.R')", "R/b.R": "source('c.R')", "R/c.R": "Sys.getenv('MODEL_PATH')"},
    ],
)
def test_a_path_in_a_variable_is_refused_in_helpers_too(tmp_path, monkeypatch, files):
    monkeypatch.setenv("MODEL_PATH", "/models/large")
    with pytest.raises(RuleRefused, match="--envvars MODEL_PATH"):
        _session_of(tmp_path, monkeypatch, files)


def test_a_path_in_the_project_travels_and_all_others_are_named_at_once(tmp_path, monkeypatch):
    monkeypatch.setenv("PLOTS", f"{tmp_path}/project/plots")
    assert "PLOTS" in _session_of(tmp_path, monkeypatch, {}, "ls $PLOTS").variables
    monkeypatch.setenv("ABOVE", f"{tmp_path}/project/..")
    monkeypatch.setenv("BOTH", f"{tmp_path}/project/a:/models")
    with pytest.raises(RuleRefused, match="--envvars ABOVE BOTH, or"):
        _session_of(tmp_path, monkeypatch, {}, "ls $PLOTS $ABOVE $BOTH")


def test_a_script_that_only_a_comment_names_needs_no_variable(tmp_path, monkeypatch):
    monkeypatch.setenv("GH_TOKEN", "x")
    files = {"a.py": "# 'upload.sh' publishes this", "upload.sh": "echo $GH_TOKEN"}
    assert "GH_TOKEN" not in _session_of(tmp_path, monkeypatch, files).variables


def test_arithmetic_and_lists_of_options_get_their_variables(tmp_path, monkeypatch):
    monkeypatch.setenv("SEED", "7")
    monkeypatch.setenv("JAVA_TOOL_OPTIONS", "-Djava.io.tmpdir=/scratch -Duser.language=de")
    variables = _session_of(tmp_path, monkeypatch, {}, "echo $((1 + SEED))").variables
    assert (variables["SEED"], variables["JAVA_TOOL_OPTIONS"]) == ("7", "-Duser.language=de")


def test_code_that_a_miner_has_written_chooses_no_modules(tmp_path, monkeypatch):
    files = {"a.py": "import made", "made.py": "import patients", "patients/table.csv": ""}
    assert _session_of(tmp_path, monkeypatch, files).imports == {"made"}
