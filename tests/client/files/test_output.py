"""A returned file overwrites nothing and plants no code."""

import errno
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import pytest

from noria import FileNotWritten, MachineTrouble, MalformedResult
from noria.client.files import output
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.output import OutputFolder
from noria.client.files.partials import partial_name

UNIT = bytes(range(32))
SUFFIX = ".0001020304050607"
FULL = OSError(errno.ENOSPC, "full")


def saved(folder="results"):
    paths = (path for path in Path(folder).rglob("*") if path.is_file())
    return {str(path.relative_to(folder)): path.read_bytes() for path in paths}


def test_files_appear_without_execute_permission_and_may_come_again():
    files = {"a": b"1", "plots/é b.png": b"2"}
    for _ in range(2):
        OutputFolder("results").write(files, UNIT)
    assert saved() == files
    assert not Path("results/a").stat().st_mode & 0o111


@pytest.mark.parametrize("refusal", [None, "EPERM", "ENOTSUP"])
def test_a_different_file_is_saved_beside_the_existing_one(refusal, monkeypatch):
    # On a Mac, this differs from EOPNOTSUPP.
    monkeypatch.setattr(errno, "ENOTSUP", 45)
    if refusal:
        monkeypatch.setattr(os, "link", Mock(side_effect=OSError(getattr(errno, refusal), "no links")))
    before = saved("data")
    files = {"a.txt": b"ONE", "b é.txt/c": b"below a file", "empty": b"a folder", "new": b"new"}
    for _ in range(2):
        with pytest.raises(FileExistsError, match=rf"a\.txt'.*a\.txt{SUFFIX}'.*2 more"):
            OutputFolder("data").write(files, UNIT)
    added = [f"a.txt{SUFFIX}", f"b é.txt{SUFFIX}/c", f"empty{SUFFIX}", "new"]
    assert saved("data") == before | dict(zip(added, files.values(), strict=True))


def test_writers_that_race_lose_no_file():
    def write(number):
        OutputFolder("results").write({"x" * 255: bytes([number])}, bytes([number]) * 32)

    with ThreadPoolExecutor(8) as threads:
        errors = [each.exception() for each in [threads.submit(write, number) for number in range(8)]]
    assert sum(isinstance(error, FileExistsError) for error in errors) == 7
    assert sorted(saved().values()) == [bytes([number]) for number in range(8)]


def test_no_result_arrives_while_a_call_reads_the_folder_that_holds_it(monkeypatch):
    files = ExecutorFiles(files=["data"], output="data/out")
    publish = output._publish
    entered = []

    def published(*arguments):
        is_new = publish(*arguments)
        # Only another thread can find the lock taken.
        entered.append(other.submit(files.steady.acquire, blocking=False).result())
        assert Path("data/out/a").stat().st_nlink == 1
        return is_new

    monkeypatch.setattr(output, "_publish", published)
    with ThreadPoolExecutor(1) as other:
        files.output.write({"a": b"1"}, UNIT)
    assert entered == [False]


def test_a_file_that_is_still_arriving_is_no_hidden_file_of_the_users():
    Path("data", partial_name()).touch()
    Path("data/.secret").touch()
    assert ExecutorFiles(files=["data"]).snapshot().shared["data"].hidden == ["data/.secret"]


@pytest.mark.parametrize("name", ["link", "link/new", "dangling"])
def test_a_path_across_a_link_writes_nothing(name, tmp_path):
    Path("results").mkdir()
    Path("results/link").symlink_to(tmp_path)
    Path("results/dangling").symlink_to(tmp_path / "new")
    with pytest.raises(MalformedResult, match="link"):
        OutputFolder("results").write({"a": b"", name: b""}, UNIT)
    assert not Path("results/a").exists()
    assert not (tmp_path / "new").exists()


def test_a_link_that_appears_after_the_check_is_not_followed(tmp_path, monkeypatch):
    Path("results").mkdir()
    monkeypatch.setattr(OutputFolder, "_refuse_links", lambda *_: Path("results/d").symlink_to(tmp_path))
    with pytest.raises(FileExistsError):
        OutputFolder("results").write({"d/new": b""}, UNIT)
    assert not (tmp_path / "new").exists()


def test_hidden_files_are_skipped_and_code_is_defused():
    names = [".git/config", "a/.envrc", "__init__.py", "A.PTH", "m.cpython-311.so", "__pycache__/m.pyc"]
    with pytest.warns(FileNotWritten) as caught:
        OutputFolder("results").write(dict.fromkeys(names, b""), UNIT)
    assert len(caught) == 1
    assert saved().keys() == {f"{name}.txt" for name in names[2:]}


@pytest.mark.parametrize("folder", ["", ".", "..", "home", "lib", "lib/site", "link", "data/a.txt/x"])
def test_an_unsafe_output_folder_is_refused(folder, project, monkeypatch):
    monkeypatch.setenv("HOME", str(project / "home"))
    monkeypatch.setattr(sys, "path", ["lib/site"])
    Path("link").symlink_to(".")
    with pytest.raises(ValueError, match="output"):
        OutputFolder(folder)


def test_a_full_disk_warns_once_and_is_tried_again(monkeypatch):
    monkeypatch.setattr(output, "RETRY_SECONDS", 0)
    monkeypatch.setattr(os, "fsync", Mock(side_effect=[FULL, FULL, None]))
    folder = OutputFolder("results")
    with pytest.warns(MachineTrouble) as caught:
        folder.write({"a": b"1"}, UNIT)
    assert (len(caught), saved(), folder.room.is_full) == (1, {"a": b"1"}, False)


def test_the_wait_for_a_full_disk_ends(monkeypatch):
    monkeypatch.setattr(output, "FULL_SECONDS", -1)
    monkeypatch.setattr(os, "fsync", Mock(side_effect=FULL))
    with pytest.warns(MachineTrouble), pytest.raises(OSError, match="full"):
        OutputFolder("results").write({"a": b"1"}, UNIT)
    assert saved() == {}


def test_code_with_the_longest_name_is_saved():
    with pytest.warns(FileNotWritten, match="get the suffix"):
        OutputFolder("results").write({f"a/{'n' * 252}.py": b"code"}, bytes(32))
    assert Path("results/a", f"{'n' * 251}.txt").read_bytes() == b"code"


def test_the_output_may_begin_with_the_home_folder(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    assert OutputFolder("~/results").path == tmp_path / "results"
