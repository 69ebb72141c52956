"""Valid receipt files, and each way in which verification fails."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.client.job.receipt_updates import finish_updates
from noria.client.receipt_files import InvalidReceiptFile, JobReceipt, verify_receipt, verify_receipt_file
from noria.client.receipts import payments as receipt_payments
from noria.client.receipts.format import FILE_BYTES_MAX
from noria.market.messages import BatchOffer
from noria.market.requester.assignment.receipt_ledger import ProofFinder, ReceiptLedger
from noria.market.requester.verification.claim_checks import Claimant, receipt_commitment
from noria.market.requester.verification.verified_result import InclusionProof, SignedReceipt, VerifiedResult
from noria.primitives.hashes import blake3
from noria.primitives.types import Hash32, Wei
from noria.work.units.batches import build_batch
from noria.work.units.ids import BlobId, ProgramId, UnitId, blob_id, program_id, unit_id
from noria.work.units.receipts import Receipt, Status
from tests.market.requester.fakes import DOMAIN, ROOT, key_of

PROGRAM = ProgramId(program_id(b"program"))
INPUT = BlobId(blob_id(b"input"))
OUTPUT = b"output"
UNIT = UnitId(unit_id(PROGRAM, INPUT, 1_000))


def signed(k: int) -> SignedReceipt:
    def receipt(index: int) -> Receipt:
        return Receipt(
            genesis_root=ROOT,
            job=7,
            k=k,
            miner=key_of(k).address,
            index=index,
            unit_id=UNIT,
            output_id=BlobId(blob_id(OUTPUT)),
            status=Status.OK,
            fuel=500,
            weight=500,
        )

    batch = build_batch([receipt(index) for index in range(3, 8)])
    own, nonce = receipt(5), Hash32(blake3(b"nonce"))
    return SignedReceipt(
        receipt=own,
        signature=key_of(k).sign(own.leaf().hash),
        nonce=nonce,
        seal=receipt_commitment(own, nonce),
        milliseconds=1,
        price=Wei(500),
        find_proof=lambda: InclusionProof(batch.commitment, batch.proof(2)),
    )


def job_receipt(*replicas: SignedReceipt) -> JobReceipt:
    settled = VerifiedResult(
        unit_id=UNIT,
        program=PROGRAM,
        input_id=INPUT,
        fuel_limit=1_000,
        status=Status.OK,
        output=OUTPUT,
        fuel=500,
        log=b"",
        replicas=replicas,
        own_run=False,
        cost=Wei(1_000),
        seconds=1.0,
    )
    return JobReceipt("f", settled)


DATA = job_receipt(signed(0), signed(1)).encode()


def test_a_file_that_holds(tmp_path: Path) -> None:
    path = tmp_path / "receipt.json"
    path.write_bytes(DATA)
    checked = verify_receipt_file(path)
    assert (checked.job, checked.unit_id, checked.output, checked.fuel) == (7, UNIT, OUTPUT, 500)
    assert [replica.miner for replica in checked.replicas] == [key_of(0).address, key_of(1).address]
    assert all(replica.is_sealed and replica.batch_root is not None for replica in checked.replicas)
    assert "approved batch" in "\n".join(checked.lines())
    with pytest.raises(InvalidReceiptFile, match="cannot be read"):
        verify_receipt_file(tmp_path / "nothing")


WRONG = "0x" + "ab" * 32


@pytest.mark.parametrize(
    ("where", "value"),
    [
        (("format",), "noria/receipt/2"),
        (("program",), WRONG),
        (("input_id",), WRONG),
        (("fuel_limit",), 999),
        (("unit_id",), WRONG),
        (("unit_id",), "0xab"),
        (("status",), "failed"),
        (("status",), "fine"),
        (("output_id",), WRONG),
        (("output",), "0x00"),
        (("fuel",), 501),
        (("job",), "8"),
        (("job",), "seven"),
        (("genesis_root",), WRONG),
        (("replicas",), []),
        (("replicas", 0, "miner"), "0x" + "ab" * 20),
        (("replicas", 0, "receipt"), "0xabcd"),
        (("replicas", 0, "signature"), "0x" + "11" * 65),
        (("replicas", 0, "nonce"), WRONG),
        (("replicas", 0, "seal"), WRONG),
        (("replicas", 0, "proof"), "0xabcd"),
        (("replicas", 0, "batch", "root"), WRONG),
        (("replicas", 0, "batch", "first_index"), 4),
        (("replicas", 0, "batch", "count"), 4_097),
        (("replicas", 0, "batch", "fuel"), 2_501),
    ],
)
def test_nothing_can_be_changed(where: tuple[Any, ...], value: object) -> None:
    file: Any = msgspec.json.decode(DATA)
    place = file
    for step in where[:-1]:
        place = place[step]
    assert place[where[-1]] != value
    place[where[-1]] = value
    with pytest.raises(InvalidReceiptFile):
        verify_receipt(msgspec.json.encode(file))


def test_one_miner_has_one_voice() -> None:
    file: Any = msgspec.json.decode(DATA)
    file["replicas"][1] = file["replicas"][0]
    with pytest.raises(InvalidReceiptFile, match="signed twice"):
        verify_receipt(msgspec.json.encode(file))


def test_invalid_files() -> None:
    for wrong in (b"", b"[]", b"{}", b"[" * 100_000, b"\xff", b" " * (FILE_BYTES_MAX + 1)):
        with pytest.raises(InvalidReceiptFile):
            verify_receipt(wrong)


@pytest.mark.long
@given(position=st.integers(0, len(DATA) - 1), byte=st.integers(0, 255))
def test_any_changed_byte_is_refused_or_says_the_same(position: int, byte: int) -> None:
    changed = DATA[:position] + bytes([byte]) + DATA[position + 1 :]
    try:
        checked = verify_receipt(changed)
    except InvalidReceiptFile:
        return
    assert (checked.unit_id, checked.fuel, checked.output_id) == (UNIT, 500, BlobId(blob_id(OUTPUT)))


def test_a_saved_file_follows_the_batches_that_the_job_approves(tmp_path: Path) -> None:
    ledger = ReceiptLedger(Claimant(ROOT, 7, 0, key_of(0).address), DOMAIN, key_of(2))
    own = replace(signed(0), find_proof=ProofFinder(ledger, 5))
    receipts = [replace(own.receipt, index=index) for index in range(8)]
    for receipt in receipts:
        ledger.receive(receipt)
        ledger.verified(receipt.index)
    kept, deleted, replaced = (tmp_path / name for name in "abc")
    for path in (kept, deleted, replaced):
        replace(job_receipt(own), input=b"input").save(path)
    deleted.unlink()
    job_receipt(signed(1)).save(replaced)
    other = replaced.read_bytes()
    assert verify_receipt_file(kept).replicas[0].batch_root is None

    for count in (6, 8):
        batch = build_batch(receipts[:count]).commitment
        ledger.consider(BatchOffer(batch.root, 0, count, batch.fuel, batch.weight))
        finish_updates()
        assert verify_receipt_file(kept).replicas[0].batch_root == batch.root
    assert (kept.stat().st_mode & 0o777, deleted.exists(), replaced.read_bytes()) == (0o600, False, other)

    resumed = replace(own, find_proof=lambda: None)
    job_receipt(resumed).save(kept)
    assert verify_receipt_file(kept).replicas[0].batch_root == batch.root


@pytest.mark.parametrize(
    ("change", "state"),
    [
        ({}, "PAID"),
        ({"paid": False}, "PENDING"),
        ({"void": True}, "VOID"),
        ({"job": 8}, "NOT_FOUND"),
        ({"fuel": 1}, "NOT_FOUND"),
    ],
)
async def test_only_the_file_s_own_paid_batch_proves_a_payment(change, state, monkeypatch) -> None:
    async def read_batch(*_):
        return SimpleNamespace(**{"job": 7, "k": 0, "fuel": 2_500, "paid": True, "void": False} | change)

    monkeypatch.setattr(receipt_payments, "read_batch", read_batch)
    file = verify_receipt(DATA)
    assert (await receipt_payments.read_payment(None, file, file.replicas[0])).name == state
