"""Random modules give their native results in the sandbox, or are refused with a reason."""

import itertools
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings

from noria import LocalExecutor
from tests.cases import CASES
from tests.client.runtime import python_runtime
from tests.functions.comparison.case import load, load_cells, outcome_of
from tests.functions.comparison.generated import Module, modules
from tests.functions.comparison.guest_server import GuestServer

NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def executor() -> Iterator[LocalExecutor]:
    with LocalExecutor(1, runtime=python_runtime(), progress=False, trust_results=True) as executor:
        yield executor


def check(module: Module, away: GuestServer | LocalExecutor, folder: Path) -> None:
    name = f"generated_{next(NUMBERS)}"
    loaded = load_cells(name, module.source) if module.is_notebook else load(name, module.source, folder)
    try:
        if isinstance(away, GuestServer):
            there = outcome_of(lambda: away.call(loaded.call, *loaded.GIVEN))
        else:
            there = outcome_of(lambda: away.submit(loaded.call, *loaded.GIVEN).result())
    finally:
        del sys.modules[name]
    if not there.is_refused(module.refusable):
        here = outcome_of(lambda: loaded.call(*loaded.GIVEN))
        assert there.description == here.description
        assert there.frames == here.frames


@settings(
    max_examples=25 if CASES == 1 else 50 * CASES,
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
)
@given(modules())
@pytest.mark.long
def test_random_modules_in_a_process(guest: GuestServer, tmp_path: Path, module: Module) -> None:
    check(module, guest, tmp_path)


@pytest.mark.soak
@settings(
    max_examples=25 * CASES, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow]
)
@given(modules())
def test_random_modules_in_the_sandbox(executor: LocalExecutor, tmp_path: Path, module: Module) -> None:
    check(module, executor, tmp_path)
