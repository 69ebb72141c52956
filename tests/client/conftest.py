"""Fixtures that the executor tests share."""

from unittest.mock import Mock

import pytest


@pytest.fixture
def map_clock(monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Stop the clock of map timeouts at zero. Set `return_value` to advance it."""
    clock = Mock(return_value=0.0)
    monkeypatch.setattr("noria.client.maps.mapping.time", Mock(monotonic=clock))
    return clock
