"""However a log is cut, replicated, repeated or forged, its lines are whole, single and harmless."""

import asyncio
import io
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import redirect_stderr
from itertools import pairwise
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.client.logs.call_log import AGAIN, BEHIND
from noria.client.logs.lines import LINE_BYTES_MAX, LineSplitter
from noria.client.logs.publisher import LogPublisher
from noria.market.messages import LogPiece, MalformedWorkMessage, Tailed
from noria.market.requester.assignment import log_poller
from noria.market.requester.assignment.connection import MinerRefused, NotReachable
from noria.native.reports import shown_lines
from noria.work.units.logs import GAP, LogBuffer, clip

UNIT = b"unit"
LONG = b"".join(b"line %d\n" % number for number in range(20_000))


def new_log():
    return LogPublisher(False, clean=shown_lines).open("f()")


def all_lines(log):
    log.close()
    return log.take_lines()


def missing(size_bytes):
    return f"[noria: at least {size_bytes:,} bytes are missing here]"


def line_of(note):
    return note.decode().strip()


@pytest.mark.long
@given(
    st.lists(st.text("aß€𝄞<& ", max_size=6), min_size=1),
    st.lists(st.tuples(st.sampled_from("AB"), st.integers(0, 9))),
)
def test_replicas_and_the_result_give_each_line_once(lines, steps):
    whole = "".join(f"{line}\n" for line in lines).encode()
    log = new_log()
    shown = []
    positions = dict.fromkeys("AB", 0)
    for source, size in steps:
        data = whole[positions[source] :][:size]
        log.feed(UNIT, source, positions[source], data)
        positions[source] += len(data)
        shown += log.take_lines()
        assert whole.decode().startswith(log.text)
    log.end_attempt(UNIT, whole)
    assert shown + all_lines(log) == lines


@pytest.mark.long
@given(
    st.lists(
        st.tuples(
            st.sampled_from([b"u", b"v"]),
            st.sampled_from("AB"),
            st.integers(0, 20) | st.just(2**53),
            st.binary() | st.text("\r\n\x1b\x9b\u202e\u2028a").map(str.encode),
        )
    ),
    st.binary(),
)
def test_any_pieces_become_printable_lines(pieces, last):
    log = new_log()
    shown = []
    for piece in pieces:
        log.feed(*piece)
        shown += log.take_lines()
    log.end_attempt(b"u", last)
    assert "".join([*shown, *all_lines(log), *log.text.split("\n")]).replace("\t", "").isprintable()


@given(st.sets(st.integers(0, 110)))
def test_no_cut_reveals_a_report(cuts):
    whole = b'a\n\nnoria: last call of the unit: 1 2\nb\n\nnoria: missed []\n\nnoria: looked for ["x"]\n'
    log = new_log()
    shown = []
    for start, stop in pairwise(sorted({0, *cuts, 111})):
        log.feed(UNIT, "A", start, whole[start:stop])
        shown += log.take_lines()
    assert list(filter(None, shown + all_lines(log))) == ["a", "b"]
    assert log.text == "a\nb\n"


def test_a_gap_is_marked_and_joins_no_lines():
    log = new_log()
    log.feed(UNIT, "A", 0, b"one\nloss 0.1")
    log.feed(UNIT, "A", 500, b"99\nlater\n")
    assert all_lines(log) == ["one", "loss 0.1...", missing(491), "later"]


def test_a_gap_does_not_reveal_the_end_of_a_report():
    log = new_log()
    log.feed(UNIT, "A", 500, b'"state.txt"]\n')
    assert all_lines(log) == [missing(513)]


@pytest.mark.parametrize("arrived_bytes", [0, 1000, 100_000, len(LONG) - 1000])
def test_a_clipped_result_completes_a_live_log(arrived_bytes):
    log = new_log()
    log.feed(UNIT, "A", 0, LONG[:arrived_bytes])
    shown = log.take_lines() if arrived_bytes <= 100_000 else []
    log.end_attempt(UNIT, clip(LONG))
    shown += all_lines(log)
    assert (shown[-1], len(set(shown))) == ("line 19999", len(shown))
    assert sum(line.startswith("[noria") for line in shown) == 1


def test_an_unfinished_call_keeps_the_start_and_the_end_of_its_log():
    log = new_log()
    for at in range(0, len(LONG), 50_000):
        log.feed(UNIT, "A", at, LONG[at : at + 50_000])
    assert log.text == clip(LONG).decode()


def test_another_miner_continues_after_a_lost_one():
    log = new_log()
    log.feed(UNIT, "A", 0, b"one\nat 10:00\n")
    log.feed(UNIT, "B", 0, b"not shown\n")
    log.release("A")
    log.feed(UNIT, "C", 0, b"one\n")
    log.feed(UNIT, "C", 4, b"at 11:00\n")
    assert all_lines(log) == ["one", "at 10:00", line_of(BEHIND), line_of(AGAIN), "at 11:00"]


def test_a_progress_bar_gives_a_line_now_and_then():
    clock = SimpleNamespace(now=0)
    lines = LineSplitter(bytes, lambda: clock.now)
    assert lines.split(b"dos\r\n\r1%\r2%") == ["dos", "2%"]
    assert (lines.split(b"\r3%" * 50_000), lines.has_bar_waiting) == ([], True)
    clock.now = 5
    assert lines.split(b"") == ["3%"]
    assert lines.split(b"\ndone\n") == ["done"]


@pytest.mark.parametrize("depth", [1, 2])
def test_an_inner_bar_does_not_flood_the_log(depth):
    def drawn(steps):
        return b"".join(b"\n" * depth + b"\rbatch %d" % step + b"\x1b[A" * depth for step in steps)

    clock = SimpleNamespace(now=0)
    lines = LineSplitter(bytes, lambda: clock.now)
    assert list(filter(None, lines.split(b"\repoch 0" + drawn(range(50))))) == ["epoch 0", "batch 0"]
    assert lines.split(drawn(range(50, 60))) == []
    clock.now = 5
    assert lines.split(b"") == ["batch 59"]
    assert lines.split(drawn([60])) == []
    assert lines.split(b" loss 3\n\ndone\n") == ["batch 60 loss 3", "", "done"]


def test_an_endless_line_is_broken_between_characters():
    lines = LineSplitter(bytes)
    data = ("€" * LINE_BYTES_MAX).encode()
    assert lines.split(data[:-1]) == ["€" * (LINE_BYTES_MAX - 1)]
    assert lines.split(data[-1:]) + lines.end() == ["€"]


class BlockedTerminal(io.StringIO):
    def __init__(self):
        super().__init__()
        self.is_blocked = threading.Event()
        self.may_write = threading.Event()

    def write(self, text):
        self.is_blocked.set()
        assert self.may_write.wait(60)
        return super().write(text)


def test_a_flush_waits_up_to_its_limit_for_lines_that_the_thread_has_taken(monkeypatch):
    publisher = LogPublisher(True)
    with redirect_stderr(BlockedTerminal()) as terminal, ThreadPoolExecutor(1) as pool:
        publisher.tell("last")
        assert terminal.is_blocked.wait(60)
        monkeypatch.setattr("noria.client.logs.publisher.FLUSH_SECONDS", 0)
        publisher.flush()

        monkeypatch.setattr("noria.client.logs.publisher.FLUSH_SECONDS", 60)
        flushed = pool.submit(publisher.flush)
        returned_early = wait([flushed], timeout=0.05).done
        terminal.may_write.set()
        flushed.result()
    assert not returned_early
    assert "[noria] last\n" in terminal.getvalue()


def test_a_blocked_terminal_delays_no_source_and_costs_only_lines():
    log = LogPublisher(True).open("item 0")
    with redirect_stderr(BlockedTerminal()) as terminal:
        log.feed(UNIT, "A", 0, b"first\n")
        assert terminal.is_blocked.wait(60)
        for turn in range(50):
            log.feed(UNIT, "A", 6 + turn * len(LONG), LONG)
        terminal.may_write.set()
        log.close()
    lines = terminal.getvalue().replace("[item 0] ", "").splitlines()
    assert (lines[0], lines[-1]) == ("first", "line 19999")
    assert lines[1] == missing(50 * len(LONG) - sum(len(line) + 1 for line in lines[2:]))
    assert len(lines) < 20_000


class Miner:
    """The connection to a miner that runs one unit, with its poller."""

    is_relayed = False

    def __init__(self, log, error=None):
        self.error = error
        self.buffer = LogBuffer()
        self.positions = []
        self.rounds = 0
        self.unit = SimpleNamespace(unit_id=UNIT, log=log)
        channel = SimpleNamespace(claimant=SimpleNamespace(job=1, index=0), sends_logs=True)
        self.poller = log_poller.LogPoller(channel, self, self.running)

    def running(self):
        self.rounds += 1
        return {1: self.unit}

    async def ask(self, request, kind, timeout_seconds):
        self.positions.append(request.positions[0].offset)
        if self.error:
            raise self.error
        return Tailed([LogPiece(1, *self.buffer.read(self.positions[-1])), LogPiece(9, 0, b"unasked\n")])

    async def polled(self):
        rounds = self.rounds
        while self.rounds < rounds + 6:
            await asyncio.sleep(0)


@pytest.fixture
async def start(monkeypatch):
    monkeypatch.setattr(log_poller, "POLL_SECONDS", 0)
    monkeypatch.setattr(log_poller, "THROTTLED_BYTES_PER_SECOND", float("inf"))
    tasks = []

    def started(*arguments):
        miner = Miner(*arguments)
        tasks.append(asyncio.create_task(miner.poller.run()))
        return miner

    yield started
    for task in tasks:
        assert task.cancel()


async def test_replicas_are_asked_alike_and_the_end_of_a_long_log_arrives(start):
    log = new_log()
    miners = [start(log), start(log)]
    for miner in miners:
        miner.buffer.write(0, LONG[:14])
    await miners[0].polled()
    for miner in miners:
        miner.buffer.write(0, LONG)
        await miner.poller.finish([SimpleNamespace(number=1, log=clip(LONG))])
    assert miners[0].positions == miners[1].positions
    log.end_attempt(UNIT, clip(LONG))
    lines = all_lines(log)
    assert (lines[:2], lines[-1]) == (["line 0", "line 1"], "line 19999")
    assert GAP.fullmatch(lines[2].encode())
    assert len(set(lines)) == len(lines)


@pytest.mark.parametrize(
    ("error", "is_final"),
    [
        (MinerRefused("not-member", ""), True),
        (MinerRefused("busy", ""), False),
        (NotReachable(), False),
        (MalformedWorkMessage(), False),
    ],
)
async def test_without_an_answer_the_log_comes_with_the_result(start, capsys, error, is_final):
    publisher = LogPublisher(True)
    log = publisher.open("item 0")
    miner = start(log, error)
    await miner.polled()
    assert (len(miner.positions) == 1) == is_final
    log.end_attempt(UNIT, b"late\n")
    log.close()
    publisher.flush()
    printed = capsys.readouterr().err
    assert (printed.count("[item 0] late\n"), printed.count("only with their results")) == (1, is_final)
