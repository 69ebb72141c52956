"""Small modules of every kind give the same results in the sandbox as natively."""

import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import ModuleType
from typing import Any, Final, TypeAlias

import pytest

from noria import LocalExecutor
from tests.client.runtime import python_runtime
from tests.functions.comparison import (
    abstract_classes,
    attributes,
    changed_objects,
    class_kinds,
    class_values,
    data,
    data_classes,
    enumerations,
    exceptions,
    functions,
    identity,
    indirect_state,
    library_errors,
    lookups,
    named_tuples,
    sharing,
    subclasses,
)
from tests.functions.comparison.case import Case, importable, load, load_cells, outcome_of, parts_of
from tests.functions.comparison.description import described
from tests.functions.comparison.guest_server import GuestServer

GROUPS: Final = (
    abstract_classes,
    changed_objects,
    class_values,
    class_kinds,
    data_classes,
    enumerations,
    functions,
    identity,
    indirect_state,
    library_errors,
    lookups,
    named_tuples,
    sharing,
    subclasses,
    exceptions,
    data,
)
CASES: Final = [
    *(case for group in GROUPS for case in group.CASES),
    *exceptions.CASES_OF_SYSTEM,
]
OBJECTS: Final = attributes.CASES
SANDBOX_STEP: Final = 3
"""CI runs every third module in the sandbox, and only the others in a process."""

Call: TypeAlias = Callable[..., Any]


@pytest.fixture(scope="module")
def executor() -> Iterator[LocalExecutor]:
    with LocalExecutor(1, runtime=python_runtime(), progress=False, trust_results=True) as executor:
        yield executor


@pytest.fixture(autouse=True)
def default_excepthook(monkeypatch: pytest.MonkeyPatch) -> None:
    """Remove the hook that Typer installs in other tests: a `Thread` refers to it, and it cannot be sent."""
    monkeypatch.setattr(sys, "excepthook", sys.__excepthook__)


def check(case: Case, module: ModuleType, away: Call) -> None:
    """Run the call remotely, then natively, and compare both with the expected result."""
    names = vars(module)
    function, positional, named = parts_of(case.call, names)
    there = outcome_of(lambda: away(function, *positional, **named))
    if there.is_refused(case.refusable):
        return
    seen = described(there.look(case.look, names))
    here = outcome_of(lambda: function(*positional, **named))
    wanted = described(eval(case.want, names))
    assert described(here.look(case.look, names)) == wanted
    assert seen == wanted
    assert case.is_partial or there.description == here.description
    assert there.frames == here.frames


@pytest.mark.long
@pytest.mark.parametrize(
    "case",
    [
        pytest.param(case, marks=() if at % SANDBOX_STEP else pytest.mark.soak)
        for at, case in enumerate(CASES)
    ],
    ids=lambda case: case.name.removeprefix("case_"),
)
def test_a_module_in_a_process(case: Case, guest: GuestServer, tmp_path: Path) -> None:
    with importable(tmp_path, case.others):
        check(case, load(case.name, case.source, tmp_path), guest.call)


# This form differs from the module's only in where the source is found, so CI runs every fifth case.
@pytest.mark.parametrize(
    "case",
    [pytest.param(case, marks=pytest.mark.soak if at % 5 else ()) for at, case in enumerate(CASES)],
    ids=lambda case: case.name.removeprefix("case_"),
)
@pytest.mark.long
def test_cells_of_a_notebook_in_a_process(case: Case, guest: GuestServer, tmp_path: Path) -> None:
    with importable(tmp_path, case.others):
        check(case, load_cells(case.name, case.source), guest.call)


@pytest.mark.sampled(SANDBOX_STEP)
@pytest.mark.parametrize("case", [*CASES, *OBJECTS], ids=lambda case: case.name.removeprefix("case_"))
@pytest.mark.long
# Unrelated cases share the executor, and some seed their generators alike.
@pytest.mark.filterwarnings("ignore::noria.client.random_streams.RepeatedRandomNumbers")
def test_a_module_in_the_sandbox(case: Case, executor: LocalExecutor, tmp_path: Path) -> None:
    def call(function: Call, *given: object, **named: object) -> object:
        return executor.submit(function, *given, **named).result()

    with importable(tmp_path, case.others):
        check(case, load(case.name, case.source, tmp_path), call)
