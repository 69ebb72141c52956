"""Fixtures shared by the command-line tests."""

import socket
from collections.abc import Iterator

import pytest

from tests.client.runtime import python_runtime


@pytest.fixture(scope="module")
def runtime() -> None:
    """Require the Python runtime."""
    python_runtime()


@pytest.fixture
def no_node(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """A ``host:port`` that refuses connections. It replaces the default, where a real node may listen."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        for name in ("NORIA_RPC", "NORIA_NODE"):
            monkeypatch.setenv(name, f"http://{address}")
        yield address
