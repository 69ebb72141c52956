"""Outputs return from a miner, although the executor itself saves no files."""

import pytest

from noria import NativeExecutor
from tests.native.outputs.pipeline import compare
from tests.native.thread_network import _network  # noqa: F401


@pytest.mark.slow
def test_rules_leave_what_they_leave_in_a_plain_folder(tmp_path):
    with NativeExecutor(memory="256 MiB", time_limit=60) as executor:
        compare(executor, tmp_path / "plain")
