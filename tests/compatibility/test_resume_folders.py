"""The scripts of releases 0.4.0 to 0.8.0 run again, and reuse their resume folders."""

import asyncio
import os
import subprocess
import sys

import pytest

from tests.cli.command import LIMIT_SECONDS
from tests.compatibility.networks import served_alone, unpack

WRITTEN_BY = (3, 11)
"""A native call's fingerprint covers the version of Python."""

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(sys.version_info[:2] != WRITTEN_BY, reason="the folders need their own Python"),
]


async def assert_reuses(stored, scratch, script, counts):
    """The native results hold random bytes, and the node has no peers, so no new run can give this output."""
    home = stored / "home" / ".local"
    environment = {"XDG_DATA_HOME": str(home / "share"), "XDG_STATE_HOME": str(home / "state")}
    async with served_alone(stored, scratch) as url:
        done = await asyncio.to_thread(
            subprocess.run,
            [sys.executable, f"{script}.py"],
            cwd=stored,
            env=os.environ | environment | {"NORIA_NODE": url},
            capture_output=True,
            text=True,
            timeout=LIMIT_SECONDS,
        )
    assert done.stdout == (stored / f"{script}.out").read_text(), done.stderr
    for folder, count in counts.items():
        assert f"reused {count} results from '{folder}'" in done.stderr
    assert "Warning" not in done.stderr


# The next test also resumes both tiers of 0.6.0 and 0.7.0.
@pytest.mark.parametrize(
    "archive",
    ["state-4", "state-5", *(pytest.param(f"state-{n}", marks=pytest.mark.soak) for n in (6, 7)), "state-8"],
)
async def test_the_script_prints_the_stored_results_of_both_tiers(tmp_path, archive):
    stored = unpack(archive, tmp_path / "stored")
    await assert_reuses(stored, tmp_path, "sweep", {"cubes": 5, "draws": 2})


@pytest.mark.parametrize(
    ("archive", "backup"), [("state-6", "notes/a.txt"), ("state-7", "notes/a.txt"), ("state-8", ".kept/*")]
)
async def test_stored_calls_restore_their_missing_files_and_keep_the_replaced_one(tmp_path, archive, backup):
    stored = unpack(archive, tmp_path / "stored")
    notes = {path: path.read_text() for path in (stored / "notes").iterdir()}
    (stored / "notes" / "b.txt").unlink()  # Only a verified result holds the content of its files.
    await assert_reuses(stored, tmp_path, "notes", {"noted": 2, "noted-natively": 2})
    assert {path: path.read_text() for path in (stored / "notes").iterdir()} == notes
    assert [path.read_text() for path in (stored / ".noria-replaced").glob(backup)] == ["the first version\n"]


@pytest.mark.parametrize("archive", ["state-7", "state-8"])
async def test_a_finished_detached_run_gives_its_results_without_a_new_job(tmp_path, archive):
    stored = unpack(archive, tmp_path / "stored")
    (stored / "away.out").write_text("[0, 1, 2, 3]\n")
    await assert_reuses(stored, tmp_path, "away", {"away": 4})
