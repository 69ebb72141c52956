"""The programs of a release keep their ids, because chains, models, feeds and results name them."""

import hashlib
from importlib import resources

import pytest

from noria.work.runtimes.catalogue import pinned

FILES = {
    "hosting/adapter/local_time.z": "edebc6b252caaae3",
    "hosting/adapter/sql_time.z": "b87a8c0df8c9e9a4",
    "inference/engine/guest/guest.wasm": "75b54ba65d044efb",
    "inference/engine/guest/guided.wasm": "3f11acfcd44989bb",
    "native/image/shared_memory_guest.py": "0254de4f4af911a6",
    "node/programs/pinned/pathtracer.wasm": "e4d773b50c057a2d",
    "node/programs/pinned/scene.bin": "953a6aead3cb6296",
    "oracle/extract.z": "c699d4bb796c9562",
    "work/pool_guest.py": "eeee4f15e46aaa7c",
    "work/carried/clock_guest.z": "73fcfd4796b459d3",
    "work/carried/script_guest.z": "4ec46d488e35d459",
    "work/carried/script_results_guest.z": "4770f0ece32c86ed",
    "work/carried/state_guest.py": "e0e1064ff5e52cdd",
    "work/carried/stream_guest.z": "aef1643c89611846",
    "work/watch_guest.py": "13b0e9a34882e89c",
}
"""The start of each file's SHA-256. Add the new files after a release."""
RUNTIMES = {"python": "62be76632cc4217b", "python-science": "71ae1b60fbb4f205"}


@pytest.mark.parametrize("name", FILES)
def test_a_released_guest_never_changes(name):
    assert hashlib.sha256((resources.files("noria") / name).read_bytes()).hexdigest()[:16] == FILES[name]


@pytest.mark.parametrize("name", RUNTIMES)
def test_a_released_runtime_keeps_its_program_id(name):
    assert pinned(name).program_id.hex()[:16] == RUNTIMES[name]
