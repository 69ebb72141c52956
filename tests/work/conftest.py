"""Fixtures for the tests of the work package."""

import decimal
from collections.abc import Iterator

import pytest


@pytest.fixture(scope="module")
def default_decimal_context() -> Iterator[None]:
    """Undo the precision that importing Vyper sets, which would become part of every capture."""
    with decimal.localcontext(decimal.Context()):
        yield
