"""Pure admission checks for sessions, payment vouchers, approvals and units."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from noria.bindings.market.values import ChainAssignment, Job, JobState
from noria.bindings.typed_data import (
    BatchFields,
    Domain,
    approval_digest,
    details_hash,
    session_digest,
    signer_of,
    terms_hash,
    voucher_digest,
)
from noria.market.messages import (
    BLOB_BYTES_MAX,
    VERSION,
    Allow,
    Approval,
    BlobPart,
    BytesPart,
    Hello,
    Refused,
    Unit,
)
from noria.market.miner.terms import HeldVoucher
from noria.network.errors import Refusal
from noria.network.releases import OTHER_RELEASE
from noria.primitives.hashes import blake3
from noria.primitives.types import FUEL_MAX, Address, Signature

UNIT_FUEL_MAX: Final = FUEL_MAX
"""Highest accepted fuel limit. The wall-clock limit of the workers ends a unit that is too slow."""
INPUT_BYTES_MAX: Final = BLOB_BYTES_MAX
REASON_BYTES_MAX: Final = 256


class Declined(Refusal):
    """The miner refuses a request. The message starts with a name from ``docs/protocol/market.md``."""

    def __init__(self, kind: str, message: str) -> None:
        super().__init__(f"{kind}: {message}"[:REASON_BYTES_MAX])
        self.kind = kind
        self.explanation = message[:REASON_BYTES_MAX]


def check_version(hello: Hello) -> None:
    """Raise `Declined` (``old-version``) if the peer uses a different protocol version."""
    if hello.version != VERSION:
        raise Declined(OTHER_RELEASE, f"this miner speaks version {VERSION}, not {hello.version}")


def check_assignment(
    job: Job | None, assignment: ChainAssignment | None, miner: Address, number: int, k: int
) -> ChainAssignment:
    """Check that assignment `k` of job `number` belongs to `miner`, and return it.

    Raises
    ------
    Declined
        ``unknown-job`` if the assignment does not exist or belongs to another miner.
    """
    if job is None:
        raise Declined("unknown-job", f"there is no job {number} at this node's head")
    if assignment is None or job.state is JobState.OPEN:
        raise Declined("unknown-job", f"job {number} has no assignment {k} at this node's head")
    if assignment.miner != miner:
        raise Declined("unknown-job", f"assignment {k} of job {number} belongs to another miner")
    return assignment


def check_running(job: Job, now: int) -> None:
    """Check that a job still accepts work at Unix time `now`.

    Raises
    ------
    Declined
        ``closed`` if the job is closing, has ended or is past its deadline.
    """
    if job.state is not JobState.ASSIGNED:
        raise Declined(
            "closed", f"job {job.number} is {'closing' if job.state is JobState.CLOSING else 'over'}"
        )
    if job.deadline and now >= job.deadline:
        raise Declined("closed", f"job {job.number} has passed its deadline")


def check_hello(domain: Domain, job: Job, hello: Hello, peer: str) -> None:
    """Check that a `Hello` matches the job's terms and that the session key authorises `peer`.

    Raises
    ------
    Declined
        ``wrong-terms`` or ``wrong-signature``.
    """
    if terms_hash(hello.program, details_hash(hello.details)) != job.terms:
        raise Declined("wrong-terms", f"program and details do not match the terms of job {hello.job}")
    signer = signer_of(session_digest(domain, hello.job, hello.k, peer), hello.signature)
    if signer != job.session_key:
        raise Declined("wrong-signature", f"the session key of job {hello.job} did not sign for peer {peer}")


def check_voucher(
    domain: Domain, job: Job, k: int, voucher: Allow, held: HeldVoucher | None
) -> HeldVoucher | None:
    """Verify and return a payment voucher; return None if its total does not exceed that of `held`.

    Raises
    ------
    Declined
        ``wrong-signature`` if neither the session key nor the requester signed it.
    """
    total = int(voucher.total)
    if held is not None and total <= held.total:
        return None
    signer = signer_of(voucher_digest(domain, job.number, k, total), voucher.signature)
    if signer not in (job.session_key, job.requester):
        raise Declined("wrong-signature", f"the voucher for {total} wei is not signed for job {job.number}")
    return HeldVoucher(total, Signature(voucher.signature))


def is_approved(domain: Domain, job: Job, k: int, batch: BatchFields, approval: Approval) -> bool:
    """Return whether the session key or the requester signed this approval of `batch`."""
    signer = signer_of(approval_digest(domain, job.number, k, batch), approval.signature)
    return signer in (job.session_key, job.requester)


def check_unit(unit: Unit, fuel_limit_max: int = UNIT_FUEL_MAX) -> Refused | None:
    """Return a refusal if a unit exceeds the fuel or input limit, otherwise None."""
    if unit.fuel_limit > fuel_limit_max:
        return Refused(unit.number, "fuel-limit", f"this miner's fuel limit is {fuel_limit_max}")
    size = input_bytes(unit)
    if size > INPUT_BYTES_MAX:
        return Refused(unit.number, "input-too-large", f"{size} bytes exceed the limit of {INPUT_BYTES_MAX}")
    return None


def check_blobs(unit: Unit, sizes: Mapping[bytes, int]) -> Refused | None:
    """Return a refusal if a blob of the unit is missing or differs from its declared size, otherwise None.

    `sizes` maps the id of each stored blob to its length in bytes.
    """
    for part in unit.parts:
        if not isinstance(part, BlobPart):
            continue
        size = sizes.get(part.blob)
        if size is None:
            return Refused(unit.number, "blob-missing", part.blob.hex())
        if size != part.size:
            message = f"blob {part.blob.hex()} has {size} bytes, not {part.size}"
            return Refused(unit.number, "blob-size", message)
    return None


def input_bytes(unit: Unit) -> int:
    """Return the declared length of a unit's input."""
    return sum(part.size if isinstance(part, BlobPart) else len(part.data) for part in unit.parts)


def inline_bytes(unit: Unit) -> int:
    """Return the total length of a unit's inline input parts."""
    return sum(len(part.data) for part in unit.parts if isinstance(part, BytesPart))


def unit_digest(unit: Unit) -> bytes:
    """Hash a unit's fuel limit, input, folder and runtime to detect a reused number. Ignores `sealed`."""
    folder = () if unit.folder is None else (unit.folder,)  # Journals hold digests without a folder.
    return blake3(msgspec.msgpack.encode((unit.fuel_limit, unit.parts, *folder)) + (unit.runtime or b""))
