"""Row types of the miner's journal, and the SQL statements that write them.

In the schema, ``place`` is an assignment, ``mark`` its agreement hash, ``allow`` the payment voucher, and
``taken`` means acknowledged.
"""

from __future__ import annotations

from dataclasses import dataclass, fields
from operator import attrgetter
from typing import Any, Final, TypeAlias

from noria.market.miner.interval_set import IntervalSet, decode_interval_set
from noria.primitives.types import Hash32

Statement: TypeAlias = tuple[str, tuple[Any, ...]]
"""An SQL statement with placeholders, and its parameters."""


@dataclass(slots=True)
class AssignmentRecord:
    """The persistent state of an assignment.

    Attributes
    ----------
    id
        Primary key in the journal.
    agreement_hash
        See `noria.market.miner.terms.agreement_hash`.
    price, royalty
        Wei per fuel for the miner and for the developer.
    state
        ``open``, ``ended``, or ``gone`` if a reorganisation removed it permanently.
    spent
        Numbers of the units that have a receipt.
    next_index, earned, fuel, weight
        Count, price in wei, fuel and weight of all released receipts.
    paid, gas
        Wei received, and wei spent on transactions.
    credited
        Credit of the finally settled batches, in fuel.
    opened
        Time of admission in Unix seconds.
    seen
        Number of a block at which the assignment existed.
    """

    id: int
    job: int
    k: int
    agreement_hash: bytes
    program: bytes
    price: int
    royalty: int
    credits: bool
    state: str
    voucher_total: int
    voucher_signature: bytes
    spent: IntervalSet
    next_index: int
    earned: int
    fuel: int
    weight: int
    paid: int
    credited: int
    gas: int
    opened: int
    seen: int


@dataclass(frozen=True, slots=True)
class ReceiptRecord:
    """A released receipt with its unit and result. `parts` holds the encoded input parts."""

    index: int
    number: int
    digest: bytes
    unit: bytes
    input: bytes
    parts: bytes
    fuel_limit: int
    status: int
    fuel: int
    weight: int
    output_id: bytes
    nonce: bytes
    output: bytes | None
    output_bytes: int
    log: bytes
    milliseconds: int
    signature: bytes
    enclave_signature: bytes | None = None


@dataclass(frozen=True, slots=True)
class BatchRecord:
    """An offered batch. Once its commit may have been sent, it is `fixed` and its range cannot change."""

    root: Hash32
    first_index: int
    count: int
    fuel: int
    weight: int
    approval: bytes
    fixed: bool

    @property
    def end(self) -> int:
        """Index after its last receipt."""
        return self.first_index + self.count


ASSIGNMENT_COLUMNS: Final = (
    "id, job, k, mark, program, price, royalty, credits, state, allow_total, allow_signature, spent,"
    " next_index, earned, fuel, weight, paid, credited, gas, opened, seen"
)
RECEIPT_COLUMNS: Final = (
    "idx, number, digest, unit, input, parts, fuel_limit, status, fuel, weight, output_id, nonce, output,"
    " output_bytes, log, milliseconds, signature, enclave"
)
_RECEIPT_VALUES: Final = attrgetter(*(field.name for field in fields(ReceiptRecord)))


# ---------------------------------------------------------------- statements


def insert_assignment(record: AssignmentRecord) -> Statement:
    """Insert an assignment. The caller allocates its id."""
    return (
        "INSERT OR IGNORE INTO place (id, job, k, mark, program, price, royalty, credits, opened, seen)"
        " VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
        (
            record.id,
            record.job,
            record.k,
            record.agreement_hash,
            record.program,
            str(record.price),
            str(record.royalty),
            int(record.credits),
            record.opened,
            record.seen,
        ),
    )


def update_voucher(assignment_id: int, total: int, signature: bytes) -> Statement:
    """Store the latest payment voucher."""
    return (
        "UPDATE place SET allow_total = ?, allow_signature = ? WHERE id = ?",
        (str(total), signature, assignment_id),
    )


def insert_receipt(assignment_id: int, record: ReceiptRecord) -> Statement:
    """Insert a released receipt."""
    return (
        f"INSERT INTO receipt (place, {RECEIPT_COLUMNS}) VALUES (?, {', '.join('?' * 18)})",
        (assignment_id, *_RECEIPT_VALUES(record)),
    )


def update_sums(record: AssignmentRecord) -> Statement:
    """Store the totals of an assignment's receipts."""
    return (
        "UPDATE place SET spent = ?, next_index = ?, earned = ?, fuel = ?, weight = ? WHERE id = ?",
        (
            record.spent.encode(),
            record.next_index,
            str(record.earned),
            record.fuel,
            record.weight,
            record.id,
        ),
    )


def update_income(record: AssignmentRecord) -> Statement:
    """Store an assignment's payments, credit, gas cost and state."""
    # Credit follows the price, so it can exceed SQLite's integers. The column keeps a blob of digits exactly.
    credited = record.credited if record.credited < 2**63 else b"%d" % record.credited
    return (
        "UPDATE place SET paid = ?, credited = ?, gas = ?, state = ? WHERE id = ?",
        (str(record.paid), credited, str(record.gas), record.state, record.id),
    )


def mark_acknowledged(assignment_id: int, index: int) -> Statement:
    """Delete the output and log of an acknowledged result, but keep its receipt."""
    return (
        "UPDATE receipt SET taken = 1, output = NULL, log = x'' WHERE place = ? AND idx = ?",
        (assignment_id, index),
    )


def insert_batch(assignment_id: int, batch: BatchRecord) -> Statement:
    """Insert an offered batch."""
    return (
        "INSERT OR IGNORE INTO batch VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
        (
            batch.root,
            assignment_id,
            batch.first_index,
            batch.count,
            batch.fuel,
            batch.weight,
            batch.approval,
            int(batch.fixed),
        ),
    )


def update_approval(root: Hash32, signature: bytes) -> Statement:
    """Store the requester's approval of a batch."""
    return ("UPDATE batch SET approval = ? WHERE root = ?", (signature, root))


def mark_fixed(root: Hash32) -> Statement:
    """Record that a batch's commit may have been sent."""
    return ("UPDATE batch SET fixed = 1 WHERE root = ?", (root,))


def delete_batch(root: Hash32) -> Statement:
    """Delete a batch, but keep its receipts for another batch."""
    return ("DELETE FROM batch WHERE root = ?", (root,))


def delete_settled_batch(assignment_id: int, batch: BatchRecord) -> tuple[Statement, Statement]:
    """Delete a finally settled batch and its acknowledged receipts."""
    return (
        delete_batch(batch.root),
        (
            "DELETE FROM receipt WHERE place = ? AND idx >= ? AND idx < ? AND taken = 1",
            (assignment_id, batch.first_index, batch.end),
        ),
    )


def delete_receipts(assignment_id: int) -> tuple[Statement, Statement]:
    """Delete an assignment's receipts and batches, but keep its earnings."""
    return (
        ("DELETE FROM receipt WHERE place = ?", (assignment_id,)),
        ("DELETE FROM batch WHERE place = ?", (assignment_id,)),
    )


def save_kept_result(requester: bytes, unit: bytes, result: bytes) -> Statement:
    """Store the encoded row of a kept native result."""
    return ("INSERT OR REPLACE INTO kept VALUES (?, ?, ?)", (requester, unit, result))


def delete_kept_result(requester: bytes, unit: bytes) -> Statement:
    """Delete the row of a kept native result."""
    return ("DELETE FROM kept WHERE requester = ? AND unit = ?", (requester, unit))


def assignment_of(*row: Any) -> AssignmentRecord:
    """Decode a row of `ASSIGNMENT_COLUMNS`."""
    values = list(row)
    for column in (5, 6, 9, 13, 16, 17, 18):
        values[column] = int(values[column])
    values[7] = bool(values[7])
    values[11] = decode_interval_set(values[11])
    return AssignmentRecord(*values)
