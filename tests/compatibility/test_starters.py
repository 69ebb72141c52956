"""Each command gives a release's folder the settings that 0.5.0 gave it."""

import json
from pathlib import Path

import pytest

from tests.compatibility.starters import record


@pytest.mark.long
def test_each_starter_builds_the_settings_of_the_fifth_release(tmp_path):
    assert record(tmp_path) == json.loads(Path(__file__).with_name("starters-5.json").read_text())
