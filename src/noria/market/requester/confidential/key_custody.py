"""The only way by which a confidential job's key leaves this machine, and the record of who has it."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from typing import Final

from noria.market.enclaves.evidence import (
    EnclaveProof,
    EnclaveRejected,
    Objection,
    VerifiedEnclave,
    enclave_signer,
)
from noria.market.enclaves.rule import EnclaveRule
from noria.market.enclaves.verifier import EnclaveVerifier
from noria.market.messages import Attestation, Result
from noria.market.requester.verification.claim_checks import Claimant, InvalidClaim
from noria.market.requester.verification.verified_result import SignedReceipt
from noria.primitives.types import Address
from noria.work.units.ids import ProgramId
from noria.work.units.sealing import JobKey, SealBroken

DELIVERIES_MAX: Final = 8
"""Each delivery lets a host repeat its units a few times, and repetition sharpens side channels."""


class KeyCustody:
    """Wraps one job's key for verified enclaves, and checks that results come from them.

    It keeps its records by miner, so a reorganisation that renumbers the job resets no limit.
    """

    def __init__(
        self, key: JobKey, rule: EnclaveRule, verifier: EnclaveVerifier, program: ProgramId, replicas: int
    ) -> None:
        self.rule = rule
        self._key = key
        self._verifier = verifier
        self._program = program
        self._replicas = replicas
        self._holders: dict[tuple[Address, bytes | None], VerifiedEnclave] = {}
        self._platforms: dict[bytes, Address] = {}
        self._deliveries: Counter[Address] = Counter()

    @property
    def holders(self) -> tuple[Address, ...]:
        """The miners whose enclaves may have the key."""
        return tuple(self._deliveries)

    async def wrap(self, claimant: Claimant, attestation: Attestation) -> bytes:
        """Verify an enclave and return the job's key, encrypted to it.

        The enclave counts as a holder from now on, because the answer to the delivery may be lost.

        Raises
        ------
        EnclaveRejected, ChainAccessError
            If the enclave must not have the key, or the node does not answer.
        """
        miner = claimant.miner
        enclave = await self._verifier.accept(miner, attestation, self.rule)
        if self._deliveries[miner] >= DELIVERIES_MAX:
            raise EnclaveRejected(Objection.INVALID, f"it has lost the job's key {DELIVERIES_MAX} times")
        if self._replicas > 1 and self._platforms.setdefault(enclave.claims.platform, miner) != miner:
            raise EnclaveRejected(Objection.SAME_PLATFORM, "another miner of the job uses the same machine")
        try:
            wrapped = self._key.wrap(
                attestation.seal_key,
                genesis_root=claimant.genesis_root,
                job=claimant.job,
                signer=Address(attestation.signer),
                program=self._program,
            )
        except SealBroken:
            raise EnclaveRejected(Objection.INVALID, "its seal key is unusable") from None
        self._deliveries[miner] += 1
        self._holders[miner, attestation.signer] = enclave
        return wrapped

    def check(self, signed: SignedReceipt, result: Result, output: bytes) -> SignedReceipt:
        """Return the receipt with its enclave's proof, or raise `InvalidClaim`.

        Any enclave that got the key through this miner may have signed, even one that has stopped since.
        """
        receipt = signed.receipt
        name = f"the result of unit {result.number}"
        if result.enclave is None:
            raise InvalidClaim(f"{name} has no signature of an enclave")
        enclave = self._holders.get((receipt.miner, enclave_signer(receipt, result.enclave)))
        if enclave is None:
            raise InvalidClaim(f"{name} is not signed by an enclave that received the job's key")
        try:
            self._key.unseal_output(receipt.unit_id, output)
            self._key.unseal_log(receipt.unit_id, result.log)
        except SealBroken:
            raise InvalidClaim(f"{name} cannot be decrypted") from None
        return replace(signed, enclave=EnclaveProof(enclave, result.enclave, int(self._verifier.clock())))
