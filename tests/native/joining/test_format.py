"""The form of joined calls, which neither side trusts."""

import base64
from types import SimpleNamespace

import msgspec
import pytest

from noria.jail.protocol import joined
from noria.jail.protocol.calls import Call
from noria.jail.protocol.joined import EarlierOutcome, FurtherCall, JoinedRun, pack_earlier, pack_further
from noria.jail.protocol.outputs import pack_output
from noria.jail.run import Ended
from noria.market.call_usage import CallUsage, usage_in, without_last_usage
from noria.native.bootstrap.references import SECTION
from noria.native.reports import without_reports
from noria.work.errors import MalformedResult
from noria.work.files.manifest import EMPTY_FOLDER, Entry, Folder, InvalidFolder
from noria.work.units.ids import blob_id
from noria.work.units.logs import LOG_BYTES_MAX, LogBuffer
from noria.work.units.receipts import Status

FURTHER = FurtherCall(2, b"own", frozenset(), {})
OUTPUT = pack_output(b"value", EMPTY_FOLDER)
WRITTEN = pack_output(b"", Folder([Entry("made", 1, (blob_id(b"x"),))]))
CALL = Call(cores=1, memory_bytes=1 << 28, seconds=1, nonce=b"")


def run_of(section, on_log=None):
    return JoinedRun.of(memoryview(section + b"first"), None, on_log, is_local=False)


@pytest.mark.parametrize(
    "section",
    [
        b"",
        SECTION.pack(joined.JOINED, 3) + b"\xc1\xc1\xc1",
        pack_further([FURTHER] * joined.CALLS_MAX),
        pack_further([FurtherCall(-1, b"", frozenset(), {})]),
        pack_further([FurtherCall(0, bytes(joined.SECTION_BYTES_MAX), frozenset(), {})]),
        pack_further([FurtherCall(0, b"", frozenset(), {}, ("a\0b",))]),
        pack_further([FurtherCall(0, b"", frozenset(), {}, (), ("../key",))]),
    ],
    ids=["none", "garbage", "many", "negative", "large", "argument", "output"],
)
def test_an_invalid_section_counts_as_none(section):
    assert run_of(section) is None


@pytest.mark.parametrize("path", ["../key", "/etc/key", "a//b"])
def test_a_further_call_gets_no_file_outside_its_folder(path):
    with pytest.raises(InvalidFolder):
        FurtherCall(0, b"", frozenset(), {path: b"x"}).folder_beside(None)


@pytest.mark.parametrize(
    "rows",
    [
        [[-1, OUTPUT, b""]],
        [[1, OUTPUT, b""]] * 2,
        [[1, b"", b""]],
        {"a": 1},
        [[1, b""]],
        [[1, WRITTEN, b"", b"y"]],
    ],
)
def test_invalid_outcomes_are_refused(rows):
    line = joined.LINE_START + base64.b64encode(msgspec.msgpack.encode(rows)) + b"\n"
    with pytest.raises(MalformedResult):
        joined.split_earlier(line, 2)


def test_the_earlier_outcomes_survive_a_long_log_and_each_call_keeps_its_usage(monkeypatch, tmp_path):
    monkeypatch.setattr(joined, "START_SECONDS", 3600)
    run = run_of(pack_further([FURTHER] * 63))
    ended = Ended(Status.OK, OUTPUT, b"x" * 1000 + CallUsage(7, 1.0).line(), 1)
    while (following := run.next_after(ended)) is not None:
        run.advance(ended, following, None, tmp_path / "spool")
    assert bytes(run.payload) == b"fiown"
    whole = run.finish(Ended(Status.FAILED, b"", b"y" * 60_000 + CallUsage(5, 2.0).line(), 1), CALL)
    earlier, log = joined.split_earlier(whole.log, 64)
    assert 10 < len(earlier) < 63
    assert set(earlier) == {EarlierOutcome(1, OUTPUT, ended.log)}
    assert usage_in(whole.log) == CallUsage(7, len(earlier) + 2.0)
    assert usage_in(without_last_usage(log)) == CallUsage(5, 2.0)
    assert without_reports(whole.log).startswith(b"yyy")


def test_a_long_call_pays_only_for_its_own_time(monkeypatch, tmp_path):
    clock = SimpleNamespace(monotonic=lambda: 0.0)
    monkeypatch.setattr(joined, "time", clock)
    run = run_of(pack_further([FURTHER]))
    run.advance(Ended(Status.OK, OUTPUT, b"", 100), FURTHER, None, tmp_path / "spool")
    clock.monotonic = lambda: 0.5
    assert run.finish(Ended(Status.OK, OUTPUT, b"", 400), CALL).milliseconds == 500
    clock.monotonic = lambda: 0.9
    whole = run.finish(Ended(Status.OK, OUTPUT, b"", 800), CALL)
    assert whole.milliseconds == 800
    assert joined.split_earlier(whole.log, 2)[0] == [EarlierOutcome(0, OUTPUT, b"")]


def test_a_failure_of_the_machine_leaves_the_previous_call_its_files(monkeypatch, tmp_path):
    monkeypatch.setattr(joined, "START_SECONDS", 3600)
    spool = tmp_path / "spool"
    spool.write_bytes(b"x")
    run = run_of(pack_further([FURTHER]))
    run.advance(Ended(Status.OK, WRITTEN, b"", 1), FURTHER, None, spool)
    assert not spool.exists()
    assert run.finish_before(OSError(), CALL, spool).output == WRITTEN
    assert spool.read_bytes() == b"x"


def test_a_flood_of_prints_waits_until_the_client_can_have_fetched_the_first_line(monkeypatch):
    monkeypatch.setattr(joined, "FETCH_SECONDS", 3600)
    live = LogBuffer()
    run = run_of(pack_further([FURTHER]), live.write)
    run.log(0, b"x" * LOG_BYTES_MAX)
    assert live.read(0) == (0, pack_earlier([]))
    assert run.next_after(Ended(Status.OK, OUTPUT, b"", 1)) is None
    run.finish(Ended(Status.OK, OUTPUT, b"", 1), CALL)
    assert live.read(0) == (len(pack_earlier([])), b"x" * LOG_BYTES_MAX)
