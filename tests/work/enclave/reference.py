"""A second implementation of docs/protocol/enclave-formats.md on `cryptography`, to check the Rust code."""

import hmac
import math
import os

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCMSIV, ChaCha20Poly1305
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF, HKDFExpand

from noria.primitives.hashes import blake3

NONCE = bytes(12)
KEM = b"HPKE-v1KEM\x00\x20"
SUITE = b"HPKE-v1HPKE\x00\x20\x00\x01\x00\x03"


def derive(secret, info):
    return HKDF(SHA256(), 32, None, info).derive(secret)


def encrypt(key, text, aad=None):
    return AESGCMSIV(key).encrypt(NONCE, text, aad)


def padded(data):
    length = max(8 + len(data), 4096)
    exponent = math.floor(math.log2(length))
    mask = 2 ** (exponent - math.floor(math.log2(exponent)) - 1) - 1
    return (len(data).to_bytes(8) + data).ljust((length + mask) & ~mask, b"\0")


def packed(manifest, chunks):
    return len(manifest).to_bytes(4) + manifest + b"".join(chunks)


def folder_text(data):
    return b"\1" + padded(data)[1:]


def part(secret, text, aad, part_id=None):
    part_id = part_id or os.urandom(16)
    body = encrypt(derive(secret, b"part" + part_id), text, aad)
    return part_id + len(body).to_bytes(4) + body


def unit(secret, texts, fuel_limit, ids=None):
    """Seal texts that are already padded."""
    ids, sealed = iter(ids or ()), b""
    for text in texts:
        sealed += part(secret, text, blake3(sealed), next(ids, None))
    return sealed + part(secret, b"", blake3(sealed) + b"end" + fuel_limit.to_bytes(8), next(ids, None))


def result(secret, label, unit_id, data):
    return encrypt(derive(secret, label + unit_id), padded(data))


def key_info(genesis_root, job, signer, program):
    return b"noria/job-key/1" + genesis_root + job.to_bytes(8) + signer + program


def _schedule(private, other, context, info):
    """RFC 9180, sections 4.1 and 5.1, in base mode."""

    def extract(salt, text):
        return hmac.digest(salt, text, "sha256")

    def expand(key, text, length):
        return HKDFExpand(SHA256(), length, length.to_bytes(2) + text).derive(key)

    agreed = private.exchange(X25519PublicKey.from_public_bytes(other))
    shared = expand(extract(b"", KEM + b"eae_prk" + agreed), KEM + b"shared_secret" + context, 32)
    bound = b"\0" + extract(b"", SUITE + b"psk_id_hash") + extract(b"", SUITE + b"info_hash" + info)
    secret = extract(shared, SUITE + b"secret")
    key, nonce = expand(secret, SUITE + b"key" + bound, 32), expand(secret, SUITE + b"base_nonce" + bound, 12)
    return ChaCha20Poly1305(key), nonce


def hpke_seal(public, info, text):
    private = X25519PrivateKey.generate()
    encapsulated = private.public_key().public_bytes_raw()
    cipher, nonce = _schedule(private, public, encapsulated + public, info)
    return encapsulated + cipher.encrypt(nonce, text, None)


def hpke_open(private, info, sealed, aad=None):
    cipher, nonce = _schedule(
        private, sealed[:32], sealed[:32] + private.public_key().public_bytes_raw(), info
    )
    return cipher.decrypt(nonce, sealed[32:], aad)
