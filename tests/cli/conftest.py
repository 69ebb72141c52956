"""Fixtures shared by the command-line tests."""

import pytest

from tests.client.runtime import python_runtime


@pytest.fixture(scope="module")
def runtime() -> None:
    """Require the Python runtime."""
    python_runtime()
