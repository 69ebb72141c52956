"""Fixtures that run captured functions."""

from collections.abc import Iterator

import pytest

from tests.functions.comparison.guest_server import GuestServer


@pytest.fixture(scope="session")
def guest(tmp_path_factory: pytest.TempPathFactory) -> Iterator[GuestServer]:
    """The harness in a plain interpreter that forks for each call."""
    with GuestServer(tmp_path_factory.mktemp("guest")) as guest:
        yield guest
