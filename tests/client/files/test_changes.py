"""Removals, empty folders and execute bits return, but no report of a miner destroys or plants a file."""

import os
import signal
import subprocess
import sys
import warnings
from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria import FileNotSent, NativeExecutor, SandboxWarning
from noria.client.files.delivery import backups
from noria.client.resume.program import current_script_run
from noria.client.resume.record import ResultRecord
from noria.native.bootstrap.lookups import SOUGHT
from noria.native.reports import WORKER_NOTES_MAX, CallReport, agreed_log
from noria.work.files.manifest import EMPTY_FOLDER
from noria.work.units.receipts import Status
from tests.cli.command import noria
from tests.cli.native.folders import forget_a_result
from tests.client.files.differential import contents, named, replaced
from tests.client.files.forged import answer, deliver, executor_files, line, state
from tests.native.fake_miners import Miner, call_of, native_job
from tests.native.jails import require_jail
from tests.native.virtual_jobs import virtual

A = Path("data/a.txt")


def is_program(name):
    return bool(Path(name).stat().st_mode & 0o111)


def test_a_removed_file_moves_to_the_backups_and_is_never_pruned(monkeypatch, capsys):
    monkeypatch.setattr(backups, "KEPT_BYTES_MAX", -1)
    # A version that Noria has written itself could otherwise be dropped.
    deliver(line(), "data/made")
    deliver(line("rdata/made", "rdata/empty/"))
    removal, size = capsys.readouterr().err.splitlines()[-2:]
    assert Path(removal.split()[-1]).read_text() == ""
    assert f"take 0 MiB, and Noria may not drop any: delete {replaced().folder} " in size
    assert sorted(path.name for path in Path("data").iterdir()) == ["a.txt", "b é.txt"]
    for text in "mine", "also mine":
        Path("data/made").write_text(text)
        deliver(line("rdata/made"))
    assert contents(replaced().kept) == {b"", b"mine", b"also mine"}
    assert not named()


def test_by_default_removals_and_empty_folders_return_and_the_option_for_bits_is_named():
    Path("data/b é.txt").chmod(0o755)
    deliver(line("rdata/a.txt", "xdata/new", "ndata/b é.txt"), "data/new", "data/deep/er/", mirror=False)
    assert (A.exists(), is_program("data/new"), is_program("data/b é.txt")) == (False, False, True)
    assert Path("data/deep/er").is_dir()
    assert {name for name, reason in named().items() if "mirror=True" in reason} == {
        "data/new",
        "data/b é.txt",
    }


def test_a_forged_report_touches_only_the_sent_version_in_a_place(tmp_path):
    for name in "out/sent", "out/edited", "out/unsent", "out/.hidden", "out/swapped/a", "mine/a":
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text("mine")
    files = executor_files(["data"], ["out"])
    unit = files.call(None, [Path("out/sent"), Path("out/edited"), Path("out/swapped/a")])[2]
    Path("out/edited").write_text("edited")
    Path("out/swapped").rename("unused")
    Path("out/swapped").symlink_to("../mine")
    Path("out/up").symlink_to(tmp_path)
    Path("out/.repository/refs").mkdir(parents=True)
    before = state(tmp_path)
    names = [str(path.relative_to(Path.cwd())) for path in Path.cwd().rglob("*")]
    names += "out/swapped/a", "out/up/outside.txt", "out/up/project/data/empty", "out/../data/a.txt", "out"
    names += (
        "../outside.txt",
        ".noria-up-1/outside.txt",
        f"{tmp_path}/outside.txt",
        ".",
        "..",
        "",
        "out/" + "x" * 300,
    )
    notes = [kind + name + end for kind in "rx" for name in names for end in ("", "/")]
    folders = "out/up/planted/", "out/.git/", "out/code.py/", "planted/", "out/" + "deep/" * 40
    assert answer(unit, line(*notes), *folders) is None
    del before[Path("out/sent").absolute()]
    assert state(tmp_path) == before
    assert contents(replaced().kept) == {b"mine"}
    assert {"out/edited", "out/unsent", "data/a.txt"} <= named().keys()


@pytest.mark.parametrize("cause", ["warning", "missed", "unsaved", "clash", "failure", "named in files"])
@pytest.mark.filterwarnings("ignore::noria.FileNotWritten", "ignore::noria.FileNotSent")
def test_a_removal_is_only_named_if_something_is_amiss(cause):
    Path("labels").touch()
    files = executor_files([A] if cause == "named in files" else ["data"])
    unit = files.call(None)[2]
    if cause == "warning":
        with warnings.catch_warnings(action="ignore"):
            warnings.warn("the call lacks a variable", SandboxWarning, stacklevel=1)
    if cause == "clash":
        answer(files.call(None)[2], line(), "data/both")
    log = line("rdata/a.txt") + (f'\n{SOUGHT}["labels"]\n'.encode() if cause == "missed" else b"")
    returned = {"unsaved": ["elsewhere/a.txt"], "clash": ["data/both"]}.get(cause, [])
    error = answer(unit, log, *returned, status=Status.OUT_OF_FUEL if cause == "failure" else Status.OK)
    assert (A.read_text(), error is not None) == ("one", cause in ("clash", "failure"))
    if cause != "failure":
        assert ("files= names it" if cause == "named in files" else "keep it") in named()[str(A)]


def test_a_second_call_that_removes_a_file_is_named():
    files = executor_files()
    for unit in [files.call(None)[2] for _ in range(2)]:
        answer(unit, line("rdata/a.txt"))
    assert "two calls removed it" in named()[str(A)]


def test_the_target_of_a_removed_link_stays():
    Path("latest").symlink_to("data")
    deliver(line("rlatest/", "rlatest/a.txt"), files=["latest"], writes=["latest"])
    assert "it is a link" in named()["latest/a.txt"]
    assert A.exists()
    deliver(line("rlatest/a.txt"), files=["latest"], writes=["latest"])
    assert not A.exists()


def test_a_file_becomes_a_folder_and_the_reverse():
    deliver(
        line("rdata/a.txt", "rdata/empty/", "rdata/b é.txt"),
        "data/a.txt/inner",
        "data/empty",
        "data/b é.txt/",
    )
    assert Path("data/a.txt/inner").is_file()
    assert (Path("data/empty").is_file(), Path("data/b é.txt").is_dir()) == (True, True)
    assert not named()


def test_execute_bits_return_but_not_on_path_or_through_a_hard_link(monkeypatch):
    monkeypatch.setenv("PATH", f"/nowhere:{Path('data/empty').absolute()}")
    A.chmod(0o640)
    for name in "data/former", "data/edited":
        Path(name).write_text("#!/bin/sh")
        Path(name).chmod(0o755)
    os.link("data/b é.txt", "twin")
    Path("data/tool.py").touch()
    programs = [f"xdata/{name}" for name in ("a.txt", "new", "edited", "empty/ls", "b é.txt", "tool.py")]
    deliver(line(*programs, "ndata/former"), "data/new", "data/edited", "data/empty/ls")
    assert A.stat().st_mode & 0o7777 == 0o750
    assert all(map(is_program, ["data/new", "data/edited"]))
    assert not any(map(is_program, ["data/former", "data/empty/ls", "twin"]))
    assert named().keys() == {"data/empty/ls", "data/b é.txt", "data/tool.py"}


@pytest.mark.parametrize("order", [1, -1])
@virtual
async def test_only_what_all_replicas_report_returns(order):
    logs = [line("rdata/a.txt"), line("rdata/a.txt", "rdata/b é.txt", "xdata/new")]
    miners = Miner(1), Miner(2)
    for miner, log in zip(miners, logs[::order], strict=True):
        miner.behaviour.lie = lambda outcome, _, log=log: replace(outcome, log=log)
    async with native_job(*miners, replicas=2) as world:
        (unit,) = await world.run(call_of())
    deliver(unit.result().log, "data/new")
    assert (A.exists(), Path("data/b é.txt").exists(), is_program("data/new")) == (False, True, False)
    assert {name for name, reason in named().items() if "replicas" in reason} == {"data/b é.txt", "data/new"}


@pytest.mark.parametrize("start", [b"", line()])
@pytest.mark.parametrize("later", [b"", b"\nan earlier attempt\n"])
def test_a_replica_cannot_outvote_the_others_with_an_unfinished_line(start, later):
    forged = start + line("rdata/a.txt").removesuffix(b"\n")
    deliver(agreed_log([forged, line()]) + later)
    assert A.exists()


def test_the_named_backups_of_an_earlier_release_are_mentioned_once(capsys):
    old = Path(".noria-replaced/data/a.txt")
    old.parent.with_name(".kept").mkdir(parents=True)
    deliver(line())
    assert ".noria-replaced" not in capsys.readouterr().err
    old.parent.mkdir()
    old.write_text("former")
    for _ in range(2):
        deliver(line(), "data/a.txt")
    assert capsys.readouterr().err.count(".noria-replaced") == 1
    assert old.read_text() == "former"


@pytest.mark.parametrize("notes", [["c"], ["r" + "deep/" * 2000], [""] * WORKER_NOTES_MAX])
def test_an_incomplete_list_is_told(notes, capsys):
    deliver(line("rdata/a.txt", *notes))
    assert not A.exists()
    assert "is incomplete" in capsys.readouterr().err


@given(st.lists(st.builds(str.__add__, st.sampled_from("rxn?co"), st.text("a./\n", max_size=8)), max_size=6))
def test_the_paths_of_any_notes_are_normal(notes):
    changes = CallReport.parse(line(*notes)).changes(EMPTY_FOLDER)
    for path in (*(each.removesuffix("/") for each in changes.removed), *changes.programs, *changes.plain):
        assert path == os.path.normpath(path)


@pytest.fixture
def mirrored():
    require_jail()
    return partial(NativeExecutor.local, 1, mirror=True)


def run(make, *calls):
    """Make the calls one after another, and return each one's value and whether it was reused."""
    current_script_run().id = os.urandom(8)
    with make(writes=["data"], resume="run") as executor:
        futures = (executor.submit(*call) for call in calls)
        return [(future.result(), future.is_reused) for future in futures]


def append(path, text):
    path.write_text(path.read_text() + text)
    return path.read_text()


def write(path, text):
    path.write_text(text)


def book(path):
    text = path.read_text()
    path.rename(f"{path}.done")
    Path("data/archive").mkdir(exist_ok=True)
    return text


def clean(path):
    if not Path("labels", path.name).exists():
        path.unlink()


@pytest.mark.long
def test_a_call_that_has_missed_a_file_removes_nothing(mirrored):
    Path("labels").mkdir()
    Path("labels/a.txt").touch()
    with mirrored(writes=["data"], allow=[FileNotSent]) as executor:
        executor.submit(clean, A).result()
    assert A.exists()
    assert "keep it" in named()[str(A)]


@pytest.mark.long
def test_a_resumed_run_finds_the_calls_whose_files_are_gone(mirrored):
    calls = [(append, A, "+"), (book, A), (write, A, "next")]
    assert run(mirrored, *calls[:2]) == [("one+", False), ("one+", False)]
    Path("data/archive").rmdir()
    assert run(mirrored, *calls) == [("one+", True), ("one+", True), (None, False)]
    assert run(mirrored, *calls) == [("one+", True), ("one+", True), (None, True)]
    assert (A.read_text(), Path("data/archive").is_dir()) == ("next", True)
    # The same order comes again.
    A.write_text("one+")
    assert run(mirrored, (book, A)) == [("one+", True)]
    assert not A.exists()
    assert not named()


@pytest.mark.long
def test_a_removal_whose_result_was_not_saved_runs_on_the_backup_and_spares_a_later_file(
    mirrored, monkeypatch
):
    with monkeypatch.context() as patch:
        patch.setattr(ResultRecord, "save", Mock())
        run(mirrored, (book, A), (write, A, "next"))
    assert run(mirrored, (book, A)) == [("one", False)]
    assert (A.read_text(), is_program("data/a.txt.done")) == ("next", False)


@pytest.mark.long
def test_a_command_resumes_although_its_lines_have_removed_its_files(mirrored):
    def book_lines(*names):
        Path("lines.txt").write_text("\n".join(names))
        options = ["--native", "--local", "--mirror", "--map", "lines.txt", "--output-dir", "out"]
        places = ["--files", "data", "--writes", "data", "--writes", "booked/"]
        ended = noria("job", "run", *options, *places, "--", "mv", "data/{}", "booked")
        assert ended.returncode == 0, ended.stderr
        return ended.stderr

    book_lines("a.txt")
    # A kill has come between the line's removal and its record.
    forget_a_result()
    book_lines("a.txt")
    assert "1 done before" in book_lines("a.txt", "b é.txt")
    assert (contents("data"), contents("booked")) == (set(), {b"one", b"two"})
    assert not is_program("booked/a.txt")


def enter(order, ledger):
    append(ledger, order.read_text())
    order.unlink()


@pytest.mark.long
def test_an_equal_new_file_stays_if_its_call_is_not_applied_again(mirrored, capsys):
    ledger = Path("data/b é.txt")
    run(mirrored, (enter, A, ledger))
    A.write_text("one")
    assert run(mirrored, (enter, A, ledger)) == [(None, True)]
    assert (ledger.read_text(), A.exists()) == ("twoone", True)
    assert "'data/a.txt' are back" in capsys.readouterr().err


@pytest.mark.long
def test_an_equal_new_file_stays_if_its_line_is_not_applied_again(mirrored):
    options = "--native --local --mirror --output-dir out --files data --writes data"
    for _ in range(2):
        A.write_text("one")
        ended = noria("job", "run", *options.split(), "--", "sh", "-c", f"cat {A} >> 'data/b é.txt'; rm {A}")
    assert (Path("data/b é.txt").read_text(), A.exists()) == ("twoone", True)
    assert "'data/a.txt' is back" in ended.stderr


KILLED = """
import os, signal, sys
from pathlib import Path
from noria import Pool

def book(*orders):
    total = sum(int(order.read_text()) for order in orders)
    for order in orders:
        order.rename(Path("booked", order.name))
    return total

def kill(event, arguments):
    if event == "os.remove" and arguments[0] == sys.argv[1] and arguments[1] >= 0:
        signal.raise_signal(signal.SIGKILL)

sys.addaudithook(kill)
with Pool(1, local=True, native=True, mirror=True, writes=["inbox", "booked/"], resume="run") as pool:
    print(pool.apply(book, [Path("inbox/3"), Path("inbox/4").absolute()]))
"""


@pytest.mark.long
def test_a_run_that_was_killed_between_two_removals_resumes(mirrored):
    Path("inbox").mkdir()
    for name in "34":
        Path("inbox", name).write_text(name)
    Path("book.py").write_text(KILLED)
    start = partial(subprocess.run, capture_output=True, text=True, timeout=200)
    assert start([sys.executable, "book.py", "3"]).returncode == -signal.SIGKILL
    assert [path.name for path in Path("inbox").glob("[!.]*")] == ["3"]
    resumed = start([sys.executable, "book.py", "never"])
    assert (resumed.stdout, contents("inbox"), contents("booked")) == ("7\n", set(), {b"3", b"4"}), resumed
    assert not named()
