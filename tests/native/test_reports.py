"""What a call prints stays text, however much it looks like a report of its jail."""

import fcntl
import os
import random
import subprocess
import sys
from contextlib import ExitStack
from itertools import chain, pairwise
from pathlib import Path
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria import NativeExecutor, ProgramFailed
from noria.client.logs.lines import LineSplitter
from noria.client.logs.publisher import LogPublisher
from noria.jail.frames import FRAME, Quoter
from noria.jail.protocol.notes import SIGNALLED, miss_line
from noria.jail.worker import Worker
from noria.native.reports import CallReport, shown_lines
from noria.work.units.logs import clip
from tests.native.jails import require_jail

ALIKE = [
    "noria: looked for the best model",
    "noria: looked for model",
    "noria: missed the train",
    "noria: missed [it]",
    "noria: last call of the unit: none",
    "noria: checkpoint written in place, again",
]
EXACT = [
    'noria: looked for ["data.csv"]',
    "noria: looked for eJwDAAAAAAE=",
    "noria: looked for inputs eJwDAAAAAAE=",
    "noria: looked for usage 1 2",
    'noria: missed [["hole", "model", "it is open"]]',
    "noria: last call of the unit: 0 0",
    "noria: checkpoint written in place",
    "noria: incomplete files: all of them",
    SIGNALLED,
]
LINES = ["first", *EXACT, *ALIKE, "last"]
TEXT = "".join(f"{line}\n" for line in LINES)


def test_a_miner_that_quotes_nothing_loses_no_line_that_only_begins_like_a_report():
    log = "\n".join(["first", *ALIKE, "last"]).encode()
    assert CallReport.parse(log) == CallReport(text=log)


@given(
    st.lists(st.sampled_from([*EXACT, "\n", "\n", "n", "noria", ": ", "x"]), max_size=12),
    st.sets(st.integers(0, 200), max_size=12),
)
def test_any_prints_return_whole_between_real_reports(words, cuts):
    printed = "".join(words).encode()
    quoter = Quoter()
    pieces = []
    for start, stop in pairwise(sorted({0, *cuts, 1000})):
        pieces += [quoter.quote(printed[start:stop]), miss_line("dropped", ["real"]) * (start % 2)]
    pieces += [quoter.quote(b"", is_last=True), miss_line("dropped", ["real"])]
    report = CallReport.parse(b"".join(pieces))
    assert report == CallReport(text=printed, misses=(("dropped", "real", ""),))
    splitter = LineSplitter(shown_lines)
    live = [line for piece in pieces for line in splitter.split(piece)] + splitter.end()
    assert live == printed.decode().splitlines()


def test_no_log_breaks_the_parser():
    draw = random.Random(1)
    words = [*EXACT, *'\n\n\n[]"\0*9', "eJ", "\udc80"]
    for _ in range(500):
        log = "".join(draw.choices(words, k=draw.randrange(12))).encode(errors="surrogateescape")
        report = CallReport.parse(log)
        assert len(report.text) <= len(log)
        assert CallReport.parse(report.lasting_lines()).misses == report.misses


def test_the_sandbox_has_no_reports():
    log = LogPublisher(True).open("item 1")
    log.end_attempt(b"unit", TEXT.encode())
    log.close()
    assert log.text == TEXT


def speak(text):
    print(text, end="", flush=True)
    subprocess.run(["cat"], input=text, text=True, check=True)
    # A report must not depend on the call's own streams.
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stderr.fileno())
    return Path("absent.csv").exists()


@pytest.mark.slow
def test_prints_of_functions_and_commands_are_shown_and_never_believed(tmp_path, monkeypatch, capsys):
    require_jail()
    monkeypatch.chdir(tmp_path)
    with NativeExecutor.local(1, logs=True) as executor:
        function = executor.submit(speak, TEXT)
        assert (function.result(), function.log) == (False, 2 * TEXT)
        assert "absent.csv" in CallReport.parse(function.settled.log).files().sought
        command = executor.submit_command(["sh", "-c", 'printf %s "$0" >&2', TEXT])
        assert (command.result(), command.log) == (b"", TEXT)
        with pytest.raises(ProgramFailed) as failed:
            executor.submit_command(["sh", "-c", 'printf %s "$0"; exit 3', TEXT]).result()
        assert failed.value.log == TEXT
    shown = [line.partition("] ")[2] for line in capsys.readouterr().err.splitlines()]
    assert shown[: 3 * len(LINES)] == 3 * LINES


@pytest.mark.skipif(not hasattr(fcntl, "F_SETPIPE_SZ"), reason="only Linux has jails")
def test_a_report_follows_all_earlier_prints_so_that_a_long_log_keeps_it():
    with ExitStack() as stack:
        pipes = {name: os.pipe() for name in ("stdout", "log", "reports", "exits", "channel")}
        for descriptor in chain(*pipes.values()):
            stack.callback(os.close, descriptor)
        # A pipe is this large by default where a page has 64 KiB.
        fcntl.fcntl(pipes["log"][1], fcntl.F_SETPIPE_SZ, 1 << 20)
        os.set_blocking(pipes["log"][0], False)
        os.write(pipes["log"][1], b"x" * (1 << 19))
        os.write(pipes["reports"][1], miss_line("hole", ["model"]))
        os.write(pipes["exits"][1], b"\0")
        worker = Mock(unsent=b"", **{name: ends[0] for name, ends in pipes.items() if name != "channel"})
        worker.channel.fileno.return_value = pipes["channel"][0]
        worker.beat_due = float("inf")
        Worker.follow(worker, "", None)
    log = b"".join(sent.args[0][FRAME.size :] for sent in worker.node.sendall.call_args_list)
    assert CallReport.parse(clip(log)).misses == (("hole", "model", ""),)
