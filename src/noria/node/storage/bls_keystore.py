"""Encrypted BLS key files in the EIP-2335 format, compatible with Ethereum staking tools.

The library eth_keyfile reads this format too, but its import would add a second to each start of a node.
"""

from __future__ import annotations

import hashlib
import hmac
import json
import os
import secrets
import unicodedata
import uuid
from pathlib import Path
from typing import Any, Final

import msgspec

from noria.execution.accounts import AesCounter, aes_ctr
from noria.primitives.decoding import UndecodableText, decode_text
from noria.primitives.errors import NodeError
from noria.primitives.keys import BlsSecretKey, InvalidKey
from noria.primitives.system.storage import sync_descriptor

KEYSTORE_BYTES_MAX: Final = 64 << 10
PASSWORD_BYTES_MAX: Final = 4 << 10
SCRYPT_MEMORY_BYTES_MAX: Final = 1 << 30
PBKDF2_ROUNDS_MAX: Final = 10_000_000
ROUNDS: Final = 262_144
KEY_BYTES: Final = 32
VERSION: Final = 4
_CONTROL: Final = {*range(0x20), *range(0x7F, 0xA0)}


class KeystoreError(NodeError):
    """A key file is unusable. The message names the file and the problem."""


class WrongKeystorePassword(KeystoreError):
    """The password does not decrypt the key file."""


class DamagedKeystore(KeystoreError):
    """The file is not an EIP-2335 key file, or its contents are inconsistent."""


class _Module(msgspec.Struct):
    """One step of an EIP-2335 key file: its key derivation, its checksum or its cipher."""

    function: str
    params: dict[str, Any]
    message: str


class _BlsKeystoreCrypto(msgspec.Struct):
    kdf: _Module
    checksum: _Module
    cipher: _Module


class _BlsKeystoreFile(msgspec.Struct):
    """The fields of an EIP-2335 key file that can be checked without its password."""

    crypto: _BlsKeystoreCrypto
    version: int
    pubkey: str = ""


def write_keystore(path: Path, key: BlsSecretKey, password: str, *, rounds: int = ROUNDS) -> None:
    """Encrypt a key into a new file that only its owner can read.

    Parameters
    ----------
    path
        The file to create. It must not exist.
    key, password
        The secret key and the non-empty password that encrypts it.
    rounds
        Number of PBKDF2 iterations. More iterations slow down password guessing.

    Raises
    ------
    KeystoreError
        If the password is empty, or the file exists or cannot be written.
    """
    if not password:
        raise KeystoreError("a key file needs a password: pass a non-empty one")
    document = {
        "crypto": msgspec.to_builtins(_encrypt(key.secret, _password(password), rounds)),
        "description": "noria miner",
        "pubkey": key.public_key.hex(),
        "path": "",
        "uuid": str(uuid.uuid4()),
        "version": VERSION,
    }
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        with os.fdopen(descriptor, "w") as file:
            json.dump(document, file, indent=2)
            file.flush()
            sync_descriptor(file.fileno())
    except FileExistsError:
        raise KeystoreError(f"key file {path}: already exists; keys are never overwritten") from None
    except OSError as error:
        raise KeystoreError(f"key file {path}: cannot be written ({error.strerror})") from error


def read_keystore(path: Path, password: str) -> BlsSecretKey:
    """Decrypt a key file.

    Raises
    ------
    WrongKeystorePassword, DamagedKeystore, KeystoreError
        If the file cannot be read or decrypted. Messages never reveal the key or the password.
    """
    try:
        found = msgspec.json.decode(decode_text(_read(path)), type=_BlsKeystoreFile)
    except (msgspec.MsgspecError, UndecodableText, RecursionError):
        raise DamagedKeystore(f"key file {path}: not an EIP-2335 key file") from None
    if found.version != VERSION:
        raise DamagedKeystore(
            f"key file {path}: version {found.version} is not {VERSION}: "
            + ("keep the file, and update Noria" if found.version > VERSION else "it holds no BLS key")
        )
    _check_work(path, found.crypto.kdf)
    try:
        secret = _decrypt(found.crypto, _password(password))
    except (KeyError, TypeError, ValueError, OverflowError):
        raise DamagedKeystore(f"key file {path}: is damaged") from None
    if secret is None:
        raise WrongKeystorePassword(f"key file {path}: the password does not open it")
    try:
        key = BlsSecretKey(secret)
    except InvalidKey:
        raise DamagedKeystore(f"key file {path}: does not contain a valid BLS key") from None
    if found.pubkey and found.pubkey.removeprefix("0x").lower() != key.public_key.hex():
        raise DamagedKeystore(f"key file {path}: its public key does not match its secret key")
    return key


def read_password_file(path: Path) -> str:
    """Return the first line of a password file.

    Raises
    ------
    KeystoreError
        If the file is unreadable, or its first line is empty, too long or not UTF-8.
    """
    try:
        with path.open("rb") as file:
            line = file.read(PASSWORD_BYTES_MAX + 1).split(b"\n", 1)[0].rstrip(b"\r")
        if not 0 < len(line) <= PASSWORD_BYTES_MAX:
            raise KeystoreError(f"password file {path}: its first line is empty or too long")
        return line.decode()
    except OSError as error:
        raise KeystoreError(f"password file {path}: cannot be read ({error.strerror})") from error
    except UnicodeDecodeError:
        # The cause would show a byte of the password.
        raise KeystoreError(f"password file {path}: is not UTF-8 text") from None


def _read(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            data = file.read(KEYSTORE_BYTES_MAX + 1)
    except OSError as error:
        raise KeystoreError(f"key file {path}: cannot be read ({error.strerror})") from error
    if len(data) > KEYSTORE_BYTES_MAX:
        raise DamagedKeystore(f"key file {path}: is longer than {KEYSTORE_BYTES_MAX} bytes")
    return data


def _check_work(path: Path, kdf: _Module) -> None:
    """Reject a file whose key derivation would use excessive time or memory."""

    def number(name: str) -> int:
        value = kdf.params.get(name)
        if type(value) is not int or value < 1:
            raise DamagedKeystore(f"key file {path}: kdf.{name} must be a positive integer")
        return value

    if kdf.function == "pbkdf2":
        if number("c") > PBKDF2_ROUNDS_MAX:
            raise DamagedKeystore(f"key file {path}: takes more than {PBKDF2_ROUNDS_MAX} rounds to open")
    elif kdf.function == "scrypt":
        if 128 * number("n") * number("r") * number("p") > SCRYPT_MEMORY_BYTES_MAX:
            raise DamagedKeystore(f"key file {path}: takes more than 1 GiB to open")
    else:
        raise DamagedKeystore(f"key file {path}: unknown key derivation {kdf.function!r:.40}")


def _encrypt(secret: bytes, password: bytes, rounds: int) -> _BlsKeystoreCrypto:
    params = {"c": rounds, "dklen": KEY_BYTES, "prf": "hmac-sha256", "salt": secrets.token_hex(32)}
    kdf = _Module("pbkdf2", params, "")
    counter = AesCounter(secrets.token_hex(16))
    key = _derive(kdf, password)
    ciphertext = aes_ctr(key[:16], counter, secret)
    checksum = _Module("sha256", {}, _checksum(key, ciphertext))
    return _BlsKeystoreCrypto(kdf, checksum, _Module("aes-128-ctr", {"iv": counter.iv}, ciphertext.hex()))


def _decrypt(crypto: _BlsKeystoreCrypto, password: bytes) -> bytes | None:
    """Return the secret, or None if the password is wrong."""
    # Some tools leave out the counter's leading zeros.
    counter = AesCounter(_from_hex(crypto.cipher.params["iv"]).rjust(16, b"\0").hex())
    ciphertext = _from_hex(crypto.cipher.message)
    key = _derive(crypto.kdf, password)
    if not hmac.compare_digest(_checksum(key, ciphertext), crypto.checksum.message):
        return None
    return aes_ctr(key[:16], counter, ciphertext)


def _derive(kdf: _Module, password: bytes) -> bytes:
    """Return the start of the derived key. The format uses no more, and `dklen` does not change it."""
    params = kdf.params
    salt = _from_hex(params["salt"])
    if kdf.function == "pbkdf2":
        digest = str(params["prf"]).removeprefix("hmac-")
        return hashlib.pbkdf2_hmac(digest, password, salt, params["c"], KEY_BYTES)
    costs = {name: params[name] for name in ("n", "r", "p")}
    # OpenSSL needs a little more than `_check_work` counts, and refuses a limit of 2 GiB.
    most = 2 * SCRYPT_MEMORY_BYTES_MAX - 1
    return hashlib.scrypt(password, salt=salt, maxmem=most, dklen=KEY_BYTES, **costs)


def _from_hex(text: object) -> bytes:
    if not isinstance(text, str):
        raise TypeError("hexadecimal text is expected")
    return bytes.fromhex(text.lower().removeprefix("0x"))


def _checksum(key: bytes, ciphertext: bytes) -> str:
    return hashlib.sha256(key[16:] + ciphertext).hexdigest()


def _password(text: str) -> bytes:
    """Normalise a password as EIP-2335 requires: NFKD, without control characters."""
    return "".join(c for c in unicodedata.normalize("NFKD", text) if ord(c) not in _CONTROL).encode()
