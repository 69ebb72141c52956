"""The priority of other people's jobs."""

from unittest.mock import Mock

import pytest

from noria.primitives.errors import BadArgument
from noria.primitives.machine import priority
from noria.primitives.machine.priority import VARIABLE, job_niceness, lower_session


def test_jobs_have_the_lowest_priority_unless_the_owner_chooses_another(monkeypatch):
    monkeypatch.delenv(VARIABLE)
    assert job_niceness() == 19
    monkeypatch.setenv(VARIABLE, "0")
    assert job_niceness() == 0
    for text in ("-1", "20", "low"):
        monkeypatch.setenv(VARIABLE, text)
        with pytest.raises(BadArgument, match="from 0 to 19"):
            job_niceness()


def test_only_the_kernels_rate_limit_calls_for_another_attempt(monkeypatch):
    monkeypatch.setattr(priority, "os", Mock(write=Mock(side_effect=[BlockingIOError, 2, PermissionError])))
    assert [lower_session(3, 19) for _ in range(3)] == [False, True, True]
