"""What the miner checks before it charges for an agent's call."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.cluster.messages import BadReport
from noria.cluster.native.messages import INLINE_BYTES_MAX
from noria.cluster.native.outcomes import pack, unpack
from noria.jail.machine import Ended
from noria.jail.protocol.outputs import pack_output, with_checkpoint
from noria.work.files.manifest import EMPTY_FOLDER, Entry, Folder
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Status
from tests.cluster.native.world import a_call

CALL = a_call(checkpoint="a")
FILES = Folder([Entry(name, 1, (blob_id(name.encode()),)) for name in "ab"])


@pytest.mark.parametrize("size", [1, INLINE_BYTES_MAX])
def test_the_chunks_must_be_complete_and_in_order(tmp_path, size):
    spool = tmp_path / "spool"
    ended = Ended(Status.OK, pack_output(bytes(size), FILES), b"log", 5)

    def send(chunks):
        spool.write_bytes(chunks)
        return unpack(CALL, pack(ended, spool)[0], spool, 1)

    assert (send(b"ab"), spool.read_bytes()) == (ended, b"ab")
    for chunks in (b"", b"a", b"ba", b"ax", b"xab", b"abx"):
        with pytest.raises(BadReport):
            send(chunks)
    with pytest.raises(BadReport):
        unpack(CALL, pack(ended, spool)[0], None, 1)


@pytest.mark.parametrize(
    ("files", "chunks", "words"),
    [(FILES, b"ab", "other files"), (Folder(FILES.entries[:1]), b"x", "damaged")],
)
def test_a_failed_call_returns_only_its_whole_checkpoint(tmp_path, files, chunks, words):
    (spool := tmp_path / "spool").write_bytes(chunks)
    ended = Ended(Status.FAILED, with_checkpoint(Status.FAILED, b"exit code 1", files), b"", 5)
    with pytest.raises(BadReport, match=words):
        unpack(CALL, pack(ended, spool)[0], spool, 1)


@pytest.mark.parametrize(
    ("status", "milliseconds", "observed"),
    [
        (Status.FAILED, 2000, 1),
        (Status.FAILED, -1, 1),
        (Status.FAILED, 120_001, 500),
        (Status.OUT_OF_FUEL, 1, 100),
    ],
)
def test_only_time_that_has_passed_is_charged(status, milliseconds, observed):
    with pytest.raises(BadReport):
        unpack(CALL, pack(Ended(status, b"reason", b"", milliseconds), None)[0], None, observed)


@given(st.integers(0, 130), st.binary(max_size=4), st.integers(0, 4))
def test_a_damaged_report_is_refused_or_keeps_its_output(at, inserted, removed):
    output = pack_output(b"out", EMPTY_FOLDER)
    report = pack(Ended(Status.OK, output, b"log", 5), None)[0]
    with suppress(BadReport):
        ended = unpack(CALL, report[:at] + inserted + report[at + removed :], None, 1)
        assert ended.output == output
        assert 0 <= ended.milliseconds <= 1011
