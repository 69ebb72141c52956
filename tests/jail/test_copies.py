"""Writable copies serve several calls, each edit returns, and no call sees an earlier one's."""

import os
import tempfile
import time
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria.jail import copies
from noria.jail.inputs import Inputs
from noria.work.files.manifest import EMPTY_FOLDER
from tests.native.jails import Bench, source_of

pytestmark = pytest.mark.slow

FILES = {"d/a": b"old", "d/sub/b": b"two", "d/empty/": b"", "top": b"top", "read": b"only"}
MARKS = {".noria/writable/d/": b"", ".noria/writable/top/": b""}
TOOLS = """
import ctypes, mmap, os, signal, sys
from pathlib import Path

def poke(path):
    with open(path, "r+b") as file, mmap.mmap(file.fileno(), 0) as view:
        view[0] ^= 32  # After a read, a write moves no time on tmpfs.

def mapped(path):
    call = ctypes.CDLL(None).mmap
    call.restype = ctypes.POINTER(ctypes.c_ubyte)
    with open(path, "r+b") as file:
        return call(None, ctypes.c_long(3), 3, mmap.MAP_SHARED, file.fileno(), ctypes.c_long(0))

def overflow():
    for number in range(int(Path("/proc/sys/fs/inotify/max_queued_events").read_text()) + 1):
        os.close(os.open(("top", "d/sub/b")[number % 2], os.O_WRONLY))

def leave_writer():
    ready, tell = os.pipe()
    if not os.fork():
        mapped("d/a")[0] ^= 32
        os.write(tell, b".")
        signal.pause()
    os.read(ready, 1)

def state(path):
    return path.lstat().st_mode, path.lstat().st_nlink, path.is_file() and path.read_bytes()
"""
LOOK = TOOLS + "result = {str(path): state(path) for path in Path().rglob('*')}"
POKED = {"d/a": b"Old"}
EDITS = {
    "Path('top').write_text('new')": {"top": b"new"},
    "poke('d/a')": POKED,
    "mapped('d/a')[0] ^= 32": POKED,
    "overflow(); poke('d/a')": POKED,
    "t = os.stat('d/a').st_mtime_ns; Path('d/a').write_text('Old'); os.utime('d/a', ns=(t, t))": POKED,
    "os.truncate('d/a', 1)": {"d/a": b"o"},
    "os.rename('d/sub/b', 'd/a')": {"d/a": b"two"},
    "os.rename('d/a', 'x'); poke('x'); os.rename('x', 'd/a')": POKED,
    "os.rename('d', 'x'); poke('x/a'); os.rename('x', 'd')": POKED,
    "os.rename('d/sub', 'x'); os.symlink('../x', 'd/sub')": {"x/b": b"two"},
    "os.link('d/a', 'd/empty/x'); poke('d/empty/x'); os.unlink('d/empty/x')": POKED,
    "os.link('d/a', 'x')": {"x": b"old"},
    "os.chmod('d/a', 0); os.chmod('d/sub', 0o100)": {},
    "poke('d/a'); os.chmod('d', 0)": POKED,
    "os.unlink('d/a'); os.mkfifo('d/a'); os.rmdir('d/empty')": {},
    "Path('d/sub/c').write_text('new')": {"d/sub/c": b"new"},
    "open('d/a', 'r+').close()": {},
    "poke('d/a'); os.chmod('d/sub', 0o100); has_succeeded = False": {},
    "leave_writer(); has_succeeded = False": {},
}


@pytest.fixture(scope="module", params=[None, "/dev/shm"], ids=["disk", "tmpfs"])
def any_bench(request):
    with tempfile.TemporaryDirectory(dir=request.param) as folder:
        bench = Bench(Path(folder), reserve_bytes=1)
        yield bench
        bench.machine.close()


@pytest.mark.long
@pytest.mark.parametrize("edit", EDITS)
def test_an_edit_returns_and_the_next_call_does_not_see_it(any_bench, tmp_path, edit):
    files = source_of(FILES | MARKS, tmp_path / "in")
    before = any_bench.value(LOOK, files=files)
    assert before["d/a"] == (0o100755, 1, b"old")
    assert any_bench.new_files(TOOLS + edit, is_python=True, files=files) == EDITS[edit]
    assert any_bench.value(LOOK, files=files) == before


def test_what_the_runner_holds_open_does_not_link_two_calls(any_bench, tmp_path):
    files = source_of(FILES | MARKS, tmp_path / "in")
    any_bench.value(TOOLS + "sys.view = mapped('d/a'); sys.reader = open('top')", files=files)
    edit = "sys.view[0] ^= 32; poke('top'); result = Path('d/a').read_text()"
    assert any_bench.value(TOOLS + edit, files=files) == "old"
    assert any_bench.value(TOOLS + "result = sys.reader.read()", files=files) == "top"


def test_the_copies_follow_each_manifest(bench, tmp_path):
    far = {".noria/far/x/a": b"6", ".noria/writable/.noria/far/x/": b""}
    script = "find . -mindepth 1 -printf '%y:%P ' -xtype f -exec cat {} ';' -printf ' '"
    for files, expected in [
        ({"d/a": b"1"} | MARKS, "d:d f:d/a 1"),
        ({"d/a": b"2"} | MARKS, "d:d f:d/a 2"),
        ({"d/a": b"2"}, "d:d f:d/a 2"),
        ({"d/a/b": b"3"} | MARKS, "d:d d:d/a f:d/a/b 3"),
        ({"d": b"4"} | MARKS, "f:d 4"),
        ({"e": b"5", ".noria/writable/": b""}, "f:e 5"),
        (far, "d:.noria d:.noria/far d:.noria/far/x f:.noria/far/x/a 6"),
        ({}, ""),
    ]:
        assert bench.stdout(script, files=source_of(files, tmp_path / "in")).strip() == expected


def test_a_checkpoint_may_lie_in_a_place(bench, tmp_path):
    for content in b"1", b"2":
        files = source_of({"d/a": content, "d/b": b"b", "d/saved": content} | MARKS, tmp_path / "in")
        returned = bench.new_files("cat d/saved >> d/b", files=files, checkpoint="d/saved")
        assert returned == {"d/b": b"b" + content}


def worker_bytes(bench):
    """Return the bytes that the newest jail's worker has read from files and written to them."""
    *_, jail = bench.machine.storage.small_files
    try:
        words = Path(f"/proc/self/fd/{jail.meter.proc}/1/task/1/io").read_text().split()
    except PermissionError:
        pytest.skip("only root may read the counters of a jail's worker")
    return int(words[1]), int(words[3])


@pytest.mark.long
@pytest.mark.parametrize("change", ["argument", "delivery"])
def test_calls_that_each_edit_one_file_copy_the_folder_twice(bench, tmp_path, change):
    count, size = 20, 50_000
    files = {f"d/{number}": os.urandom(size) for number in range(count)}
    bench.stdout("true", files=source_of(FILES | MARKS, tmp_path / "in"), owner=change)
    read, written = worker_bytes(bench)
    for number in range(count):
        argument = {f"in/{number}/x": b"x"} if change == "argument" else {}
        source = source_of(files | MARKS | argument, tmp_path / "in")
        returned = bench.new_files(f"printf x >> d/{number}", files=source, owner=change)
        assert returned == {f"d/{number}": files[f"d/{number}"] + b"x"}
        if change == "delivery":
            files |= returned
    after = worker_bytes(bench)
    assert count * size < after[1] - written < 2.1 * count * size
    # To compare all files after each call would read the folder 40 times.
    assert after[0] - read < 12 * count * size


@pytest.mark.parametrize("lack", ["watches", "fine times"])
def test_bytes_decide_where_the_kernel_cannot(tmp_path, monkeypatch, lack):
    (tmp_path / "work").mkdir()
    (tmp_path / "source").write_text("old")
    monkeypatch.setattr(copies, "stamp", lambda status: ())
    if lack == "watches":
        monkeypatch.setattr(copies, "WATCHES_MAX", 0)
    writable = copies.GivenFiles(f"{tmp_path}/work")
    placement = copies.Placement("", None, 0o755, copies.COPY)
    for name in "ab":
        writable.copy(f"{tmp_path}/work/{name}", f"{tmp_path}/source", placement)
    writable.watch()
    writable._started_ns = (tmp_path / "work/a").stat().st_ctime_ns + (lack == "watches")
    (tmp_path / "unwatched").hardlink_to(tmp_path / "work/a")
    (tmp_path / "unwatched").write_text("new")
    writable.check()
    writable.events.close()
    assert writable.intact == {f"{tmp_path}/work/b"}


@pytest.mark.long
def test_an_idle_jail_gives_the_room_of_its_copies_to_a_call(new_bench, tmp_path):
    bench = new_bench(storage_bytes=10 << 20)
    bench.stdout("true", files=source_of({"top": bytes(3 << 20)} | MARKS, tmp_path / "in"), owner="idle")
    [copy] = bench.folder.glob("jails/*/work/top")
    ends = time.monotonic() + 50

    def wait_until(condition):
        while not condition():
            assert time.monotonic() < ends
            time.sleep(0.02)

    wait_until(lambda: bench.machine.storage.used)
    run = bench.start("head -c 6M /dev/zero > large; while [ -e large ]; do sleep 0.05; done")
    wait_until(lambda: run.done() or not copy.exists())
    assert not run.done()


NAMES = st.sampled_from(["a", "a/", "a/a", "a/b", "a/b/c", "a-b/c", "b/"])


@settings(max_examples=25, deadline=None)
@given(st.lists(st.dictionaries(NAMES, st.sampled_from([b"1", b"2"])), min_size=2, max_size=4))
def test_the_node_writes_only_the_files_that_differ(manifests):
    with tempfile.TemporaryDirectory() as name:
        target = Path(name, "files")
        target.mkdir()
        old, earlier = EMPTY_FOLDER, {}
        for drawn in manifests:
            leaves = [a for a in drawn if not any(b.startswith(a.rstrip("/") + "/") for b in drawn if b != a)]
            files = {path: drawn[path] for path in leaves if not path.endswith("/")}
            source = source_of(dict.fromkeys(leaves, b"") | files, Path(name, "in"))
            Inputs(Path(name), 0).lay_out(source, target, lambda: None, old)
            expected = {target / each for path in leaves for each in (path, *Path(path).parents[:-1])}
            assert set(target.rglob("*")) == expected
            for path, content in files.items():
                assert (target / path).read_bytes() == content
                assert ((target / path).stat().st_mtime == 0) == (earlier.get(path) == content)
                os.utime(target / path, (0, 0))
            old, earlier = source.folder, files
