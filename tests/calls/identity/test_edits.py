"""An edit that changes what a process computes changes the identity, and comments and moves do not."""

import pytest

from noria import LocalExecutor
from noria.client.resume.identity.fingerprint import CONSEQUENCES
from noria.client.resume.identity.sandbox import SandboxIdentities
from tests.calls.identity.edits import EDITS, IMPORTS, version
from tests.calls.identity.programs import differences, run, with_comments
from tests.native.jails import require_jail

pytestmark = pytest.mark.timeout(600)

UNREACHED = "def plot():\n    return 0\n"


def records_of(folder, *, is_edited=False, is_moved=False, **how):
    folder.mkdir()
    cells = [IMPORTS]
    for name, edit in EDITS.items():
        for file, content in edit.files:
            text = version(content, is_edited=is_edited)
            if is_moved and file.endswith(".py"):
                text = with_comments(text) + UNREACHED * (file == "tools.py")
            (folder / file).parent.mkdir(exist_ok=True)
            (folder / file).write_text(text)
        cell = "item = 0\n" + version(edit.text, is_edited=is_edited)
        cells += [cell, UNREACHED, with_comments(cell)] if is_moved else [cell]
        cells.append(version(f"probe.check({name!r}, '', f, item, {edit.options})", is_edited=is_edited))
    return run(folder, cells, is_moved=is_moved, **how)


@pytest.mark.long
@pytest.mark.parametrize("is_notebook", [False, pytest.param(True, marks=pytest.mark.soak)])
def test_only_real_edits_are_changes_and_each_is_named(tmp_path, is_notebook):
    first = records_of(tmp_path / "project", is_notebook=is_notebook)
    (tmp_path / "project").rename(tmp_path / "old")
    edited = records_of(tmp_path / "project", is_edited=True, is_notebook=is_notebook)
    moved = records_of(tmp_path / "moved", is_moved=True, is_notebook=is_notebook)

    faults = []
    for name, edit in EDITS.items():
        assert "" != first[name]["result"] != edited[name]["result"] != "", name
        for tier in edit.tiers:
            changed = differences(first[name][tier], edited[name][tier])
            causes = [part for part in changed if part not in CONSEQUENCES]
            if not changed or (edit.part and causes != [edit.part]):
                faults.append(f"{tier}, {name}: the edit changes {changed}")
            if not edit.reads_layout and (changed := differences(first[name][tier], moved[name][tier])):
                faults.append(f"{tier}, {name}: the move changes {changed}")
    assert not faults, "\n".join(faults)


@pytest.mark.soak
def test_a_resumed_executor_reuses_a_result_after_a_move_and_never_after_an_edit(tmp_path, science):
    require_jail()
    first = records_of(tmp_path / "project", probe="resuming.py")
    (tmp_path / "project").rename(tmp_path / "old")
    edited = records_of(tmp_path / "project", is_edited=True, probe="resuming.py")
    moved = records_of(tmp_path / "moved", is_moved=True, probe="resuming.py")

    faults = []
    for name, edit in EDITS.items():
        for tier in edit.tiers:
            if edited[name][tier]["is_reused"]:
                faults.append(f"{tier}, {name}: reused after the edit")
            if not edit.reads_layout and moved[name][tier] != first[name][tier] | {"is_reused": True}:
                faults.append(f"{tier}, {name}: {first[name][tier]}, but {moved[name][tier]} after the move")
    assert not faults, "\n".join(faults)


def test_a_comment_does_not_make_a_call_count_as_drawing():
    def commented():
        return 1  # Not random.

    def drawing():
        return __import__("random").random()

    with LocalExecutor(1) as executor:
        identities = SandboxIdentities(executor._backend.sandbox)
        assert [identities.of(each).may_draw for each in (commented, drawing)] == [False, True]
