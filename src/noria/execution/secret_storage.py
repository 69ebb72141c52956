"""The ``crypto`` object of a Web3 Secret Storage file, version 3.

eth-keyfile implements the same format with the same ciphers, but importing it takes a second.
"""

import hashlib
import hmac
import secrets
from typing import Any, cast

from noria.primitives.hashes import keccak256


def encrypt(secret: bytes, password: str, scrypt_n: int) -> dict[str, Any]:
    """Encrypt a secret under a key that scrypt derives with work factor `scrypt_n`."""
    parameters = {"dklen": 32, "n": scrypt_n, "r": 8, "p": 1, "salt": secrets.token_hex(16)}
    key = _derive_key("scrypt", parameters, password.encode())
    iv = secrets.token_bytes(16)
    ciphertext = _aes_ctr(key[:16], iv, secret)
    return {
        "cipher": "aes-128-ctr",
        "cipherparams": {"iv": iv.hex()},
        "ciphertext": ciphertext.hex(),
        "kdf": "scrypt",
        "kdfparams": parameters,
        "mac": keccak256(key[16:32] + ciphertext).hex(),
    }


def decrypt(crypto: dict[str, Any], password: str) -> bytes | None:
    """Return the secret, or None if the password is wrong. The caller must limit the work factors.

    Raises
    ------
    KeyError, TypeError, ValueError
        A field is missing or malformed.
    """
    key = _derive_key(crypto["kdf"], crypto["kdfparams"], password.encode())
    ciphertext = _from_hex(_field(crypto, "ciphertext"))
    if not hmac.compare_digest(keccak256(key[16:32] + ciphertext), _from_hex(_field(crypto, "mac"))):
        return None
    return _aes_ctr(key[:16], _from_hex(_field(_field(crypto, "cipherparams"), "iv")), ciphertext)


def _derive_key(kdf: str, parameters: dict[str, Any], password: bytes) -> bytes:
    salt, length = _from_hex(_field(parameters, "salt")), parameters["dklen"]
    if kdf == "pbkdf2":
        digest = str(_field(parameters, "prf")).removeprefix("hmac-")
        return hashlib.pbkdf2_hmac(digest, password, salt, parameters["c"], length)
    # hashlib.scrypt refuses the parameters of the format's own test vector (n = 2**18, r = 1).
    from Crypto.Protocol.KDF import scrypt

    n, r, p = (parameters[name] for name in "nrp")
    return cast("bytes", scrypt(password, salt, length, n, r, p))  # type: ignore[arg-type]  # accepts bytes


def _aes_ctr(key: bytes, iv: bytes, data: bytes) -> bytes:
    from Crypto.Cipher import AES

    # Some wallets omit the leading zeros of the counter.
    return AES.new(key, AES.MODE_CTR, nonce=b"", initial_value=int.from_bytes(iv)).encrypt(data)


def _field(fields: Any, name: str) -> Any:
    """Look a field up in any capitalisation."""
    return {str(key).lower(): value for key, value in dict(fields).items()}[name]


def _from_hex(text: Any) -> bytes:
    if not isinstance(text, str):
        raise TypeError(f"expected hexadecimal text, found {type(text).__name__}")
    return bytes.fromhex(text.lower().removeprefix("0x"))
