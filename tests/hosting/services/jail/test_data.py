import os
import shutil
import socket
import subprocess
import sys
import tempfile
from contextlib import chdir
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from noria._core import MachineFailure
from noria.hosting.services.attributes import has_changed, plain_entries
from noria.hosting.services.jail import data as module
from noria.hosting.services.jail.data import ServiceDataTooLarge, lay_out, remove_data, scan, sync_data
from noria.hosting.state import removal
from noria.hosting.version import CHUNK_BYTES
from tests.hosting.services.jail.folders import EMPTY, Store, content, described

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="services run on Linux")
DATABASE = b"SQLite format 3\0"

paths = st.lists(st.sampled_from(["a", "a-wal", "tmp", "é\n"]), min_size=1, max_size=3).map("/".join)
contents = st.sampled_from([b"", b"x", DATABASE, b"z" * CHUNK_BYTES, b"z" * CHUNK_BYTES + b"x"])
shipments = st.lists(st.tuples(paths, st.sampled_from(["folder", "remove"]) | contents), max_size=6)
edits = st.lists(st.tuples(paths, st.sampled_from(["folder", "remove", "link"]) | contents), max_size=6)


@pytest.fixture
def tmp_path():
    """In memory, because some disks take milliseconds to remove a folder."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as name:
        yield Path(name)


def edit(root: Path, changes) -> None:
    for name, change in changes:
        path = root / name
        for parent in path.parents:
            if parent.is_file() or parent.is_symlink():
                parent.unlink()
        if path.is_dir():
            shutil.rmtree(path)
        path.unlink(missing_ok=True)
        if change != "remove":
            path.parent.mkdir(parents=True, exist_ok=True)
        if change == "folder":
            path.mkdir()
        elif change == "link":
            path.symlink_to("nowhere")
        elif change != "remove":
            path.write_bytes(change)


def version_after(store: Store, root: Path, changes):
    root.mkdir()
    edit(root, changes)
    found = content(root)
    leaves = [name for name in found if not any(other.startswith(name + "/") for other in found)]
    return store.version({name + "/" * (found[name] is None): found[name] or b"" for name in leaves})


@pytest.mark.long
@settings(max_examples=60, deadline=None, suppress_health_check=list(HealthCheck))
@given(shipments, st.lists(edits, min_size=1, max_size=3), shipments)
def test_a_copy_restores_the_folder_and_scanning_a_layout_changes_nothing(shipped, rounds, next_shipped):
    store = Store()
    with tempfile.TemporaryDirectory(dir="/dev/shm") as name:
        root = Path(name)
        version = version_after(store, root / "v1", shipped)
        state = EMPTY
        data = store.lay_out(version, state, root / "data")
        assert content(data) == content(root / "v1")
        assert not has_changed(EMPTY, store.scan(data, version), store.__getitem__)
        for index, changes in enumerate(rounds):
            edit(data, changes)
            state = store.scan(data, version, state)
            copy = store.lay_out(version, state, root / str(index))
            assert described(copy) == described(data)
            assert store.scan(copy, version, state) == state
        # No version displaces a file of the state.
        other = version_after(store, root / "v2", next_shipped)
        after = store.scan(store.lay_out(other, state, root / "next"), other, state)
        assert {entry for entry in plain_entries(state) if entry.size} <= set(after.entries)
        assert all(
            (root / "next" / p.relative_to(data)).is_symlink() for p in data.rglob("*") if p.is_symlink()
        )
        assert after.salt == EMPTY.salt


def test_the_state_has_only_the_differences(tmp_path):
    store = Store()
    version = store.version({"same": b"1", "changed": b"2", "sub/gone": b"3", "run": b"#!/bin/sh\n"})
    data = store.lay_out(version, EMPTY, tmp_path / "data")
    assert [path.name for path in data.iterdir() if path.is_file() and path.stat().st_mode & 0o100] == ["run"]
    before = (data / "changed").stat()
    edit(data, [("changed", b"4"), ("sub/gone", "remove")])
    os.utime(data / "changed", ns=(before.st_atime_ns, before.st_mtime_ns))
    found = {entry.path for entry in plain_entries(store.scan(data, version))}
    assert found == {"app/changed", "app/sub/", removal("app/sub/gone")}


def test_a_version_that_ships_the_same_file_does_not_take_it_from_the_state(tmp_path):
    store = Store()
    first, second = store.version({"rows": b"none", "old": b""}), store.version({"rows": b"many"})
    edit(store.lay_out(first, EMPTY, tmp_path / "1"), [("rows", b"many"), ("old", "remove")])
    state = store.scan(tmp_path / "1", first)
    state = store.scan(store.lay_out(second, state, tmp_path / "2"), second, state)
    assert content(store.lay_out(first, state, tmp_path / "3")) == {"rows": b"many"}


@pytest.mark.parametrize("ending", ["-wal", "-journal"])
def test_a_database_never_meets_the_journal_of_another(tmp_path, ending):
    store = Store()
    first = store.version({"db": DATABASE + b"1"})
    second = store.version({"db": DATABASE + b"2", f"db{ending}": b"theirs"})
    edit(data := store.lay_out(first, EMPTY, tmp_path / "data"), [(f"db{ending}", b"ours")])
    assert content(store.lay_out(second, store.scan(data, first), tmp_path / "1")) == content(data)
    edit(data, [(f"db{ending}", "remove"), ("db", DATABASE + b"3")])
    assert content(store.lay_out(second, store.scan(data, first), tmp_path / "2")) == content(data)
    edit(data := store.lay_out(second, EMPTY, tmp_path / "3"), [("db", DATABASE + b"4")])
    assert content(store.lay_out(first, store.scan(data, second), tmp_path / "4")) == content(data)


def test_special_files_are_named_and_neither_they_nor_links_are_read(tmp_path):
    (outside := tmp_path / "outside").mkdir()
    (outside / "key").write_bytes(b"private")
    (data := tmp_path / "data").mkdir()
    (data / "file").symlink_to(outside / "key")
    (data / "folder\x1b").symlink_to(outside)
    os.mkfifo(data / "fifo\x1b")
    with chdir(data), socket.socket(socket.AF_UNIX) as listener:
        listener.bind("socket")
    found = scan(data, Store().version({}), EMPTY)
    assert plain_entries(found.state) == []
    assert found.skipped == ["fifo\\x1b (a pipe)", "socket (a socket)"]
    remove_data(data)
    assert content(tmp_path) == {"outside": None, "outside/key": b"private"}


def dig(folder: Path, depth: int) -> None:
    with chdir(folder):
        for _ in range(depth):
            Path("d").mkdir()
            os.chdir("d")
        Path("ff").write_bytes(b"deep")


@pytest.mark.long
def test_the_deepest_path_is_copied_and_a_deeper_one_is_refused(tmp_path):
    store = Store()
    version = store.version({})
    try:
        dig(store.lay_out(version, EMPTY, tmp_path / "1"), 2045)
        state = store.scan(tmp_path / "1", version)
        assert [len(entry.path) for entry in plain_entries(state)] == [4096]
        assert store.scan(store.lay_out(version, state, tmp_path / "2"), version) == state
        (tmp_path / "1/e").mkdir()
        (tmp_path / "1/d").rename(tmp_path / "1/e/d")
        with pytest.raises(ServiceDataTooLarge, match="too many bytes"):
            scan(tmp_path / "1", version, state)
    finally:
        remove_data(tmp_path / "1")
        remove_data(tmp_path / "2")
    assert content(tmp_path) == {}


def test_what_no_state_holds_is_refused_with_the_reason(tmp_path, monkeypatch):
    version = Store().version({})
    (sparse := tmp_path / "sparse").touch()
    os.truncate(sparse, 1 << 40)
    with pytest.raises(ServiceDataTooLarge, match="more than 256 MiB"):
        scan(tmp_path, version, EMPTY)
    os.truncate(sparse, 0)
    sparse.rename(tmp_path / os.fsdecode(b"caf\xe9"))
    with pytest.raises(ServiceDataTooLarge, match=r"'caf\\udce9' is not UTF-8"):
        scan(tmp_path, version, EMPTY)
    edit(tmp_path, [(f"many/{number}", b"") for number in range(5)])
    monkeypatch.setattr(module, "NAMES_MAX", 4)
    with pytest.raises(ServiceDataTooLarge, match="more than 4 files"):
        scan(tmp_path / "many", version, EMPTY)


def test_a_failed_layout_leaves_nothing_and_none_replaces_a_folder(tmp_path):
    store = Store()
    version = store.version({"a": b"abc"})
    with pytest.raises(MachineFailure, match="do not have its size"):
        lay_out(version, EMPTY, lambda _: b"ab", tmp_path / "data")
    assert content(tmp_path) == {}
    sync_data(store.lay_out(version, EMPTY, tmp_path / "data"))
    with pytest.raises(MachineFailure, match="it exists"):
        store.lay_out(store.version({}), EMPTY, tmp_path / "data")
    assert content(tmp_path) == {"data": None, "data/a": b"abc"}
    with pytest.raises(MachineFailure, match="cannot read"):
        scan(tmp_path / "missing", version, EMPTY)


WITHOUT_PERMISSIONS = """
import os, pathlib, tempfile
from noria.hosting.services.attributes import plain_entries
from noria.hosting.services.jail.data import remove_data
from tests.hosting.services.jail.folders import EMPTY, Store
if os.geteuid() == 0:
    os.setuid(65534)
with tempfile.TemporaryDirectory(dir="/tmp") as root:
    store = Store()
    version = store.version({"sub/file": b"old"})
    data = store.lay_out(version, EMPTY, pathlib.Path(root, "data"))
    (data / "sub/file").write_bytes(b"new")
    (data / "sub/link").symlink_to("file")
    for path in (data / "sub/file", data / "sub", data):
        path.chmod(0)
    [entry] = plain_entries(state := store.scan(data, version))
    remove_data(data)
    store.lay_out(version, state, data)
    assert (data / "sub/link").is_symlink() and store.scan(data, version, state) == state
    print(store[entry.chunks[0]], (data / "sub/file").stat().st_mode & 0o777)
    remove_data(data)
    print(os.listdir(root))
"""


@pytest.mark.long
def test_an_ordinary_user_copies_files_without_permissions():
    command = [sys.executable, "-c", WITHOUT_PERMISSIONS]
    done = subprocess.run(command, cwd=Path(__file__).parents[4], capture_output=True, text=True, timeout=60)
    assert done.stdout == "b'new' 0\n[]\n", done.stderr
