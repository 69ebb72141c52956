"""Maps over many quotas of inputs, on a real node (`make soak`)."""

import json
import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest

from noria.node.config import JOB_STORAGE_MB_MIN
from noria.node.devnet.layout import Network, load_network
from noria.node.devnet.processes import running
from tests.cli.command import noria
from tests.cli.market_network import User
from tests.client.runtime import python_runtime
from tests.native.jails import require_jail

SECONDS = 3_000
pytestmark = [pytest.mark.soak, pytest.mark.timeout(SECONDS + 300)]

TOTAL_MIB = 10 << 10
MEMORY_MIB_MAX = TOTAL_MIB // 8
ITEM_MIB = {"generator": 4, "files": 32}
"""An argument of 4 MiB is small enough for a receipt with weight."""

PROGRAM = """
import json, os, sys, zlib
from pathlib import Path

import noria

tier, source, count, size = sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4])
expected = []

def checksum(item):
    return zlib.crc32(item if isinstance(item, bytes) else item.read_bytes())

def contents():
    for _ in range(count):
        data = os.urandom(size)
        expected.append(zlib.crc32(data))
        yield data

if source == "files":
    items = [Path(f"{number}.bin") for number in range(count)]
    for path, data in zip(items, contents()):
        path.write_bytes(data)
    options = {}
else:
    items = contents()
    options = {"buffersize": 16}
limits = {"time_limit": "1m"} if tier == "NativeExecutor" else {"linger": 0}
with getattr(noria, tier)(budget="500 NOR", replicas=1, progress=False, **limits) as executor:
    results = list(executor.map(checksum, items, **options))
print(json.dumps([results == expected, len(results), Path("/proc/self/status").read_text()]))
"""


@pytest.fixture
def user(tmp_path, quota_mib):
    require_jail()
    python_runtime()
    folder = tmp_path / "network"
    environment = User(Network(folder, ()), tmp_path).environment
    environment["NORIA_JOB_STORAGE_MB"] = str(quota_mib)
    try:
        up = noria("network", "up", "--native", "--nodes", "1", "--dir", folder, environment=environment)
        assert up.returncode == 0, up
        yield User(load_network(folder), tmp_path)
    finally:
        noria("network", "down", "--dir", folder)
        shutil.rmtree(tmp_path)


@pytest.mark.parametrize(
    ("tier", "source", "quota_mib", "total_mib"),
    [
        *((tier, source, 4_096, TOTAL_MIB) for tier in ("Executor", "NativeExecutor") for source in ITEM_MIB),
        ("Executor", "generator", JOB_STORAGE_MB_MIN, 1_024),
    ],
)
def test_a_map_over_many_quotas_finishes_in_bounded_memory(user, tier, source, quota_mib, total_mib):
    count = total_mib // ITEM_MIB[source]
    (user.home / "program.py").write_text(PROGRAM)
    command = [sys.executable, "program.py", tier, source, str(count), str(ITEM_MIB[source] << 20)]
    began = time.monotonic()
    done = subprocess.run(
        command,
        cwd=user.home,
        env=os.environ | user.environment,
        capture_output=True,
        text=True,
        timeout=SECONDS,
    )
    assert done.returncode == 0, done.stderr
    is_right, results, client_status = json.loads(done.stdout)
    node_status = Path(f"/proc/{running(user.network, user.network.nodes[0])}/status").read_text()
    client_kib, node_kib = (
        int(re.search(r"VmHWM:\s*(\d+)", each)[1]) for each in (client_status, node_status)
    )
    print(f"\n{time.monotonic() - began:.0f} s; at most {client_kib >> 10} MiB in the client", end="")
    print(f" and {node_kib >> 10} MiB in the node\n{done.stderr}")
    assert (is_right, results) == (True, count)
    blobs = user.network.node_folder(user.network.nodes[0]) / "jobs" / "blobs"
    stored = (
        path for path in blobs.rglob("*") if not path.name.startswith("index.sqlite") and path.is_file()
    )
    assert blobs.is_dir()
    assert sum(path.stat().st_size for path in stored) <= quota_mib << 20
    assert max(client_kib, node_kib) >> 10 < MEMORY_MIB_MAX
