"""Hardware evidence: an enclave's signature of a page, and its verification, which needs no node."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, Final

import msgspec

from noria.attestation.codes import release_codes
from noria.attestation.identities import SIMULATED_CODE
from noria.attestation.patch_levels import find_shortfall
from noria.attestation.quotes import Claims
from noria.market.enclaves.evidence import EnclaveRejected, verify_attestation
from noria.market.messages import Attestation, Hash, Miner, Signed
from noria.oracle.fetching.connections import Response
from noria.oracle.fetching.page import EVIDENCE_BYTES_MAX, FetchError, Page
from noria.oracle.fetching.target import check_headers, encode_request, parse_url
from noria.primitives.errors import Error
from noria.primitives.hashes import keccak256
from noria.primitives.keys import InvalidKey, recover_address
from noria.primitives.types import Address, Hash32

DATE_SECONDS: Final = 60
"""The largest distance of a page's date and of the enclave's clock from the observation's time."""
_PROVOKED_STATUSES: Final = (403, 408, 418, 429, 503)
"""The host can cause these by withholding or repeating a request."""


class InvalidEvidence(Error):
    """Evidence does not prove that an enclave fetched the pages."""


class PageNotSigned(InvalidEvidence):
    """The enclave's signature is not for this page, HTTP request and chain."""


class Evidence(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The content of `Page.evidence`.

    Attributes
    ----------
    miner, block_hash, attestation
        The enclave's quote, and the values that it names.
    roots, clock
        What the host gave the enclave to check the certificate: the hash of the extra roots, and a Unix time.
    signature
        The enclave's signature; ``docs/protocol/enclave-formats.md`` specifies the message.
    """

    miner: Miner
    block_hash: Hash
    attestation: Attestation
    roots: Hash
    clock: Annotated[int, msgspec.Meta(ge=0)]
    signature: Signed

    def encode(self) -> bytes:
        """Return the evidence as MessagePack."""
        return msgspec.msgpack.encode(self)

    @classmethod
    def decode(cls, data: bytes) -> Evidence:
        """Read the result of `encode`, or raise `InvalidEvidence`."""
        if len(data) > EVIDENCE_BYTES_MAX:
            raise InvalidEvidence(f"the evidence is longer than {EVIDENCE_BYTES_MAX:,} bytes")
        try:
            return msgspec.msgpack.decode(data, type=cls)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
            raise InvalidEvidence("the evidence is malformed") from None

    def signs(self, genesis_root: bytes, host: str, request: bytes, page: Page | Response) -> bool:
        """Return whether the attestation's key has signed this page as the response to this request."""
        try:
            order = keccak256(host.encode()) + keccak256(request) + self.roots + self.clock.to_bytes(8)
            facts = page.status.to_bytes(2) + page.date.to_bytes(8) + page.certificate
            digest = keccak256(b"noria/page/1" + genesis_root + order + facts + keccak256(page.content))
            return recover_address(digest, self.signature) == self.attestation.signer
        except (InvalidKey, ValueError, OverflowError):
            return False


def verify_evidence(
    pages: Sequence[tuple[Page, Mapping[str, str]]],
    *,
    genesis_root: Hash32,
    time: int,
    simulated: bool,
    miner: Address | None = None,
    codes: Collection[bytes] | None = None,
    min_evaluation: int | None = None,
) -> Claims | None:
    """Return the claims of the enclave that fetched an observation's pages; None if no page has evidence.

    Parameters
    ----------
    pages
        Each fetched page, with the headers that its source prescribes. The caller has checked the URLs.
    genesis_root, time
        The main chain, and the observation's Unix time.
    simulated
        Whether the chain has simulated enclaves instead of genuine ones.
    miner
        The miner whose seat signed the observation. Without it, evidence that a reporter has copied counts.
    codes
        The accepted enclave programs; by default those of this release.
    min_evaluation
        The oldest of Intel's TCB evaluations that counts; by default the newest that this release knows.

    Raises
    ------
    InvalidEvidence
        Unless every page has valid evidence from the same platform.
    """
    if not any(page.evidence for page, _ in pages):
        return None
    if codes is None:
        codes = {SIMULATED_CODE} if simulated else release_codes()
    found = []
    for page, headers in pages:
        evidence = _signed_evidence(page, headers, genesis_root, time)
        if miner not in (None, evidence.miner):
            raise InvalidEvidence("the evidence comes from another miner's enclave")
        if not simulated and evidence.roots != keccak256(b""):
            raise InvalidEvidence("the enclave's host added root certificates, so it could forge the page")
        found.append(_accepted_claims(evidence, genesis_root, simulated, codes, min_evaluation))
    if len({claims.platform for claims in found}) > 1:
        raise InvalidEvidence("the pages come from different platforms")
    return found[0]


def _signed_evidence(page: Page, headers: Mapping[str, str], genesis_root: Hash32, time: int) -> Evidence:
    if not page.evidence:
        raise InvalidEvidence("only some of the pages have evidence")
    evidence = Evidence.decode(page.evidence)
    try:
        target = parse_url(page.url)
        check_headers(headers, host=target.host)
    except FetchError as error:
        raise InvalidEvidence(str(error)) from None
    if not evidence.signs(genesis_root, target.host, encode_request(target, headers), page):
        raise PageNotSigned("the enclave has not signed this page for this request and chain")
    if page.status in _PROVOKED_STATUSES:
        raise InvalidEvidence(f"the enclave's host can provoke status {page.status}")
    if not page.date:
        raise InvalidEvidence("the page has no date, so it could be of any age")
    for name, moment in (("the page's date", page.date), ("the enclave's clock", evidence.clock)):
        if abs(moment - time) > DATE_SECONDS:
            raise InvalidEvidence(
                f"{name} is {abs(moment - time):,} s from the observation's time; the limit is {DATE_SECONDS}"
            )
    return evidence


def _accepted_claims(
    evidence: Evidence,
    genesis_root: Hash32,
    simulated: bool,
    codes: Collection[bytes],
    min_evaluation: int | None,
) -> Claims:
    try:
        claims = verify_attestation(
            evidence.attestation,
            genesis_root=genesis_root,
            miner=Address(evidence.miner),
            block_hash=Hash32(evidence.block_hash),
            at=evidence.clock,
            simulated=simulated,
        ).claims
    except EnclaveRejected as error:
        raise InvalidEvidence(str(error)) from None
    if claims.code not in codes:
        raise InvalidEvidence(f"the enclave's code 0x{claims.code.hex()} is not an accepted one")
    if shortfall := find_shortfall(claims, min_evaluation=min_evaluation):
        reason = shortfall.reason
        if shortfall.setting == "min_evaluation":
            reason += f" (`noria oracle verify --min-evaluation {claims.evaluation}` accepts it)"
        raise InvalidEvidence(reason)
    return claims


@dataclass(frozen=True, slots=True)
class EvidenceSummary:
    """How many of a report's observations have valid evidence, and from how many platforms."""

    observations: int
    valid: int
    platforms: int
    simulated: bool

    def __str__(self) -> str:
        text = f"{self.valid} of {self.observations} observation{'' if self.observations == 1 else 's'}"
        if self.valid:
            text += f", from {self.platforms} platform{'' if self.platforms == 1 else 's'}"
        return f"{text} (simulated: anyone can forge this)" if self.simulated else text


def summarise(claims: Sequence[Claims | None]) -> EvidenceSummary:
    """Count the results of `verify_evidence`, with None for each observation without valid evidence."""
    valid = [each for each in claims if each is not None]
    platforms = {each.platform for each in valid}
    return EvidenceSummary(len(claims), len(valid), len(platforms), any(each.simulated for each in valid))
