"""What a call's failed attempts leave to a later process."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from noria.jail.protocol.outputs import spooled
from noria.native.reports import CallReport
from noria.native.retries import record as records
from noria.native.retries.record import STATE, AttemptRecord
from noria.native.retries.series import AttemptSeries
from noria.primitives.errors import OperationError
from noria.work.files.manifest import CHUNK_BYTES, Entry, Folder
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Status
from tests.cli.command import assert_one_line_error, noria
from tests.native.jails import require_jail

PLACE = Path("calls/one")


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def returned(*chunks):
    Path("spool").write_bytes(b"".join(dict.fromkeys(chunks)))
    entry = Entry("state", sum(map(len, chunks)), tuple(map(blob_id, chunks)))
    return spooled(Folder([entry]), Path("spool"))


def test_a_later_process_continues_only_with_the_same_seed():
    chunks = bytes(CHUNK_BYTES), bytes(CHUNK_BYTES), b"end"
    first = AttemptRecord(PLACE, b"seed")
    for checkpoint in b"old", None:
        first.note_failure(checkpoint and returned(checkpoint), is_final=False)
    assert first.path.read_bytes() == b"old"
    first.note_failure(returned(*chunks), is_final=False)
    later = AttemptRecord(PLACE, b"seed")
    assert (later.nonce, later.retried, later.path.read_bytes()) == (first.nonce, 3, b"".join(chunks))
    assert later.checkpoint.read(blob_id(b"end")) == b"end"
    assert AttemptRecord(PLACE, b"other").checkpoint is None
    later.note_success()
    assert list(PLACE.iterdir()) == [PLACE / STATE]


def test_a_failed_write_keeps_the_nonce_together_with_its_checkpoint(monkeypatch):
    def fail(*_, **__):
        raise OSError("full")

    record = AttemptRecord(PLACE, b"seed")
    record.note_failure(returned(b"old"), is_final=False)
    nonce = record.nonce
    monkeypatch.setattr(records, "write_atomically", fail)
    with pytest.raises(OSError, match="full"):
        record.note_failure(returned(b"new"), is_final=False)
    later = AttemptRecord(PLACE, b"seed")
    assert (later.nonce, later.path.read_bytes()) == (nonce, b"old")


def test_attempts_without_progress_count_across_processes():
    call = SimpleNamespace(checkpoint="state")
    stalled = SimpleNamespace(status=Status.OUT_OF_FUEL, files=None, log=b"", replicas=())

    def is_retried():
        series = AttemptSeries(None, AttemptRecord(PLACE, b"seed"), 20, call, (), None, None, "")
        return series.note_failure(stalled, CallReport())

    assert [is_retried() for _ in range(4)] == [True, False, True, False]


def test_a_truncated_record_is_named():
    AttemptRecord(PLACE, b"seed").note_failure(returned(b"x"), is_final=True)
    whole = (PLACE / STATE).read_bytes()
    for length in range(len(whole)):
        (PLACE / STATE).write_bytes(whole[:length])
        with pytest.raises(OperationError, match="is damaged"):
            AttemptRecord(PLACE, b"seed")


@pytest.mark.long
def test_a_repeated_command_continues_from_its_checkpoint_with_new_retries():
    require_jail()
    options = ("job", "run", "--native", "--local", "--checkpoint", "state")
    command = ("--", "sh", "-c", "(cat state; printf x) > new; mv new state; grep xxxx state")
    assert_one_line_error(noria(*options, *command), 2, "add --retries")
    runs = [noria(*options, "--retries", "1", "--output-dir", "out", *command) for _ in range(2)]
    assert [(run.returncode, run.stdout) for run in runs] == [(11, ""), (0, "xxxx\n")]
    assert not list(Path("out").rglob("checkpoint-*"))
