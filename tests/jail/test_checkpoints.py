"""Which version of its checkpoint a failed call leaves."""

import errno
import fcntl

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria._core import MachineFailure
from noria.jail.exchange import Exchange, LimitReached
from noria.jail.folder import DETAILS
from noria.jail.protocol.calls import Call
from noria.jail.protocol.outputs import is_checkpoint, split_result, spooled
from noria.jail.salvage import checkpoints
from noria.jail.salvage.leftovers import spool_files
from noria.work.errors import MalformedResult
from noria.work.files.manifest import EMPTY_FOLDER, Entry, Folder
from noria.work.units.receipts import Status

pytestmark = pytest.mark.slow

RENAME = "printf good > new; mv new state"
COPIED = "until [ -e ~/copied ]; do sleep 0.01; done"
HALF = "exec 3> state; printf ha >&3"


@pytest.fixture(autouse=True)
def announce_copies(monkeypatch):
    """Let a script wait until the node has copied its checkpoint."""
    copy = checkpoints.CheckpointKeeper._copy

    def announcing(keeper, *arguments):
        copy(keeper, *arguments)
        (keeper._jail.folder / "home" / "copied").touch()

    monkeypatch.setattr(checkpoints.CheckpointKeeper, "_copy", announcing)


def left_by(bench, script, checkpoint="state", **options):
    ended = bench.run(script, checkpoint=checkpoint, **options)
    source = spooled(split_result(ended.status, ended.output)[1], bench.spool)
    return {each.path: b"".join(map(source.read, each.chunks)) for each in source.folder.entries}, ended


@pytest.mark.long
@pytest.mark.parametrize(
    "script",
    [
        f"{RENAME}; echo other > file; exit 1",
        f"{RENAME}; printf ha > new; kill -9 $$",
        f"{RENAME}; {COPIED}; {HALF}; kill -9 $$",
        f"{RENAME}; {COPIED}; mv state old; exit 1",
        f"{RENAME}; {COPIED}; exec 3> new; printf ha >&3; mv new state; kill -9 $$",
        f"printf good > state; {COPIED}; {HALF}; kill -9 $$",
        f"printf good > state; {COPIED}; rm ~/copied; sh -c '{HALF}; kill -9 $$'; {COPIED}; exit 1",
    ],
)
def test_a_crash_leaves_the_last_complete_version(bench, script):
    files, ended = left_by(bench, script)
    assert (files, ended.status) == ({"state": b"good"}, Status.FAILED)


@pytest.mark.long
@pytest.mark.parametrize("then", ["true", f"{COPIED}; {HALF}"])
def test_a_time_limit_leaves_it_too_and_gives_no_free_time(bench, then):
    files, ended = left_by(bench, f"printf good > state; {then}; sleep 100", seconds=2)
    assert (files, ended.status, ended.milliseconds) == ({"state": b"good"}, Status.OUT_OF_FUEL, 2000)


@pytest.mark.long
def test_a_call_that_exceeds_its_memory_leaves_it(bench):
    source = f"import os, time; os.system({RENAME!r}); data = b'x' * (100 << 20); time.sleep(100)"
    files, ended = left_by(bench, source, is_python=True, memory_bytes=64 << 20)
    assert (files, ended.status) == ({"state": b"good"}, Status.MEMORY_LIMIT)


def test_a_version_counts_once_the_call_has_long_outlived_its_write(bench, monkeypatch):
    monkeypatch.setattr(checkpoints, "CONFIRM_SECONDS", 0)
    assert left_by(bench, "printf good > state; exit 1")[0] == {"state": b"good"}


def test_a_change_through_a_memory_map_does_not_count(bench):
    source = f"""
        import mmap, os
        os.system({f"{RENAME}; {COPIED}"!r})
        mapped = mmap.mmap(os.open("state", os.O_RDWR), 0)
        mapped[:2] = b"ha"
        os._exit(1)
    """
    assert left_by(bench, source, is_python=True)[0] == {"state": b"good"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "reason"),
    [
        (HALF, "half-written"),
        ("echo x > real; ln -s real state", "a link"),
        ("echo x > real; ln real new; mv new state", "a link"),
        ("mkfifo new; mv new state", "no regular file"),
        ("mkdir state; truncate -s 1T state/huge", "takes 214,748,364 in"),
        ("mkdir state; cd state; seq 16384 | xargs touch", "in 16,383"),
        (r"mkdir state; touch state/$(printf '\377')", "not UTF-8"),
        ("touch new; mv new state", "has 0 bytes"),
        ("truncate -s 1T new; mv new state", "takes 1 to 214,748,364"),
    ],
)
def test_the_log_says_why_a_file_is_no_checkpoint(bench, script, reason):
    files, ended = left_by(bench, f"{script}; exit 1")
    assert files == {}
    assert reason in ended.log.decode()


@pytest.mark.long
@pytest.mark.parametrize(
    ("checkpoint", "script"),
    [
        ("run/key", "mv run old; ln -s {} run; echo x > old/new; mv old/new old/key"),
        ("run/", "rmdir run; ln -s {} run"),
        ("run/inner/", "rm -r run; ln -s {} run"),
        ("run/", "ln -s {0} run/folder; ln -s {0}/key run/key"),
    ],
)
def test_no_link_leads_the_node_to_its_own_files(bench, tmp_path, checkpoint, script):
    (tmp_path / "inner").mkdir()
    for path in tmp_path / "key", tmp_path / "inner/key":
        path.write_text("precious")
    files, ended = left_by(bench, f"{script.format(tmp_path)}; exit 3", checkpoint)
    assert ended.output.startswith(b"exit code 3")
    assert not any(b"precious" in content for content in files.values())


def test_a_half_copied_folder_never_replaces_the_given_one(bench, tmp_path, monkeypatch):
    def end_during_the_copy(exchange, *kinds):
        receive(exchange, *kinds)
        (exchange._jail.folder / "work/run/b").unlink()
        raise LimitReached(Status.OUTPUT_LIMIT, "the disk is full")

    receive = Exchange._receive
    monkeypatch.setattr(Exchange, "_receive", end_during_the_copy)
    contents = {"run/a": iter([b"1"]), "run/b": iter([b"2"])}
    given = spooled(spool_files(contents, tmp_path / "given"), tmp_path / "given")
    files, ended = left_by(bench, "sleep 100", "run/", files=given)
    assert (files, ended.status) == ({}, Status.OUTPUT_LIMIT)


def test_a_file_counts_in_a_folder_that_the_call_has_made_again(bench):
    script = f"rmdir a; mkdir a; cd a; until [ -e ~/copied ]; do {RENAME}; sleep 0.01; done; {RENAME}; exit 1"
    assert left_by(bench, script, "a/state")[0] == {"a/state": b"good"}


@pytest.mark.parametrize(
    "details", [b"", b"[" * 100_000, b"7", b'[["run/a", 1e99, 0, ""]]', b"[[{}, 1, 2, 3]]"]
)
def test_a_stranger_s_details_cannot_keep_a_call_from_its_folder(bench, tmp_path, details):
    contents = {"run/a": iter([b"saved"]), f"run/{DETAILS}": iter([details] if details else [])}
    files = spooled(spool_files(contents, tmp_path / "given"), tmp_path / "given")
    assert bench.stdout("ls -A run; cat run/a", checkpoint="run/", files=files) == "a\nsaved"


@pytest.mark.parametrize(
    ("checkpoint", "paths", "is_taken"),
    [
        ("run", ["run"], True),
        ("run", ["run/a", "run/b/"], True),
        ("run/", ["run"], False),
        ("run", ["run/a", "script.py"], False),
        ("run", ["running/a"], False),
        ("run", [], False),
        ("", ["run"], False),
    ],
)
def test_a_checkpoint_holds_nothing_outside_its_path(checkpoint, paths, is_taken):
    call = Call(1, 1 << 30, 1, b"", checkpoint=checkpoint)
    assert is_checkpoint(Folder([Entry(path, 0, ()) for path in paths]), call) == is_taken


def test_the_checkpoint_of_a_finished_call_reaches_neither_its_result_nor_the_next_call(bench):
    assert bench.new_files(f"{RENAME}; printf 1 > result", checkpoint="state") == {"result": b"1"}
    assert bench.stdout("ls; echo $NORIA_CHECKPOINT", checkpoint="state") == "/job/state\n"
    assert left_by(bench, "exit 1")[0] == {}


def test_a_disk_without_leases_refuses_the_call_before_it_runs(bench, monkeypatch):
    def refuse(*_):
        raise OSError(errno.EINVAL, "Invalid argument")

    monkeypatch.setattr(fcntl, "fcntl", refuse)
    with pytest.raises(MachineFailure, match="no file leases"):
        bench.run("true", checkpoint="state")


@given(st.sampled_from([b"", b"why\0", b"why\0" + EMPTY_FOLDER.manifest]), st.binary(max_size=60))
def test_any_failed_output_is_split_or_rejected(start, rest):
    try:
        reason, folder = split_result(Status.FAILED, start + rest)
    except MalformedResult:
        return
    assert start + rest in (reason, reason + b"\0", reason + b"\0" + folder.manifest)
