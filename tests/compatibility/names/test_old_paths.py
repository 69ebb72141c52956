"""Every module of a release (``modules-*.txt``) imports under its path of that time."""

import pickle
import subprocess
import sys
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

import pytest

from noria.old_paths import FORMER_NAMES, MOVED, new_path

RECORDS = Path(__file__).parent.glob("modules-*.txt")
RELEASED = sorted({name for record in RECORDS for name in record.read_text().split()})
ONLY_IN_GUESTS = ("noria.native.kit.results", "noria.native.kit.runner", "noria.work.results_guest")
SPLIT = [old for old, new in MOVED.items() if len(new) > 1 or new[0].startswith(f"{old}.")]


def test_each_moved_module_is_the_same_object_under_both_paths():
    moved = {old: new for old in RELEASED if (new := new_path(old)) and old not in SPLIT}
    assert len(moved) > 300
    for old in ONLY_IN_GUESTS:
        assert find_spec(old).origin == find_spec(moved.pop(old)).origin
    assert [old for old, new in moved.items() if import_module(old) is not import_module(new)] == []
    assert all(import_module(old).__spec__.name == new for old, new in moved.items())


def test_no_other_module_is_gone():
    source = Path(import_module("noria").__file__).parents[1]
    kept = [source / name.replace(".", "/") for name in RELEASED if not new_path(name)]
    assert [path for path in kept if not path.is_dir() and not path.with_suffix(".py").exists()] == []


@pytest.mark.parametrize("old", SPLIT)
def test_a_module_that_was_split_supplies_the_names_of_its_parts(old):
    names = {}
    exec(f"from {old} import *", names)
    own = {
        name: value
        for part in reversed(MOVED[old])
        for name, value in vars(import_module(part)).items()
        if getattr(value, "__module__", "") == part and not name.startswith("_")
    }
    assert own
    assert [name for name, value in own.items() if names.get(name) is not value] == []


@pytest.mark.parametrize("module", FORMER_NAMES)
def test_a_name_that_has_left_its_module_still_imports_from_there(module):
    names = {}
    exec(f"from {module} import *", names)
    for row in FORMER_NAMES[module]:
        name, _, target = row.partition("=")
        home, _, new_name = target.partition(":")
        assert names[name] is vars(import_module(f"noria.{home}"))[new_name or name]
    assert not hasattr(import_module(module), "nothing")


@pytest.mark.parametrize("name", ["noria.nothing", "noria.client.child.nothing", "noria.cli.job.nothing"])
def test_a_module_that_never_existed_is_still_missing(name):
    with pytest.raises(ModuleNotFoundError):
        import_module(name)


def test_a_pickle_may_name_an_old_path():
    assert (
        pickle.loads(b"cnoria.client.child.errors\nLeftOut\n.").__module__ == "noria.childchain.client.errors"
    )


@pytest.mark.long
def test_an_old_path_runs_as_a_program():
    command = [sys.executable, "-m", "noria.cli.network_node"]
    assert subprocess.run(command, input=b"[]\n", capture_output=True, timeout=120).returncode == 0
