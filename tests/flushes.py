"""A fixture for tests that cut no power, and so need not wait for a disk that other tests keep busy."""

import pytest

from noria.primitives.disk import databases


@pytest.fixture(autouse=True)
def no_database_flushes():
    """Open this process's databases without flushes. Their commits still survive a kill."""
    set_journal_mode = databases._set_journal_mode

    def without_flushes(connection, *arguments):
        connection.execute("PRAGMA synchronous = OFF")
        set_journal_mode(connection, *arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(databases, "_set_journal_mode", without_flushes)
        yield
