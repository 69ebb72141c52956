"""A call's folder holds what the user has named, as it is now, and nothing else."""

import json
import os
import sqlite3
import tracemalloc
from collections import OrderedDict, namedtuple
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from unittest.mock import Mock

import pytest

from noria import (
    CannotTravel,
    FileChanged,
    FileNotSent,
    LocalExecutor,
    MalformedResult,
)
from noria.client.files.errors import NeedsOwnUnit
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.inputs import hashing, snapshot
from noria.client.files.inputs.arguments import paths_in
from noria.client.files.map_files import MapFiles
from noria.client.files.renaming import CURRENT, OUTER
from noria.functions.capture.recipes import StepRef, encode_with_refs
from noria.functions.captured import capture
from noria.functions.results.decode import decode_result
from noria.functions.results.parts import EXTENDED
from noria.work.files.manifest import CHUNK_BYTES, FOLDER_BYTES_MAX
from noria.work.guest.container import OUTPUT_MAGIC
from noria.work.guest.encoder import encode

A = Path("data/a.txt")
DATA = {"data/a.txt": b"one", "data/b é.txt": b"two", "data/empty/": b""}
PEM = "-----BEGIN EC PRIVATE KEY-----\nMHcCAQEE\n"


@dataclass
class Settings:
    source: Path


def content(source):
    return source and {each.path: b"".join(map(source.read, each.chunks)) for each in source.folder.entries}


def sent(*arguments, files=None):
    return content(ExecutorFiles(files).call("f", arguments)[2].source)


@pytest.fixture
def hashed(monkeypatch):
    """Trusts the times of fresh files, and records which are hashed."""
    monkeypatch.setattr(hashing, "time", Mock(time_ns=lambda: 0))
    monkeypatch.setattr(snapshot, "hash_file", Mock(wraps=hashing.hash_file))
    return snapshot.hash_file


def test_named_files_keep_their_relative_names(project):
    assert sent(files=["data"]) == sent(Path("data")) == sent(files=[project / "data", A]) == DATA
    assert sent(files=["."]) == sent(A, files=["data"]) == DATA
    assert sent([({"key": A},)]) == sent({A: 1}) == {"data/a.txt": b"one"}
    assert sent(files=[]) == {}


@pytest.mark.parametrize(
    "name", ["data", PurePosixPath("data"), Path("gone"), A / "x", Path("a\0"), Path(os.devnull), Settings(A)]
)
def test_other_values_upload_nothing(name):
    assert sent(name) is None


def test_a_subclass_of_path_uploads_nothing_because_a_miner_can_return_one():
    assert sent(type("Own", (type(A),), {})(A)) is None


def test_a_miner_cannot_build_a_path_from_the_class_of_an_argument():
    classes = capture(len).call((A,)).classes
    [name] = [name for name, kind in classes.items() if kind is type(A)]
    forged = encode((encode_with_refs(StepRef(0)), ((name, encode(()), encode({})),)))
    with pytest.raises(MalformedResult, match="no class"):
        decode_result(OUTPUT_MAGIC + b"V" + EXTENDED + forged, classes)


def test_paths_are_renamed_in_copies_of_their_containers(project):
    Path("tmp").write_text("reserved")
    pair, shared = namedtuple("Pair", "x y")(project / A, 1), [Path("../outside.txt")]
    given = (Path("tmp"), shared, shared, pair)
    positional, named, unit = ExecutorFiles().call("f", given, {"k": OrderedDict({project / A: [2]})})
    assert positional[:2] == (CURRENT / "tmp", [OUTER / "outside.txt"])
    assert positional[1] is positional[2]
    assert shared == [Path("../outside.txt")]
    assert positional[3].x == CURRENT / A
    assert repr(named["k"]) == repr(OrderedDict({CURRENT / A: [2]}))
    assert list(content(unit.source).values()) == [b"one", b"reserved", b"outside"]


def test_the_search_ends_in_a_cycle():
    cycle = [A]
    cycle += [cycle, (cycle, cycle)]
    assert paths_in([(cycle,)]) == [A]


def test_only_the_log_lists_named_paths_and_hidden_files_are_named_once(capsys, caplog):
    caplog.set_level("INFO", "noria.jobs")
    Path("data/.env").write_text("secret")
    files = ExecutorFiles(["data"])
    assert [content(files.call("f")[2].source) for _ in range(2)] == [DATA, DATA]
    assert caplog.messages == ["the calls get 'data' (2 files, 6 bytes)"]
    assert capsys.readouterr().err.splitlines() == ["noria: hidden files stay here: 'data/.env'"]


def test_many_folders_get_one_line_and_one_for_each_new_hidden_name(capsys):
    files = ExecutorFiles()
    for folder, hidden in (("a", ".DS_Store"), ("b", ".DS_Store"), ("c", ".env")):
        Path(folder).mkdir()
        Path(folder, "seen").write_text("one")
        Path(folder, hidden).write_text("2")
        files.call("f", (Path(folder),))
    assert capsys.readouterr().err.splitlines() == [
        "noria: the calls get each Path in their arguments, such as 'a' (1 file, 3 bytes)",
        "noria: hidden files stay here: 'a/.DS_Store'",
        "noria: hidden files stay here: 'c/.env'",
    ]


def test_missing_folders_share_one_line(capsys):
    ExecutorFiles(writes=["plots", "logs", "tables"])
    [line] = capsys.readouterr().err.splitlines()
    assert line.startswith("noria: 'logs' does not exist, so the calls get it as a folder")
    assert line.endswith("The same holds for 'plots', 'tables'")


@pytest.mark.parametrize(
    ("make", "reason"),
    [
        (lambda path: path.write_text(PEM), "private key"),
        (lambda path: path.write_text(json.dumps({"private_key": PEM})), "private key"),
        (lambda path: path.write_text(json.dumps({"crypto": {"kdf": "scrypt"}})), "key store"),
        (os.mkfifo, "pipe"),
        (lambda path: path.symlink_to("../../outside.txt"), "leaves its folder"),
        (lambda path: path.symlink_to("../.."), "leaves its folder|holds the current"),
        (lambda path: path.symlink_to("gone"), "cannot be read"),
        (lambda path: path.symlink_to("x"), "cannot be read"),
        (lambda path: (Path("data/.env").touch(), path.symlink_to(".env")), "hidden"),
        (lambda path: (path.touch(), os.truncate(path, FOLDER_BYTES_MAX + 1)), "900 MiB"),
    ],
)
def test_what_must_stay_is_refused_alone_and_in_a_folder(make, reason):
    make(Path("data/x"))
    for arguments, files in (([Path("data/x")], None), ([Path("data")], None), ([], ["data"])):
        with pytest.raises(CannotTravel, match=f"data.*({reason})"):
            sent(*arguments, files=files)


def test_links_inside_a_folder_are_followed_but_not_in_circles():
    Path("data/link").symlink_to("a.txt")
    assert sent(Path("data"))["data/link"] == sent(Path("data/link"))["data/link"] == b"one"
    Path("data/empty/up").symlink_to("..")
    with pytest.raises(CannotTravel, match="folder above it"):
        sent(Path("data"))


def test_a_path_through_a_link_or_a_hidden_folder_is_refused(tmp_path):
    Path("away").symlink_to(tmp_path)
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws" / "config").touch()
    with pytest.raises(CannotTravel, match="leaves its folder"):
        sent(Path("away/outside.txt"))
    for path in (tmp_path / ".aws/config", Path("../.aws/config")):
        with pytest.raises(CannotTravel, match="hidden"):
            sent(path)


def test_the_current_and_the_home_folder_are_no_arguments(project, monkeypatch):
    monkeypatch.setenv("HOME", str(project / "data" / "empty"))
    for path in (Path(), Path(".."), Path("/"), Path("data"), Path.home()):
        with pytest.raises(CannotTravel, match=r"holds the (current|home) folder.*files="):
            sent(path)


@pytest.mark.parametrize("name", ["..", "gone", "", "tmp", "usr"])
def test_invalid_names_in_files_are_refused_at_once(name):
    Path("tmp").mkdir()
    Path("usr").touch()
    with pytest.raises(ValueError, match="files="):
        ExecutorFiles([name])


def test_files_is_a_list():
    with pytest.raises(TypeError, match="list of paths"):
        ExecutorFiles("data")


def test_the_limits_count_shared_files_and_arguments_together(monkeypatch):
    monkeypatch.setattr("noria.client.files.inputs.trees.FILES_MAX", 3)
    assert sent(A, files=["data"]) == DATA
    with pytest.raises(CannotTravel, match=r"at most [\d,]+ files"):
        sent(Path("../outside.txt"), files=["data"])


def test_a_confidential_call_gets_less_and_is_never_repeated():
    files = ExecutorFiles(is_confidential=True)
    with Path("large").open("wb") as file:
        file.truncate(60 << 20)
    assert files.call("f", (Path("large"),))[2].source.folder.size == 60 << 20
    assert files.window_max == 17
    with pytest.raises(CannotTravel, match=r"(?s)confidential call gets at most 60 MiB.*csv\.gz"):
        files.call("f", (Path("large"), A))
    with pytest.raises(CannotTravel, match="at most 60 MiB"):
        ExecutorFiles(["large", A], is_confidential=True)
    assert files.call("f", (Path("gone"),))[2].on_scratch is None


def test_an_edit_is_seen_even_within_a_tick_and_with_the_old_times():
    files, before = ExecutorFiles([A]), A.stat()
    for number in range(100, 150):
        A.write_text(str(number))
        os.utime(A, ns=(before.st_atime_ns, before.st_mtime_ns))
        assert content(files.call("f")[2].source) == {"data/a.txt": b"%d" % number}


def test_a_fresh_file_is_not_remembered(monkeypatch):
    version = hashing.Version.of(A.stat())
    monkeypatch.setattr(hashing, "time", Mock(time_ns=lambda: version.changed_ns + 1))
    assert hashing.hash_file(str(A), version, lambda _: None, {})
    assert hashing.known_chunks(version) is None


@pytest.mark.long
def test_a_large_file_is_hashed_once_in_little_memory_with_progress(hashed):
    Path("big").touch()
    os.truncate("big", 16 * CHUNK_BYTES)
    files = ExecutorFiles()
    files.on_reading = Mock()
    tracemalloc.start()
    try:
        sources = {id(files.call("f", (Path("big"),))[2].source) for _ in range(100)}
        assert tracemalloc.get_traced_memory()[1] < 5 * CHUNK_BYTES
    finally:
        tracemalloc.stop()
    assert len(sources) == hashed.call_count == 1
    files.on_reading.assert_any_call(8 * CHUNK_BYTES, 16 * CHUNK_BYTES)


def test_a_file_that_changes_while_it_is_hashed_is_named():
    with pytest.raises(FileChanged, match=r"a\.txt"):
        hashing.hash_file(str(A), hashing.Version.of(A.stat()), lambda _: A.write_text("longer"), {})


def test_a_map_groups_only_calls_without_files():
    calls = [(0,), (1,), (A,), (A,), (4,), (Path("gone"),), (6,)]
    files = MapFiles(ExecutorFiles(), len, "f", list(calls))
    groups = list(files.groups(lambda: 6))
    assert groups == [(0, calls[:2]), (2, calls[2:3]), (3, calls[3:4]), (4, calls[4:6]), (6, calls[6:])]
    assert [bool(files.unit(*group).source) for group in groups] == [False, True, True, False, False]
    shared = MapFiles(ExecutorFiles([]), len, "f", list(calls))
    assert len(list(shared.groups(lambda: 6))) == 7
    with pytest.raises(NeedsOwnUnit):
        shared.unit(0, calls[:2])


def test_a_map_refuses_its_last_path_at_once_unless_it_is_lazy():
    Path("key").write_text(PEM)
    calls = [(A,), (Path("key"),)]
    with pytest.raises(CannotTravel):
        MapFiles(ExecutorFiles(), len, "f", list(calls))
    lazy = MapFiles(ExecutorFiles(), len, "f", iter(calls))
    first, second = lazy.groups(lambda: 2)
    assert lazy.unit(*first).source
    with pytest.raises(CannotTravel):
        lazy.unit(*second)


def counts_global():
    return _helper()


def _helper():
    return A.exists()


@pytest.mark.parametrize(
    ("function", "arguments", "files", "fails"),
    [
        (counts_global, (), None, True),
        (counts_global, (), ["data"], False),
        (lambda name: list(os.walk(name)), ("data",), None, True),
        (lambda name: list(os.walk(name)), ("gone",), None, False),
        (lambda: list(Path().glob("data/*.txt")), (), None, True),
        (lambda settings: settings.source.is_file(), (Settings(A),), None, True),
        (lambda path: path.is_file(), (A,), None, False),
        (lambda name: name.upper(), ("data",), None, False),
        (lambda path: path.with_name("b é.txt").exists(), (A,), None, True),
        (lambda path: path.with_name("b é.txt").exists(), (A,), ["data"], False),
        (lambda path: path.with_suffix(".json").exists(), (A,), None, False),
        (lambda path: list(path.parent.glob("*.txt")), (A,), None, True),
        (lambda path: list(path.parent.glob("*.txt")), (A,), ["data"], False),
        (lambda: Path("~/outside.txt").expanduser().exists(), (), None, True),
    ],
)
@pytest.mark.long
def test_looking_for_a_file_that_stays_here_fails_each_call(function, arguments, files, fails, monkeypatch):
    with LocalExecutor(1, files=files) as made:
        # An executor that starts in a new home would first build its runtime there.
        monkeypatch.setenv("HOME", str(Path.cwd().parent))
        for _ in range(2):
            assert isinstance(
                made.submit(function, *arguments).exception(), FileNotSent if fails else type(None)
            )


def test_a_namesake_in_another_folder_replaces_no_file(tmp_path, monkeypatch):
    files = ExecutorFiles(["data"])
    (tmp_path / "data").mkdir()
    (tmp_path / A).write_text("other")
    monkeypatch.chdir(tmp_path)
    (path,), _, unit = files.call("f", (A,))
    assert path == OUTER / A
    assert content(unit.source) == DATA | {".noria/outer-folder/data/a.txt": b"other"}


def test_a_namesake_in_another_folder_is_listed(tmp_path, monkeypatch, caplog):
    caplog.set_level("INFO", "noria.jobs")
    files = ExecutorFiles()
    for folder, size in (("one", 3), ("three", 5)):
        (tmp_path / folder).mkdir()
        monkeypatch.chdir(tmp_path / folder)
        Path("a.txt").write_text(folder)
        files.call("f", (Path("a.txt"),))
        assert f"'a.txt' (1 file, {size} bytes)" in caplog.messages[-1]


def test_files_may_begin_with_the_home_folder_or_a_link_to_the_current_one(project, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "link").symlink_to(project)
    assert sent(files=["~/project/data"]) == sent(files=[tmp_path / "link" / "data"]) == DATA


@pytest.mark.parametrize("name", ["data", "data/rows.db"])
def test_a_database_travels_only_with_its_latest_rows(name):
    Path("data/other-wal").write_text("no log")
    with closing(sqlite3.connect("data/rows.db")) as database:
        database.executescript("pragma synchronous=off; pragma journal_mode=wal; create table latest(a)")
        with pytest.raises(CannotTravel, match=r"'data/rows\.db'.*wal_checkpoint"):
            sent(Path(name))
        database.execute("pragma wal_checkpoint(truncate)")
        assert b"latest" in sent(Path(name))["data/rows.db"]
