"""A full disk is reported and outlasted, and a damaged file gets a remedy that keeps the keys."""

import errno
import io
import os
import sqlite3
import time
from contextlib import closing
from pathlib import Path

import pytest
import structlog

from noria._core import StoreTruncated
from noria.batch.results import FileResults
from noria.chain.blocks.store import BlockStore, BlockStoreError
from noria.chain.recovery import open_engine
from noria.market.miner.storage.journal import MinerJournalError, open_journal
from noria.node import disk_watch
from noria.node.logs import configure_logging
from noria.node.view import NodeView
from noria.primitives.disk import databases
from noria.primitives.errors import OperationError
from noria.primitives.types import ZERO_HASH
from tests.network.settings import eventually
from tests.node.monitored import specified
from tests.node.served import served


def no_space(*_):
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


@pytest.mark.long
async def test_status_and_health_name_a_full_disk_until_it_has_space(tmp_path, monkeypatch):
    def refuse(*_, **__):
        raise BlockStoreError("blocks.sqlite: database or disk is full")

    monkeypatch.setattr(disk_watch, "PAUSE_SECONDS", 0.05)
    async with served(specified(tmp_path / "one", int(time.time()))) as (node, _):
        view = NodeView(node)
        with monkeypatch.context() as patch:
            patch.setattr(BlockStore, "put", refuse)
            await eventually(lambda: any("blocks.sqlite" in each for each in view.status()["problems"]))
            patch.setattr(os, "posix_fallocate", no_space)
            await eventually(lambda: node.disk.problem)
            height, (is_healthy, report) = node.chain.status.head_height, view.health()
            cause, lag = view.status()["storageProblems"]
            # The disk can fill between the probes of two folders, so the cause may name either.
            assert f"the disk of {node.folder.path}" in cause
            assert " is full " in cause
            assert f"last block, {height}, is " in lag
            assert not is_healthy
            assert cause in report["problems"]
        await eventually(lambda: node.chain.status.head_height > height and not view.storage_problems())


def test_the_log_names_a_full_disk_without_a_traceback_and_survives_it():
    stream = io.StringIO()
    configure_logging("info", stream=stream)
    try:
        no_space()
    except OSError:
        structlog.get_logger().exception("duty_failed")
    [line] = stream.getvalue().splitlines()
    assert "No space left on device" in line
    configure_logging("info", stream=type("Full", (io.StringIO,), {"write": no_space})())
    structlog.get_logger().error("lost")
    configure_logging("error")


def test_a_full_output_is_named_and_resumes(tmp_path, monkeypatch):
    with FileResults(tmp_path / "out") as results, monkeypatch.context() as patch:
        results.add({"line": 1, "result": 1})
        patch.setattr(os, "pwrite", no_space)
        with pytest.raises(OperationError, match=f"{tmp_path}/out cannot be written: No space.*repeat"):
            results.add({"line": 2, "result": 4})
    with FileResults(tmp_path / "out") as results:
        assert [record["line"] for record in results.records()] == [1]


def test_damage_in_the_middle_of_the_block_store_names_its_files(tmp_path):
    path = tmp_path / "blocks.sqlite"
    BlockStore(path, ZERO_HASH).close()
    with closing(sqlite3.connect(path)) as database:
        [(page,)] = database.execute("SELECT rootpage FROM sqlite_master WHERE name = 'blocks'")
    with path.open("r+b") as file:
        file.seek((page - 1) * 4096)
        file.write(b"\xff" * 4096)
    advice = f"delete {path} with its -wal and -shm files and the folder {tmp_path}/store.*keep all other"
    with closing(BlockStore(path, ZERO_HASH)) as store, pytest.raises(BlockStoreError, match=advice):
        store.block(ZERO_HASH)


def test_a_truncated_engine_names_its_own_folder(tmp_path, spec):
    open_engine(tmp_path / "store", spec).close()
    os.truncate(tmp_path / "store" / "data.mdb", 9_000)
    with pytest.raises(StoreTruncated, match=f"Delete only the folder {tmp_path}/store "):
        open_engine(tmp_path / "store", spec)


async def test_a_damaged_journal_of_a_miner_names_its_files_and_the_loss(tmp_path):
    (tmp_path / "journal").write_bytes(b"damaged" * 1_000)
    with pytest.raises(MinerJournalError, match=f"delete only {tmp_path}/journal with.*unpaid work"):
        await open_journal(tmp_path / "journal", ZERO_HASH, bytes(20))


def test_a_database_on_a_network_file_system_has_no_write_ahead_log(tmp_path, monkeypatch):
    def mode(path: Path) -> str:
        with closing(databases.open_database(path, {1: ""}, synchronous="NORMAL")) as database:
            database.execute("CREATE TABLE IF NOT EXISTS kept AS SELECT 7")
            assert database.execute("SELECT * FROM kept").fetchall() == [(7,)]
            return database.execute("PRAGMA journal_mode").fetchone()[0]

    home = tmp_path / "my home"
    (home / "local").mkdir(parents=True)
    (tmp_path / "link").symlink_to(home)
    monkeypatch.setattr("noria.primitives.system.storage._MOUNTS", tmp_path / "mounts")
    assert mode(home / "jobs") == "wal"
    point = str(home).replace(" ", "\\040")
    (tmp_path / "mounts").write_text(f"a / ext4 rw\nb {point} nfs4 rw\nc {point}/local ext4 rw\n")
    assert (mode(tmp_path / "link" / "jobs"), mode(home / "local" / "jobs")) == ("delete", "wal")
