"""The interface for miners' signatures. Networks use BLS; simulations substitute a faster scheme."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from noria.primitives.keys import bls_aggregate, bls_verify, bls_verify_aggregate, bls_verify_many
from noria.primitives.types import BlsPublicKey, BlsSignature

Signed = tuple[BlsPublicKey, bytes, BlsSignature]
"""A public key, a message and the signature to verify."""


class SignatureScheme(Protocol):
    """An aggregatable signature scheme with one signature per key and message (protocol 4.4, 4.7)."""

    def verify(self, public_key: BlsPublicKey, message: bytes, signature: BlsSignature) -> bool:
        """Return whether a key's owner signed a message."""
        ...

    def verify_many(self, signed: Sequence[Signed]) -> bool:
        """Return whether all signatures of a non-empty batch are valid; faster than one by one."""
        ...

    def aggregate(self, signatures: Sequence[BlsSignature]) -> BlsSignature:
        """Aggregate signatures; raise if the list is empty or a signature is malformed."""
        ...

    def verify_aggregate(
        self, public_keys: Sequence[BlsPublicKey], message: bytes, signature: BlsSignature
    ) -> bool:
        """Return whether the owners of all keys signed the message; False for an empty list.

        This is sound only for keys with a proof of possession, which registration requires.
        """
        ...


@dataclass(frozen=True, slots=True)
class Bls:
    """The signatures of the protocol: BLS12-381, public keys in G1, proof-of-possession ciphersuite."""

    def verify(self, public_key: BlsPublicKey, message: bytes, signature: BlsSignature) -> bool:
        """Return whether a key's owner signed a message."""
        return bls_verify(public_key, message, signature)

    def verify_many(self, signed: Sequence[Signed]) -> bool:
        """Return whether all signatures of a non-empty batch are valid; faster than one by one."""
        return bls_verify_many(signed)

    def aggregate(self, signatures: Sequence[BlsSignature]) -> BlsSignature:
        """Aggregate signatures; raise `InvalidKey` if the list is empty or a signature is malformed."""
        return bls_aggregate(signatures)

    def verify_aggregate(
        self, public_keys: Sequence[BlsPublicKey], message: bytes, signature: BlsSignature
    ) -> bool:
        """Return whether the owners of all keys signed the message; False for an empty list."""
        return bls_verify_aggregate(public_keys, message, signature)


BLS: Final[SignatureScheme] = Bls()
"""The scheme that all networks use."""
