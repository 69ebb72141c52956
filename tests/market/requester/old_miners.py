"""What the tests of miners of other releases share."""

import pytest

from noria.market.requester.assignment import connection
from noria.primitives.voice import Once


@pytest.fixture
def named(monkeypatch, caplog):
    """Return a function that lists the miners which the log has named for their release."""
    monkeypatch.setattr(connection, "_NAMED", Once(connection.NAMED_MAX))
    return lambda: [message.split()[1] for message in caplog.messages if "runs Noria" in message]
