"""Programs written for the latest release still find all that they use."""

import json
from pathlib import Path

import pytest

from tests.compatibility.names.surface import Surface, broken, surface

REMOVED = [
    "commands: noria deploy no longer takes --node-modules",
    "commands: noria deploy no longer takes --keep-home",
    "python: noria.NativeExecutor.submit_command takes no nonce any more",
]
"""What has gone on purpose. The change log gives each its upgrade step."""
INTERNAL = ("python: noria.PoolIterator.receive ", "python: noria.PoolResult.receive ")
"""Only a pool calls these methods, and no document has shown them."""


@pytest.mark.long
def test_everything_of_the_release_is_there() -> None:
    released = json.loads(Path(__file__).with_name("surface.json").read_text())
    found = broken(released, surface())
    assert [each for each in found if each not in REMOVED and not each.startswith(INTERNAL)] == []


CALL = [["fn", "either", "required"], ["size", "name", "optional"]]


@pytest.mark.parametrize(
    ("kind", "old", "new", "problem"),
    [
        ("python", CALL, [*CALL, ["more", "either", "optional"]], None),
        ("python", CALL, [*CALL, ["more", "either", "required"]], "needs more now"),
        ("python", CALL, CALL[:1], "takes no size any more"),
        ("python", CALL, [["function", "either", "required"], CALL[1]], "takes fn no longer as argument 1"),
        ("python", CALL, None, "cannot be called any more"),
        ("commands", {"--map": False}, {"--map": False, "--text": False}, None),
        ("commands", {"--map": False}, {"--text": False}, "no longer takes --map"),
        ("commands", {"--map": False}, {"--map": True}, "needs --map now"),
        ("rpc", [["block", False]], [["block", False], ["more", False]], None),
        ("rpc", [["block", False]], [["block", True]], "needs more parameters"),
        ("rpc", [["block", False]], [["number", False]], "takes other parameters"),
    ],
)
def test_a_change_that_breaks_programs_is_found(
    kind: str, old: object, new: object, problem: str | None
) -> None:
    before: Surface = {kind: {"name": old}}
    found = broken(before, {kind: {"name": new}})
    assert any(problem in each for each in found) if problem else found == []


def test_a_name_that_is_gone_is_found() -> None:
    assert broken({"settings": {"peers": "int"}}, {"settings": {}}) == ["settings: peers is gone"]
