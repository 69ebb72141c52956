"""How a job's undeclared files and variables are guessed and noticed."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from noria.jail.usage import disk_bytes
from noria.workflows.errors import RuleRefused
from noria.workflows.files.inputs import named_paths, words_of
from noria.workflows.jail import stand_ins
from noria.workflows.jail.orders import FOLDER, UNLISTED
from noria.workflows.jail.stand_ins import StandIns
from noria.workflows.software.variables import refuse_read, refuse_set, sent_variables

MAPS = """import mmap; file = open("f", "r+b"); mmap.mmap(file.fileno(), 0)[:]"""


@pytest.fixture(autouse=True)
def _folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RULE_WORD", "word")


@pytest.mark.skipif(sys.platform != "linux", reason="needs inotify")
@pytest.mark.parametrize("size", [2, 100_000])
@pytest.mark.parametrize(
    ("command", "is_used"),
    [
        (f"{sys.executable} -c '{MAPS}'", True),
        ("printf X | dd of=f conv=notrunc; cat f > out", True),
        ("echo more >> f; mv f out", True),
        ("echo more >> f; sed -i 1ia f", True),
        ("ln f out", True),
        ("cp --sparse=always --reflink=auto f out", True),
        ("echo new > f; cat f > out", False),
        ("echo new > g; mv g f", False),
        ("test -s f; ls -l; rm f", False),
    ],
)
def test_a_stand_in_tells_whether_its_content_has_mattered(command, is_used, size):
    stand_ins = StandIns()
    try:
        stand_ins.lay([("f", size, 0o644, 0)])
        subprocess.run(["sh", "-ec", command], check=True, capture_output=True, timeout=60)
        assert stand_ins.used() == ["f"] * is_used
    finally:
        stand_ins.remove()


@pytest.mark.skipif(sys.platform != "linux", reason="needs inotify")
@pytest.mark.parametrize(
    ("command", "is_appended", "is_used"),
    [
        ("echo more >> f; echo more >> f", True, False),
        ("echo more >> f; wc -l f", False, True),
        ("echo more >> f; mv f out", False, True),
        ("echo more >> f; ln f out", False, True),
        ("printf X | dd of=f conv=notrunc", False, True),
        ("echo new > f", False, False),
    ],
)
def test_a_job_may_only_append_to_an_earlier_jobs_file(command, is_appended, is_used):
    stand_ins = StandIns()
    try:
        stand_ins.lay([("f", 100, 0o644, 0)], ["f"])
        subprocess.run(["sh", "-ec", command], check=True, capture_output=True, timeout=60)
        assert stand_ins.used() == ["f"] * is_used
        assert stand_ins.appended() == ({"f": 100} if is_appended else {})
    finally:
        stand_ins.remove()


@pytest.mark.skipif(sys.platform != "linux", reason="needs inotify")
def test_a_search_that_passes_an_unlisted_folder_is_noticed_but_the_miners_count_is_not(monkeypatch):
    laid = StandIns("/dev/shm", ".")
    try:
        laid.lay([(".git/refs", UNLISTED, 0, 0), (".git", FOLDER, 0o755, 0)])
        assert disk_bytes([Path.cwd()])
        if stand_ins.notes_listings("."):
            assert laid.entered() == []
        with monkeypatch.context() as disk:
            disk.setattr(stand_ins, "notes_listings", lambda _: False)
            assert laid.entered() == [".git"]
        subprocess.run(["find", "."], check=True, capture_output=True, timeout=60)
        assert laid.entered() == [".git"]
    finally:
        laid.remove()


def test_code_that_a_rule_has_made_chooses_no_upload():
    Path("made.py").write_text('"patients.csv"')
    Path("patients.csv").touch()
    assert "patients.csv" in named_paths(["made.py"], [], [], lambda _: False).files
    assert named_paths(["made.py"], [], [], lambda _: True).files == {"made.py"}


def test_the_home_folder_may_have_braces():
    assert "$HOME/.rc" in words_of("cat ${HOME}/.rc")


@pytest.mark.parametrize(
    ("refuse", "code"),
    [
        (refuse_read, "print $ENV{RULE_WORD}"),
        (refuse_read, "printenv RULE_WORD"),
        (refuse_set, 'import os\nos.environ["RULE_WORD"] = "word"'),
        (refuse_set, "os.environ.setdefault('RULE_WORD', 'word')"),
    ],
)
def test_a_variable_must_be_declared(refuse, code):
    refuse([code], {"RULE_WORD"})
    with pytest.raises(RuleRefused, match="--envvars RULE_WORD"):
        refuse([code], ())


def test_a_snakefile_may_read_a_variable():
    refuse_set(['word = os.environ["RULE_WORD"]\n# os.environ["RULE_WORD"] = ""'], ())


def test_jobs_get_settings_but_no_secret_path_or_unknown_variable(monkeypatch):
    sent = {"MKL_CBWR": "AVX2", "OWN_FOLDER": "/data"}
    kept = {"TF_TOKEN_host": "x", "R_LIBS": "/lib", "OWN_KEY": "x", "R_HUB": "ghp_" + "a1B2" * 9}
    monkeypatch.setattr(os, "environ", sent | kept | {"DATABASE": "x"})
    assert sent_variables(['os.environ["OWN_FOLDER"] = f\nos.environ["OWN_KEY"] = k']) == sent
