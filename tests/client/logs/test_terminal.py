"""What reaches standard error by default: each print, each warning once, and nothing for a quiet call."""

import os
import time
from contextlib import redirect_stderr, redirect_stdout
from types import SimpleNamespace

import pytest

from noria.client.logs.publisher import REDIRECTED, LogPublisher
from noria.client.logs.repeats import NATIVE_WARNING, SANDBOX_WARNING, WARNINGS_MAX, ShownWarnings
from noria.client.remote import print_as_own
from noria.native.bootstrap.lookups import SOUGHT
from noria.native.logs import native_publisher
from noria.work.units.logs import clip

WARNED = "fit.py:3: RuntimeWarning: overflow\n"
ROWS = b"".join(b"row %d\n" % number for number in range(20_000))


def run(publisher, *attempts):
    log = publisher.open("item 0", SimpleNamespace(code=[lambda: print("row")]))
    for number, printed in enumerate(attempts):
        log.end_attempt(bytes([number]), printed)
    log.close()


@pytest.mark.parametrize(
    ("form", "warning"),
    [
        (NATIVE_WARNING, WARNED + "  return a * b\n"),
        (NATIVE_WARNING, "<string>:1: UserWarning: no source\n"),
        (NATIVE_WARNING, "/a b/fit.py:9: ChainedAssignmentError: a copy\nUse loc.\n\nSee\n  t[0][1] = 2\n"),
        (SANDBOX_WARNING, WARNED),
        (SANDBOX_WARNING, WARNED + "\nSee:\n    https://a.example/a.html\nOr https://a.example/b.html#c\n"),
    ],
)
def test_a_repeated_warning_goes_whole_and_the_prints_around_it_stay(form, warning):
    shown = ShownWarnings(form)
    row = "table.csv:7: Error: damaged\n"
    text = row + warning + row
    assert [shown.without_repeats(text) for _ in range(2)] == [text, row + row]
    different = warning[:-1] + "!\n"
    assert shown.without_repeats(different) == different


@pytest.mark.parametrize("form", [NATIVE_WARNING, SANDBOX_WARNING])
def test_forged_warnings_take_bounded_memory_and_time(form):
    shown = ShownWarnings(form)
    forged = [f"a.py:{line}: W: x:\n" for line in range(WARNINGS_MAX + 1)]
    begin = time.thread_time()
    shown.without_repeats("".join(forged) + "https://" * 30_000 + (".py" * 99 + ":\n") * 1000)
    assert time.thread_time() - begin < 2
    assert shown.without_repeats(forged[0] + forged[-1]) == forged[-1]


def test_a_quiet_call_shows_neither_reports_nor_notes(capsys):
    publisher = native_publisher(None)
    publisher.open("item 1").explain_delay("the miner is a stranger")
    run(publisher, *(f'\n{SOUGHT}["{name}"]\n'.encode() for name in "ab"))
    publisher.flush()
    assert capsys.readouterr() == ("", "")


def test_a_clipped_log_is_shown_as_it_is(capsys):
    run(LogPublisher(True), clip(ROWS))
    shown = [line.partition("] ")[2] for line in capsys.readouterr().err.splitlines()]
    assert shown == clip(ROWS).decode().splitlines()


@pytest.mark.parametrize(
    ("target", "logs", "printed", "notes"),
    [
        ("rows", None, "row\n", 1),
        ("errors", None, "row\n", 0),
        ("terminal", None, "row\n", 0),
        ("rows", None, WARNED, 0),
        ("rows", True, "row\n", 0),
        ("rows", "stdout", "row\n", 0),
        ("rows", False, "row\n", 0),
    ],
)
def test_a_redirected_output_is_explained_once_for_all_executors(tmp_path, target, logs, printed, notes):
    screen, terminal = os.openpty()
    (tmp_path / "terminal").symlink_to(os.ttyname(terminal))
    with (
        os.fdopen(screen),
        os.fdopen(terminal),
        (tmp_path / target).open("w") as output,
        (tmp_path / "errors").open("w") as errors,
        redirect_stdout(output),
        redirect_stderr(errors),
    ):
        for _ in range(2):
            run(LogPublisher(logs), printed.encode())
    assert (tmp_path / "errors").read_text().count(REDIRECTED) == notes


def test_the_warning_of_a_returned_object_stays_out_of_standard_output(capsys):
    print_as_own(f"one\n{WARNED}two", SANDBOX_WARNING)
    assert capsys.readouterr() == ("one\ntwo", WARNED)


def test_a_new_jail_does_not_announce_its_font_cache(capsys):
    building = b"Matplotlib is building the font cache; this may take a moment.\n"
    built = b"INFO:matplotlib.font_manager:generated new fontManager\n"
    run(native_publisher(True), building + built + b"no such font\n")
    assert capsys.readouterr().err == "[item 0] no such font\n"
