"""A resume folder is locked, private, versioned and checksummed."""

import random
import shutil
import threading
from contextlib import closing
from pathlib import Path

import pytest

from noria.client.resume.errors import ResumeError
from noria.client.resume.folder import NAME, open_folder
from noria.client.resume.stored import CHECKSUM_BYTES, StoredResult, pack, unpack
from noria.market.requester.verification.verified_result import SignedReceipt, VerifiedResult
from noria.primitives.disk.file_lock import lock_as_owner, try_lock
from noria.primitives.hashes import blake3
from noria.work.units.receipts import Receipt, Status

ID = bytes(range(32))
RECEIPT = Receipt(ID, 1 << 200, 0, ID[:20], 3, ID, ID, Status.OK, 5, 0)
SIGNED = SignedReceipt(RECEIPT, bytes(65), ID, None, 7, 10**25)
RESULT = VerifiedResult(ID, ID, ID, 9, Status.OK, b"out", 5, b"log", (SIGNED,), False, 10**25, 0.5)


def test_a_process_shares_a_private_folder_until_its_last_user_closes_it(tmp_path: Path) -> None:
    first = open_folder(tmp_path)
    assert open_folder(tmp_path) is first
    assert first.private.stat().st_mode & 0o777 == 0o700
    with (first.private / "lock").open() as lock:
        first.close()
        assert not try_lock(lock)
        first.close()
        assert try_lock(lock)
    with closing(open_folder(tmp_path, create=False)) as again:
        assert again.id == first.id


def test_a_folder_that_was_deleted_while_open_begins_anew(tmp_path: Path) -> None:
    old = open_folder(tmp_path / "run")
    shutil.rmtree(old.path)
    with closing(open_folder(old.path)) as new:
        old.close()
        new.fact("mark", b"kept")
        assert new.id != old.id
        assert (new.private / "results-wal").exists()


def test_a_missing_busy_newer_or_damaged_folder_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ResumeError, match="is no resume folder"):
        open_folder(tmp_path, create=False)
    with closing(open_folder(tmp_path)) as folder:
        folder.database.query("pragma user_version = 99")
    with (tmp_path / NAME / "lock").open("a+") as lock:
        assert lock_as_owner(lock) is None
        with pytest.raises(ResumeError, match=r"process \d+ uses"):
            open_folder(tmp_path)
    with pytest.raises(ResumeError, match="newer release"):
        open_folder(tmp_path)
    (tmp_path / NAME / "results").write_bytes(b"no database" * 100)
    with pytest.raises(ResumeError, match="pay again"):
        open_folder(tmp_path)
    with pytest.raises(ResumeError, match="Not a directory"):
        open_folder(tmp_path / NAME / "results")


def test_a_callback_runs_once_its_commit_is_in_the_database_file(tmp_path: Path) -> None:
    flushed = threading.Event()
    with closing(open_folder(tmp_path)) as folder:
        folder.fact("mark", b"a rare text")
        folder.after_flush(flushed.set)
        assert flushed.wait(30)
        assert b"a rare text" in (folder.private / "results").read_bytes()


def test_a_result_keeps_its_receipts_and_any_damage_is_noticed() -> None:
    packed = pack(StoredResult.of(RESULT))
    assert unpack(packed, StoredResult).result(VerifiedResult) == RESULT
    rng = random.Random(1)
    for position in range(len(packed)):
        damaged = bytearray(packed)
        damaged[position] ^= rng.randrange(1, 256)
        assert unpack(bytes(damaged), StoredResult) is None
        body = bytes(damaged[CHECKSUM_BYTES:])
        forged = unpack(blake3(body)[:CHECKSUM_BYTES] + body, StoredResult)
        assert forged is None or isinstance(forged.result(VerifiedResult), VerifiedResult)
