"""The record, the quota and the pruning of the disk that native calls use."""

import asyncio
import os
import sqlite3
import subprocess
import sys
import threading
from contextlib import AsyncExitStack, ExitStack, closing
from pathlib import Path

import pytest

from noria.jail.packages import Packages
from noria.jail.packages.cache import WheelCache
from noria.market.miner.storage.journal import open_journal
from noria.node.storage import native_storage
from noria.node.storage.native_storage import NativeUsage, StorageKeeper, claim_storage, prune, read_usage
from noria.node.storage.node_folder import NodeFolder
from noria.operate.network.disk import native_disk_line
from noria.work.blobs.store import BlobStore
from tests.native.package_index import publish as publish

MIB = 1 << 20
WHEEL_BYTES = MIB + 4096
KILLED_WHILE_DELETING = """
import os, pathlib, sys
from noria.node.storage.native_storage import prune
from noria.node.storage.node_folder import NodeFolder
def kill(event, arguments):
    if event == "os.remove" and "data" in str(arguments[0]):
        os.kill(os.getpid(), 9)
sys.addaudithook(kill)
prune(NodeFolder(pathlib.Path(sys.argv[1])))
"""


@pytest.fixture
async def node(tmp_path):
    """A stopped miner with the wheels a, b and c, a sent file, a result and a script's file."""
    node = NodeFolder(tmp_path / "node")
    for name in ("kept/result", "drivers/owner/script/log"):
        (node.native / name).parent.mkdir(parents=True)
        (node.native / name).write_bytes(bytes(MIB))
    await (await open_journal(node.job_journal, bytes(32), bytes(20))).close()
    with BlobStore(node.native / "blobs", durable=False) as files, ExitStack() as held:
        files.put(bytes(MIB))
        for age, name in enumerate("abc"):
            (wheel := cache_of(node).wheel([name], held)).mkdir()
            (wheel / "data").write_bytes(bytes(MIB))
            (wheel / name).touch()
            os.utime(wheel, (age, age))
    return node


def cache_of(node, bytes_max=100 * MIB):
    return WheelCache(node.native / "packages", bytes_max, 1)


def wheels(node):
    return "".join(sorted(file.name for file in node.native.glob("packages/wheels/*/?")))


def test_a_lower_quota_evicts_the_oldest_at_once_and_what_is_in_use_when_it_is_released(node):
    cache = cache_of(node, MIB // 2)
    with BlobStore(node.native / "blobs", durable=False) as files:
        files.put(b"x" * MIB, holder="call")
        files.quota_bytes = MIB // 2
        keeper = StorageKeeper(node, cache, files.trim, NativeUsage)
        with ExitStack() as held:
            tree = cache.tree([cache.wheel(["a"], held)], [], Path(sys.executable), held)
            keeper.tidy(NativeUsage())
            assert (wheels(node), (tree / "data").stat().st_nlink) == ("a", 2)
            # The tree adds its folder, but not its files.
            assert read_usage(node) == NativeUsage(package_bytes=WHEEL_BYTES + 4096, file_bytes=MIB)
        files.release("call")
        keeper.tidy(NativeUsage())
    assert (wheels(node), tree.exists(), read_usage(node)) == ("", False, NativeUsage())


@pytest.mark.parametrize(("has_waiting", "left"), [(False, "b"), (True, "abc")])
async def test_a_running_miner_prunes_what_no_call_uses(node, monkeypatch, has_waiting, left):
    monkeypatch.setattr(native_storage, "LOOK_SECONDS", 0.01)
    async with AsyncExitStack() as stack:
        claim_storage(node, stack)
        cache = cache_of(node)
        cache.wheel(["b"], stack)
        files = stack.enter_context(BlobStore(node.native / "blobs", durable=False))
        usage = NativeUsage(working_bytes=7, has_waiting=has_waiting)
        keeper = StorageKeeper(node, cache, files.trim, lambda: usage)
        keeper.tidy(usage)
        stack.callback(asyncio.create_task(keeper.run()).cancel)
        freed_bytes = await asyncio.to_thread(prune, node)
        assert (wheels(node), freed_bytes) == (left, 0 if has_waiting else 2 * WHEEL_BYTES + MIB)
    assert read_usage(node).working_bytes == 0


def test_a_stopped_miner_keeps_its_results_and_scripts(node):
    (node.native / "machine/jails/0").mkdir(parents=True)
    assert prune(node) == 3 * WHEEL_BYTES + MIB
    assert (wheels(node), (node.native / "machine/jails").exists()) == ("", False)
    line = native_disk_line([native_storage.usage_json(node)])
    assert line.startswith("Native calls use 2 MB: 1 MB of uncollected results, 1 MB of scripts' files.")


def test_a_stopped_miner_keeps_what_its_stored_orders_may_need(node):
    with closing(sqlite3.connect(node.job_journal)) as journal, journal:
        columns = len(journal.execute("PRAGMA table_info(stored_order)").fetchall())
        journal.execute(f"INSERT INTO stored_order VALUES ({', '.join('1' * columns)})")
    assert (prune(node), wheels(node), read_usage(node).file_bytes) == (0, "abc", MIB)


@pytest.mark.slow
def test_a_killed_command_leaves_only_whole_wheels_and_the_next_ends_its_work(node):
    killed = subprocess.run([sys.executable, "-c", KILLED_WHILE_DELETING, node.path], timeout=120)
    assert (killed.returncode, wheels(node)) == (-9, "bc")
    assert len(list(node.native.glob("packages/wheels/*/data"))) == 2
    prune(node)
    assert not list(node.native.rglob("data"))


@pytest.mark.slow
def test_interpreters_of_one_version_share_a_wheel(tmp_path, publish):
    publish("tiny", "1")
    (other := tmp_path / "python3").write_text(f'#!/bin/sh\nexec {sys.executable} "$@"\n')
    other.chmod(0o755)
    packages = Packages(tmp_path / "packages", 100 * MIB)
    inodes = set()
    for python in (Path(sys.executable), other):
        with packages.use(python, ["tiny==1"], threading.Event(), len) as folder:
            inodes.add((folder / "tiny.py").stat().st_ino)
    assert len(inodes) == 1
