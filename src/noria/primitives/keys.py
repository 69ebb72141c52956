"""Keys and signatures: secp256k1 for accounts, BLS12-381 for consensus.

A key's `repr` never shows the secret. Code that stores or sends `secret` must protect it.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from dataclasses import dataclass, field

from noria import _core
from noria._core import InvalidKey
from noria.primitives.types import HASH_BYTES, Address, BlsPublicKey, BlsSignature, Hash32, Signature

__all__ = [
    "BlsSecretKey",
    "InvalidKey",
    "PrivateKey",
    "bls_aggregate",
    "bls_verify",
    "bls_verify_aggregate",
    "bls_verify_many",
    "recover_address",
]


@dataclass(frozen=True, slots=True)
class PrivateKey:
    """A secp256k1 private key, which controls an account.

    Parameters
    ----------
    secret
        A 32-byte integer from 1 to the group order minus 1.

    Attributes
    ----------
    address
        The account that the key controls.

    Raises
    ------
    InvalidKey
        If `secret` has the wrong length or is out of range.

    Examples
    --------
    >>> key = PrivateKey((1).to_bytes(32, "big"))
    >>> key.address.hex()
    '7e5f4552091a69125d5dfcb7b8c2659029395bdf'
    >>> digest = Hash32(bytes(32))
    >>> recover_address(digest, key.sign(digest)) == key.address
    True
    """

    secret: bytes = field(repr=False)
    address: Address = field(init=False, compare=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "address", Address(_core.private_key_address(self.secret)))

    @classmethod
    def generate(cls) -> PrivateKey:
        """Generate a key from the operating system's random source."""
        while True:
            try:
                return cls(secrets.token_bytes(32))
            except InvalidKey:  # Zero or above the group's order: one draw in 2^127.
                continue

    def sign(self, digest: Hash32) -> Signature:
        """Sign a digest deterministically (RFC 6979, low ``s``).

        Parameters
        ----------
        digest
            The 32-byte hash of the message.

        Returns
        -------
        Signature
            65 bytes ``r ‖ s ‖ y_parity``.

        Raises
        ------
        ValueError
            If `digest` is not 32 bytes.
        """
        return Signature(_core.sign_digest(self.secret, _digest(digest)))


def recover_address(digest: Hash32, signature: bytes) -> Address:
    """Return the address whose key signed a digest.

    Parameters
    ----------
    digest
        32 bytes that were signed.
    signature
        65 bytes ``r ‖ s ‖ y_parity``, which may be untrusted.

    Raises
    ------
    InvalidKey
        If the signature is malformed, has a high ``s`` or belongs to no key.
    ValueError
        If `digest` is not 32 bytes.
    """
    return Address(_core.recover_address(_digest(digest), signature))


@dataclass(frozen=True, slots=True)
class BlsSecretKey:
    """A BLS12-381 secret key with its public key in G1.

    Parameters
    ----------
    secret
        A 32-byte integer from 1 to the group order minus 1.

    Attributes
    ----------
    public_key
        48 bytes, compressed.

    Raises
    ------
    InvalidKey
        If `secret` has the wrong length or is out of range.

    Examples
    --------
    >>> key = BlsSecretKey.from_seed(bytes(32))
    >>> bls_verify(key.public_key, b"message", key.sign(b"message"))
    True
    >>> bls_verify(key.public_key, b"another", key.sign(b"message"))
    False
    """

    secret: bytes = field(repr=False)
    public_key: BlsPublicKey = field(init=False, compare=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "public_key", BlsPublicKey(_core.bls_public_key(self.secret)))

    @classmethod
    def from_seed(cls, seed: bytes) -> BlsSecretKey:
        """Derive a key from a secret seed (``KeyGen`` of the IETF draft, the master key of EIP-2333).

        Parameters
        ----------
        seed
            At least 32 secret bytes.

        Raises
        ------
        InvalidKey
            If the seed is too short.
        """
        return cls(_core.bls_secret_key(seed))

    @classmethod
    def generate(cls) -> BlsSecretKey:
        """Generate a key from the operating system's random source."""
        return cls.from_seed(secrets.token_bytes(32))

    def sign(self, message: bytes) -> BlsSignature:
        """Sign a message deterministically (``BLS_SIG_BLS12381G2_XMD:SHA-256_SSWU_RO_POP_``).

        Returns
        -------
        BlsSignature
            96 bytes, compressed.
        """
        return BlsSignature(_core.bls_sign(self.secret, message))


def bls_verify(public_key: bytes, message: bytes, signature: bytes) -> bool:
    """Return whether a 96-byte signature of a message is valid for a 48-byte public key.

    All inputs may be untrusted. Malformed points, infinity and points outside the subgroups fail.
    """
    return _core.bls_verify(public_key, message, signature)


def bls_aggregate(signatures: Sequence[bytes]) -> BlsSignature:
    """Aggregate untrusted 96-byte signatures of one message, for `bls_verify_aggregate`.

    Raises
    ------
    InvalidKey
        If the list is empty, or a signature is malformed, infinity or outside the subgroup.
    """
    return BlsSignature(_core.bls_aggregate(signatures))


def bls_verify_aggregate(public_keys: Sequence[bytes], message: bytes, signature: bytes) -> bool:
    """Return whether an aggregate signature shows that all the keys signed the message.

    Each key needs a proof of possession. Otherwise an attacker can craft a key that cancels the others.

    All inputs may be untrusted, as for `bls_verify`. An empty key list fails. A key that appears twice must
    have signed twice.
    """
    return _core.bls_verify_aggregate(public_keys, message, signature)


def bls_verify_many(signed: Sequence[tuple[bytes, bytes, bytes]]) -> bool:
    """Verify a batch of signatures in about half the time of verifying each one.

    The check uses a random linear combination, so invalid signatures cancel out with probability 2^-63.

    Parameters
    ----------
    signed
        Untrusted (public key, message, signature) triples, as for `bls_verify`.

    Returns
    -------
    bool
        Whether the batch is non-empty and every signature is valid.
    """
    return _core.bls_verify_many(signed, secrets.token_bytes(32))


def _digest(digest: bytes) -> bytes:
    if len(digest) != HASH_BYTES:
        raise ValueError(f"a digest has {HASH_BYTES} bytes, not {len(digest)}")
    return digest
