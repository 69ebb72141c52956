"""What the tests of miners that are too old share."""

import pytest

from noria.market.requester.assignment import abilities
from noria.primitives.releases import PEER_TOO_OLD
from noria.primitives.voice import Once


@pytest.fixture
def named(monkeypatch, caplog):
    """Return a function that lists the miners which the log has named as too old."""
    monkeypatch.setattr(abilities, "_NAMED", Once(abilities.NAMED_MAX))
    return lambda: [message.split()[1] for message in caplog.messages if PEER_TOO_OLD in message]
