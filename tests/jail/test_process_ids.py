"""Each jail gives its calls other process ids."""

import pytest

from noria.jail import process_ids

pytestmark = pytest.mark.slow


def test_the_calls_of_several_jails_have_real_and_different_ids(bench):
    script = "kill -0 $$ && test -d /proc/$$ && echo $$"
    ids = {int(bench.stdout(script, owner=owner)) for owner in range(4)}
    assert len(ids) == 4
    assert min(ids) > process_ids.ID_MIN


def test_a_system_that_forbids_it_still_runs_the_call(bench, monkeypatch):
    monkeypatch.setattr(process_ids, "__file__", "missing.py")
    assert bench.stdout("echo $$", owner="another") == "2\n"
