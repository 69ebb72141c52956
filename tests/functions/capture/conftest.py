"""Fixtures that the tests of captured functions share."""

import os

import pytest


@pytest.fixture(autouse=True)
def without_the_cases_variables():
    """Remove the variables that a case's module has set, of which the calls of later tests would warn."""
    yield
    for name in [name for name in os.environ if name.startswith("CASE_")]:
        del os.environ[name]
