"""Disks as clusters have them: on NFS, without locks, mounted ``noexec``, or small."""

import errno
import fcntl
import os
import shutil
import socket
import sqlite3
import sys
import tempfile
import threading
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from noria._core import MachineFailure
from noria.cluster.agent import folders
from noria.cluster.agent.store import private_folder
from noria.cluster.messages import Offer
from noria.cluster.native.lending import NativeLoan, lend
from noria.cluster.native.runner import MinerSupplier
from noria.jail import trial
from noria.jail.machine import JailUnavailable, Machine, MachineSettings
from noria.jail.protocol.calls import Call
from noria.native.private_folder import PrivateFolder
from noria.operate.miner.folder import MineFolder
from noria.primitives.disk.databases import open_database
from noria.primitives.disk.file_lock import lock_as_owner, try_lock
from noria.primitives.errors import BadArgument, OperationError
from noria.work.blobs.files import BlobFiles, HashedBlob
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Status
from tests.native.jails import Bench, require_jail


def remove_locks(monkeypatch, number=errno.ENOLCK):
    def refuse(*_):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(fcntl, "flock", refuse)
    monkeypatch.setattr(fcntl, "lockf", refuse)


def test_on_nfs_a_killed_writers_file_goes_and_a_living_ones_stays(tmp_path, monkeypatch):
    def flock(file, how, real=fcntl.flock):
        forbidden = os.O_RDONLY if how & fcntl.LOCK_EX else os.O_WRONLY
        if fcntl.fcntl(file, fcntl.F_GETFL) & os.O_ACCMODE == forbidden:
            raise OSError(errno.EBADF, "Bad file descriptor")
        real(file, how)

    monkeypatch.setattr(fcntl, "flock", flock)
    (tmp_path / "store").mkdir(0o700)
    (tmp_path / "store" / ".nfs0000000100000002").touch()
    files = BlobFiles(tmp_path / "store", durable=False)
    (files.partials / "killed").touch(0o400)
    with files.partial(HashedBlob(blob_id(b"half"), b"half"), 0) as living:
        files.clean_partials()
        assert list(files.partials.iterdir()) == [Path(living)]
    files.close()


@pytest.mark.parametrize("number", [errno.ENOLCK, errno.ENOSYS, errno.EOPNOTSUPP])
def test_a_miner_without_locks_is_refused_with_the_cause(tmp_path, monkeypatch, number):
    remove_locks(monkeypatch, number)
    with pytest.raises(OperationError, match=r"gives no file locks .* use a local disk"):
        MineFolder(tmp_path / "miner")


def test_a_holder_that_has_not_written_its_id_is_still_a_holder(tmp_path):
    with (tmp_path / "lock").open("a+") as first:
        assert try_lock(first)
        assert lock_as_owner((tmp_path / "lock").open("a+")) == "(id unknown)"


def test_a_database_without_locks_is_not_called_locked(tmp_path, monkeypatch):
    other = sqlite3.connect(tmp_path / "db", isolation_level=None)
    other.execute("BEGIN EXCLUSIVE")
    with pytest.raises(sqlite3.OperationalError, match="database is locked"):
        open_database(tmp_path / "db", {1: ""}, synchronous="OFF", busy_seconds=0)
    remove_locks(monkeypatch)
    with pytest.raises(sqlite3.OperationalError, match="gives no file locks"):
        open_database(tmp_path / "db", {1: ""}, synchronous="OFF", busy_seconds=0)
    other.close()


@pytest.mark.slow
def test_jails_need_no_locks_in_a_folder_of_their_own(tmp_path, monkeypatch):
    require_jail()
    remove_locks(monkeypatch)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    folder, _second = PrivateFolder(), PrivateFolder()
    bench = Bench(folder.path)
    with pytest.raises(JailUnavailable, match="gives no file locks"):
        Machine(MachineSettings(folder.path, 1, 1 << 30, 1 << 30), None)
    assert bench.stdout("echo ran") == "ran\n"
    bench.machine.close()


@pytest.fixture
def noexec(tmp_path, monkeypatch):
    """The names of the folders that forbid programs, of ``tmp``, ``var`` and ``agents``."""
    names = {"tmp"}
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "tmp"))
    monkeypatch.setattr(folders, "SYSTEM_FOLDERS", (tmp_path / "var",))
    monkeypatch.setenv("NORIA_CACHE", str(tmp_path / "cache"))
    monkeypatch.setattr(os, "statvfs", lambda path: SimpleNamespace(f_flag=8 * (path.name in names)))
    return names


def test_an_agent_works_in_the_first_folder_that_allows_programs(noexec):
    said = []
    assert folders.work_folder(said.append).name == "var"
    assert "is mounted noexec" in said.pop()
    noexec.add("var")
    assert folders.work_folder(said.append).name == "agents"
    noexec.add("agents")
    assert folders.work_folder(said.append).name == "tmp"
    noexec.clear()
    assert (folders.work_folder(said.append).name, len(said)) == ("tmp", 1)


def test_compiled_code_moves_to_a_private_folder_that_works(noexec, tmp_path, monkeypatch):
    said, wanted = [], tmp_path / "code"
    with folders.code_folder(wanted, tmp_path / "tmp", said.append) as same:
        assert (same, said) == (wanted, [])
    noexec.add("code")
    with folders.code_folder(wanted, tmp_path / "tmp", said.append) as other:
        assert (other.parent.name, other.stat().st_mode & 0o777) == ("var", 0o700)
    assert not other.exists()
    noexec.clear()
    remove_locks(monkeypatch)
    with pytest.raises(BadArgument, match="gives no file locks"):
        folders.code_folder(wanted, tmp_path / "tmp", said.append)


def test_an_agent_clears_neither_a_link_nor_a_folder_of_another_user(tmp_path, monkeypatch):
    node, left = tmp_path / "node", tmp_path / f"store@{socket.gethostname()}@left"
    for folder in node, left:
        folder.mkdir()
        (folder / "lock").touch()
        (folder / "key").touch()
    (tmp_path / f"store@{socket.gethostname()}@link").symlink_to(node)
    with monkeypatch.context() as patch:
        patch.setattr(os, "geteuid", lambda: os.getuid() + 1)
        with private_folder(tmp_path):
            assert (left / "key").exists()
    with private_folder(tmp_path):
        assert ((node / "key").exists(), left.exists()) == (True, False)


@pytest.mark.slow
def test_a_call_that_only_the_agent_has_no_room_for_is_free(tmp_path):
    require_jail()
    call = Call(1, 1 << 28, 60, b"", ("sh", "-c", "head -c 3M /dev/zero > a; sleep 50"))
    arguments = 0, call, memoryview(b""), None, tmp_path / "spool"
    with closing(Machine(MachineSettings(tmp_path, 1, 1 << 30, 1 << 20), None)) as machine:
        with pytest.raises(MachineFailure, match="no room for the call's"):
            machine.start(*arguments, allowed_bytes=4 << 20).result(100)
        assert machine.start(*arguments, allowed_bytes=1 << 20).result(100).status == Status.OUTPUT_LIMIT


@pytest.mark.long
def test_an_agent_with_little_space_installs_and_runs_but_keeps_a_reserve(tmp_path, monkeypatch):
    def fetch(_self, _stop, _python, _line, folder, check):
        check()
        (wheel := folder / "noria_trial-0-py3-none-any.whl").write_bytes(trial.trial_wheel())
        return wheel

    require_jail()
    disk = SimpleNamespace(free=1945 << 20)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: disk)
    monkeypatch.setattr(MinerSupplier, "fetch", fetch)
    with lend(NativeLoan(), Offer(name="a", cores=1, memory_bytes=1 << 30), tmp_path) as (runner, _):
        machine = runner._machine
        with machine._packages.use(Path(sys.executable), [trial.PACKAGE], threading.Event(), print) as tree:
            assert (tree / trial.LIBRARY).exists()
        arguments = 0, Call(1, 1 << 28, 60, b"", ("true",)), memoryview(b""), None, tmp_path / "spool"
        assert not machine.start(*arguments).result(100).status
        disk.free = 400 << 20
        with pytest.raises(MachineFailure, match="less than 486 MiB free"):
            machine.start(*arguments).result(100)
