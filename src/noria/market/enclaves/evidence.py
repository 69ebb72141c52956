"""Verify a miner's attestation and apply the user's rule to it. These checks need no node."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum

from noria.attestation.identities import report_data
from noria.attestation.patch_levels import find_shortfall
from noria.attestation.quotes import (
    INTEL_ROOT,
    KINDS,
    TEST_ROOT,
    Claims,
    InvalidQuote,
    is_simulated,
    verify_quote,
)
from noria.market.enclaves.rule import EnclaveRule
from noria.market.messages import Attestation, endorsement_digest
from noria.primitives.errors import Error
from noria.primitives.keys import InvalidKey, recover_address
from noria.primitives.types import Address, Hash32
from noria.work.units.receipts import Receipt
from noria.work.units.sealing import run_signer


class Objection(Enum):
    """A reason not to hire a miner.

    Each value has a singular and a plural phrase, to follow a count: "1 is banned", "3 are banned".
    """

    NO_ENCLAVE = "has no enclave", "have no enclave"
    UNREACHABLE = "does not answer", "do not answer"
    OTHER_RELEASE = "runs another release", "run another release"
    NOT_ELIGIBLE = "cannot be hired", "cannot be hired"
    NOT_ASKED = "was not asked", "were not asked"
    BANNED = "is banned", "are banned"
    STARTING = "is not ready", "are not ready"
    SIMULATED = "is simulated", "are simulated"
    INVALID = "has an invalid quote", "have invalid quotes"
    OLD = "has an old quote", "have old quotes"
    OLD_COLLATERAL = "has old collateral", "have old collateral"
    OTHER_CODE = "runs other code", "run other code"
    OUT_OF_DATE = "is out of date", "are out of date"
    OTHER_STATUS = "has another status", "have another status"
    EXPOSED = "lacks a defence", "lack a defence"
    NO_PROGRAM = "lacks the runtime", "lack the runtime"
    NOT_LISTED = "is not in the rule", "are not in the rule"
    SAME_PLATFORM = "shares a machine with another", "share a machine with another"
    EXPENSIVE = "is too expensive", "are too expensive"


class EnclaveRejected(Error):
    """A miner's enclave must not get a job's key. `objection` classifies the reason in the message."""

    def __init__(self, objection: Objection, message: str) -> None:
        super().__init__(message)
        self.objection = objection


@dataclass(frozen=True, slots=True)
class VerifiedEnclave:
    """An enclave with a valid quote, and everything that is needed to verify it again.

    Attributes
    ----------
    miner
        The account that endorses the enclave.
    attestation, block_hash
        The miner's message, and the hash of the block that it names.
    verified_at
        Time of the verification in Unix seconds, by the requester's clock.
    claims
        What the quote proves: kind, status, code and platform.
    """

    miner: Address
    attestation: Attestation = field(repr=False)
    block_hash: Hash32
    verified_at: int
    claims: Claims


@dataclass(frozen=True, slots=True)
class EnclaveProof:
    """Evidence that an enclave ran a unit.

    Attributes
    ----------
    enclave
        The enclave that had the job's key.
    signature
        Its signature of the unit's outcome.
    received_at
        Arrival of the result in Unix seconds, by the requester's clock.
    """

    enclave: VerifiedEnclave
    signature: bytes
    received_at: int

    @property
    def quote(self) -> bytes:
        """The enclave's quote."""
        return self.enclave.attestation.quote

    @property
    def platform(self) -> bytes:
        """Id of the processor that ran the unit."""
        return self.enclave.claims.platform

    @property
    def simulated(self) -> bool:
        """Whether the enclave was simulated, so that nothing was secret."""
        return self.enclave.claims.simulated


def verify_attestation(
    attestation: Attestation,
    *,
    genesis_root: Hash32,
    miner: Address,
    block_hash: Hash32,
    at: int,
    simulated: bool,
) -> VerifiedEnclave:
    """Verify an attestation at Unix time `at`, or raise `EnclaveRejected`.

    The root of trust is Intel's, or the test root if `simulated`. Nothing that a node or a miner says may
    decide `simulated` for an enclave that is to get a key.
    """
    quote = attestation.quote
    root = TEST_ROOT if simulated else INTEL_ROOT
    try:
        claims = verify_quote(quote, attestation.collateral, at, root=root)
    except InvalidQuote as error:
        if not simulated and is_simulated(quote):
            raise EnclaveRejected(
                Objection.SIMULATED, "a simulated enclave keeps nothing secret; only a test rule accepts it"
            ) from None
        raise EnclaveRejected(Objection.INVALID, str(error)) from None
    expected = report_data(genesis_root, miner, attestation.signer, attestation.seal_key, block_hash)
    # The first half names the chain, the miner and the keys. The second half names the block.
    if claims.report_data[:32] != expected[:32]:
        raise EnclaveRejected(Objection.INVALID, "the quote names other keys, another miner or another chain")
    if claims.kind != KINDS[attestation.kind]:
        raise EnclaveRejected(Objection.INVALID, "the quote is of another kind than the miner states")
    # Any enclave can name any miner, and only the node says which peer belongs to a miner.
    if _endorser(attestation) != miner:
        raise EnclaveRejected(Objection.INVALID, "the miner's account has not signed the quote")
    if claims.report_data != expected:
        # After a reorganisation, an honest miner needs a moment to renew its quote.
        raise EnclaveRejected(Objection.STARTING, "the quote names a block that is not on the chain")
    return VerifiedEnclave(miner, attestation, block_hash, at, claims)


def _endorser(attestation: Attestation) -> Address | None:
    with suppress(InvalidKey, ValueError):
        return recover_address(endorsement_digest(attestation.quote), attestation.signature)
    return None


def apply_rule(rule: EnclaveRule, enclave: VerifiedEnclave) -> None:
    """Raise `EnclaveRejected` unless the rule accepts the enclave."""
    claims = enclave.claims
    if rule.miners is not None and enclave.miner not in rule.miners:
        raise EnclaveRejected(Objection.NOT_LISTED, "the rule does not list this miner")
    if rule.platforms is not None and claims.platform not in rule.platforms:
        raise EnclaveRejected(
            Objection.NOT_LISTED, f"the rule does not list platform 0x{claims.platform.hex()}"
        )
    if claims.code not in rule.codes:
        raise EnclaveRejected(Objection.OTHER_CODE, f"the rule does not list code 0x{claims.code.hex()}")
    age_days = (enclave.verified_at - claims.issued) / 86_400
    if rule.max_collateral_days is not None and age_days > rule.max_collateral_days:
        raise EnclaveRejected(
            Objection.OLD_COLLATERAL,
            f"the collateral is {age_days:.1f} days old, but the rule's key `max_collateral_days` allows "
            f"{rule.max_collateral_days}",
        )
    shortfall = find_shortfall(
        claims, statuses=rule.statuses, advisories=rule.advisories, min_evaluation=rule.min_evaluation
    )
    if shortfall is None:
        return
    if shortfall.setting == "advisories":
        objection = Objection.EXPOSED
    elif shortfall.setting == "min_evaluation" or "OutOfDate" in claims.status:
        objection = Objection.OUT_OF_DATE
    else:
        objection = Objection.OTHER_STATUS
    hint = f"; the rule's key `{shortfall.setting}` decides this" if shortfall.value is None else ""
    raise EnclaveRejected(objection, f"{shortfall}{hint}")


def enclave_signer(receipt: Receipt, signature: bytes) -> Address | None:
    """Return the enclave key that signed the outcome in a receipt; None for a malformed signature."""
    return run_signer(
        receipt.genesis_root, receipt.unit_id, receipt.output_id, receipt.status, receipt.fuel, signature
    )
