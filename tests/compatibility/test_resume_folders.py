"""The script `sweep.py` of releases 0.4.0 and 0.5.0 runs again, and reuses its two resume folders."""

import asyncio
import os
import subprocess
import sys

import pytest

from tests.cli.command import LIMIT_SECONDS
from tests.compatibility.networks import served_alone, unpack

WRITTEN_BY = (3, 11)
"""A native call's fingerprint covers the version of Python."""


@pytest.mark.long
@pytest.mark.skipif(sys.version_info[:2] != WRITTEN_BY, reason="the folders need the Python that wrote them")
@pytest.mark.parametrize("archive", ["state-4", "state-5"])
async def test_the_script_prints_the_stored_results_of_both_tiers(tmp_path, archive):
    """The native results hold random bytes, and the node has no peers, so no new run can give this output."""
    stored = unpack(archive, tmp_path / "stored")
    home = stored / "home" / ".local"
    environment = {"XDG_DATA_HOME": str(home / "share"), "XDG_STATE_HOME": str(home / "state")}
    async with served_alone(stored, tmp_path) as url:
        done = await asyncio.to_thread(
            subprocess.run,
            [sys.executable, "sweep.py"],
            cwd=stored,
            env=os.environ | environment | {"NORIA_NODE": url},
            capture_output=True,
            text=True,
            timeout=LIMIT_SECONDS,
        )
    assert done.stdout == (stored / "sweep.out").read_text(), done.stderr
    assert "reused 5 results from 'cubes'" in done.stderr
    assert "reused 2 results from 'draws'" in done.stderr
    assert "Warning" not in done.stderr
