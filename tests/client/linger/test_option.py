"""When a job lingers unasked, and which options refuse it."""

import builtins
import os
from types import SimpleNamespace

import pytest

from noria import EnclaveRule, Executor, NativeExecutor
from noria.client.job.settings import settings_of
from noria.client.linger.option import linger_of, seconds_on
from noria.primitives.errors import InvalidOption


@pytest.fixture(autouse=True)
def terminal(monkeypatch):
    monkeypatch.delenv("NORIA_JOB_GUARD")
    monkeypatch.delenv("NORIA_LINGER", raising=False)
    monkeypatch.setattr(os, "isatty", lambda _: True)


def seconds(linger=None, close_blocks=4, **options):
    return seconds_on(close_blocks, linger_of(linger, settings_of("2 NOR", options, warns_of_waits=False)))


def test_the_default_needs_a_person_and_a_quick_refund(monkeypatch):
    assert (seconds(), seconds(0), seconds(close_blocks=1200), seconds(5, 1200)) == (600, 0, 0, 5)
    monkeypatch.setattr(os, "isatty", lambda _: False)
    assert (seconds(), seconds(5)) == (0, 5)
    monkeypatch.setattr(builtins, "get_ipython", lambda: SimpleNamespace(kernel=1), raising=False)
    assert seconds() == 600


def test_a_job_with_a_confidence_lingers_only_on_request():
    assert (seconds(confidence=0.99), seconds(5, confidence=0.99), seconds(choose="lot")) == (0, 5, 600)


def test_the_variable_replaces_the_default(monkeypatch):
    for text, expected in {"off": 0, "0": 0, "90": 90}.items():
        monkeypatch.setenv("NORIA_LINGER", text)
        assert (seconds(), seconds(5), seconds(audit=0.1)) == (expected, 5, 0)
    monkeypatch.setenv("NORIA_LINGER", "soon")
    with pytest.raises(InvalidOption, match="NORIA_LINGER"):
        seconds()


@pytest.mark.parametrize(
    "options", [{"audit": 0.1}, {"deadline": 9}, {"confidential": EnclaveRule(simulated=True)}, {}]
)
def test_an_exclusion_turns_the_default_off_and_refuses_the_option(options, monkeypatch):
    if not options:
        monkeypatch.setenv("NORIA_JOB_GUARD", "off")
    assert seconds(**options) == 0
    with pytest.raises(InvalidOption, match="cannot work with"):
        seconds(5, **options)


def test_a_detached_job_refuses_the_option(tmp_path):
    with pytest.raises(InvalidOption, match="cannot work with detach"):
        NativeExecutor(linger=5, detach="1d", resume=tmp_path, node=str(tmp_path))


@pytest.mark.parametrize("linger", [-1, 3601, float("nan"), True, "2h", "soon"])
def test_a_bad_time_is_refused_before_connecting(linger, tmp_path):
    with pytest.raises(InvalidOption, match="0 to 3600 seconds"):
        Executor(linger=linger, node=str(tmp_path))
