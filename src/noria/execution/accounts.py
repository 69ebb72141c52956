"""Signing accounts: encrypted key files, and the well-known keys of a development chain.

A keystore is a folder of files in the Web3 Secret Storage format, version 3, which geth and wallets also use.
Key derivation is deliberately slow: it takes about a second.
"""

import hashlib
import hmac
import json
import os
import re
import secrets
import sys
import uuid
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

import msgspec

from noria._core import InvalidKey, private_key_address
from noria.primitives.addresses import checksum_address, parse_address
from noria.primitives.decoding import decode_text
from noria.primitives.disk.files import PRIVATE, write_atomically
from noria.primitives.errors import Error
from noria.primitives.hashes import keccak256
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address

if TYPE_CHECKING:
    from eth_account import Account

DEV_MNEMONIC: Final = "test test test test test test test test test test test junk"
"""This mnemonic is public. Money sent to its accounts on a public network is lost."""
DEV_ACCOUNTS: Final = 10
MAX_DEV_ACCOUNTS: Final = 1000
DERIVATION_PATH: Final = "m/44'/60'/0'/0/{index}"
"""The BIP-44 path that wallets use for Ethereum accounts."""
_DEV_KEYS: Final = (
    "ac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80",
    "59c6995e998f97a5a0044966f0945389dc9e86dae88c7a8412f4603b6b78690d",
    "5de4111afa1a4b94908f83103eb1f1706367c2e68ca870fc3fb9a804cdab365a",
    "7c852118294e51e653712a81e05800f419141751be58f605c371e15141b007a6",
    "47e179ec197488593b187f80a00eb0da91f1b9d0b13f8733639f19c30a34926a",
    "8b3a350cf5c34c9194ca85829a2df0ec3153be0318b5e2d3348e872092edffba",
    "92db14e403b83dfe3df233f83dfa3a0d7096f21ca9b0d6d6b8d88b2b4ec1564e",
    "4bbbf85ce3377467afe5d46f804f221813b2bb87f24d81f60f1fcdbf7cbf4356",
    "dbda1821b80551c9d65939329250298aa3472ba22feea921c0cf5d620ea67b97",
    "2a871d0798f97d79848a013d4936a73bf4cc922c825d33c1cf7073dff6d409c6",
)
"""The first keys of `DEV_MNEMONIC`. Importing the library that derives them takes over a second."""

SCRYPT_N: Final = 262_144
"""Work factor of new key files: 256 MiB of memory for about a second."""
MAX_KEY_FILE_BYTES: Final = 64 * 1024
_MAX_SCRYPT_MEMORY_BYTES: Final = 1 << 30
_MAX_PBKDF2_ROUNDS: Final = 10_000_000
_FILE_NAME: Final = re.compile(r"UTC--.*--([0-9a-fA-F]{40})")


class AccountError(Error):
    """An account or its key file is unusable. The one-line message gives the remedy."""


class WrongPassword(AccountError):
    """The password does not decrypt the key file."""


class EmptyPassword(AccountError):
    """A new key file needs a password."""


class UnknownAccount(AccountError):
    """The keystore has no key file for this address."""


class DuplicateAccount(AccountError):
    """The keystore already has a key file for this address."""


class CorruptKeyFile(AccountError):
    """The key file is malformed or damaged, or its work factor is excessive."""


class InvalidPrivateKey(AccountError):
    """The value is not a secp256k1 private key."""


class InvalidMnemonic(AccountError):
    """The words are not a BIP-39 mnemonic."""


class KeystoreUnavailable(AccountError):
    """The keystore folder cannot be read or written."""


@dataclass(frozen=True, slots=True)
class StoredAccount:
    """An account with a key file."""

    address: Address
    path: Path


@dataclass(frozen=True, slots=True)
class DevAccount:
    """An account with a publicly known key."""

    address: Address
    private_key: bytes

    def __repr__(self) -> str:
        """Omit the key, because representations end up in logs."""
        return f"DevAccount({checksum_address(self.address)})"


class Keystore:
    """A folder of encrypted key files, one per account.

    The keystore caches nothing, so several processes can share the folder.

    Parameters
    ----------
    directory
        Folder of the key files. The first write creates it, readable only by its owner.
    scrypt_n
        Work factor of new files, a power of two.

    Examples
    --------
    >>> keystore = Keystore(Path("keystore"))
    >>> account = keystore.create("correct horse battery staple")
    >>> private_key = keystore.unlock(account.address, "correct horse battery staple")
    """

    def __init__(self, directory: Path, *, scrypt_n: int = SCRYPT_N) -> None:
        self._directory = directory
        self._scrypt_n = scrypt_n

    def list(self) -> list[StoredAccount]:
        """Return the accounts, oldest file first. Skip files that are not named like key files.

        Raises
        ------
        KeystoreUnavailable
            The folder exists and cannot be read.
        """
        try:
            names = sorted(os.listdir(self._directory))  # noqa: PTH208 - sorted names, not paths
        except FileNotFoundError:
            return []
        except OSError as error:
            raise KeystoreUnavailable(
                f"keystore {self._directory} cannot be read ({error.strerror}): check its owner"
            ) from error
        matches = ((name, _FILE_NAME.fullmatch(name)) for name in names)
        return [
            StoredAccount(Address(bytes.fromhex(match[1])), self._directory / name)
            for name, match in matches
            if match is not None
        ]

    def create(self, password: str) -> StoredAccount:
        """Create an account and write its key file.

        Raises
        ------
        EmptyPassword, KeystoreUnavailable
        """
        return self.import_key(PrivateKey.generate().secret, password)

    def import_key(self, private_key: bytes, password: str) -> StoredAccount:
        """Write a key file for an existing private key.

        Raises
        ------
        InvalidPrivateKey, EmptyPassword, DuplicateAccount, KeystoreUnavailable
        """
        address = key_address(private_key)
        if not password:
            raise EmptyPassword("the password is empty: choose one, it is all that protects the key file")
        if any(account.address == address for account in self.list()):
            raise DuplicateAccount(f"account {checksum_address(address)} is already in {self._directory}")

        crypto = msgspec.to_builtins(_encrypt(private_key, password, self._scrypt_n))
        content = {"address": address.hex(), "crypto": crypto, "id": str(uuid.uuid4()), "version": 3}
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H-%M-%S.%f000Z")
        path = self._directory / f"UTC--{now}--{address.hex()}"
        self._write(path, json.dumps(content).encode())
        return StoredAccount(address, path)

    def unlock(self, address: bytes, password: str) -> bytes:
        """Return the private key of ``address``, 32 bytes.

        Raises
        ------
        UnknownAccount, WrongPassword, CorruptKeyFile, KeystoreUnavailable
        """
        for account in self.list():
            if account.address == address:
                private_key = decrypt_key_file(_read(account.path), password, name=str(account.path))
                if private_key_address(private_key) != address:
                    raise CorruptKeyFile(f"{account.path} holds another account's key: check its name")
                return private_key
        raise UnknownAccount(
            f"no key file for {checksum_address(Address(address))} in {self._directory}: noria account list"
        )

    def _write(self, path: Path, data: bytes) -> None:
        """Write a file atomically, readable only by its owner."""
        try:
            self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_atomically(path, data, sync="folder", mode=PRIVATE, shared=True)
        except OSError as error:
            raise KeystoreUnavailable(
                f"keystore {self._directory} cannot be written ({error.strerror}): nothing was stored"
            ) from error


def key_address(private_key: bytes) -> Address:
    """Return the address of a private key; raise `InvalidPrivateKey`."""
    try:
        return Address(private_key_address(private_key))
    except (InvalidKey, ValueError) as error:
        raise InvalidPrivateKey(
            "not a private key: expected 32 bytes, above 0 and below the curve order"
        ) from error


def parse_private_key(text: str) -> bytes:
    """Parse a private key: 64 hexadecimal digits, with or without ``0x``.

    Error messages never contain the text.
    """
    digits = text.strip().removeprefix("0x")
    if not re.fullmatch(r"[0-9a-fA-F]{64}", digits):
        raise InvalidPrivateKey("not a private key: 64 hexadecimal digits are needed, with or without 0x")
    private_key = bytes.fromhex(digits)
    key_address(private_key)
    return private_key


def decrypt_key_file(data: bytes, password: str, *, name: str = "the key file") -> bytes:
    """Decrypt the content of a version 3 key file and return the private key.

    Raises
    ------
    WrongPassword, CorruptKeyFile
    """
    _check_key_file(data, name)
    try:
        content = json.loads(data)
        try:
            crypto = msgspec.convert(content["crypto"], _UsualCrypto)
        except msgspec.ValidationError:
            return bytes(load_eth_account().decrypt(content, password))
        return _decrypt(crypto, password)
    except Exception as error:
        # eth_account raises a plain ValueError for a wrong password too. Only the text differs.
        if isinstance(error, ValueError) and "MAC mismatch" in str(error):
            raise WrongPassword(f"wrong password for {name}") from error
        # For a damaged file, eth_account passes on arbitrary exceptions from its dependencies.
        raise CorruptKeyFile(f"{name} is damaged: {_one_line(error)}") from error


def dev_accounts(count: int = DEV_ACCOUNTS, mnemonic: str = DEV_MNEMONIC) -> list[DevAccount]:
    """Derive the accounts of a development chain (`DERIVATION_PATH`, from index 0).

    Raises
    ------
    InvalidMnemonic
        The words are not a BIP-39 mnemonic.
    ValueError
        ``count`` is not between 0 and `MAX_DEV_ACCOUNTS`.
    """
    if not 0 <= count <= MAX_DEV_ACCOUNTS:
        raise ValueError(f"cannot derive {count} accounts: choose 0 to {MAX_DEV_ACCOUNTS}")
    if mnemonic == DEV_MNEMONIC and count <= len(_DEV_KEYS):
        return [DevAccount(key_address(key), key) for key in map(bytes.fromhex, _DEV_KEYS[:count])]
    load_eth_account()
    from eth_account.hdaccount import key_from_seed, seed_from_mnemonic
    from eth_utils.exceptions import ValidationError

    try:
        seed = seed_from_mnemonic(mnemonic, "")
    except (ValidationError, ValueError) as error:
        raise InvalidMnemonic("invalid BIP-39 mnemonic: check its words and their order") from error
    keys = [bytes(key_from_seed(seed, DERIVATION_PATH.format(index=index))) for index in range(count)]
    return [DevAccount(key_address(key), key) for key in keys]


def load_eth_account() -> "type[Account]":
    """Import eth_account lazily, because the import takes almost a second.

    One of its dependencies raises the process's recursion limit a hundredfold. Deeply nested untrusted input
    would then crash the process instead of raising `RecursionError`, so this function restores the limit.
    """
    limit = sys.getrecursionlimit()
    try:
        from eth_account import Account
    finally:
        sys.setrecursionlimit(limit)
    return Account


# ---------------------------------------------------------------- the usual key file

Hex = Annotated[str, msgspec.Meta(pattern=r"^([0-9a-f]{2})+\Z")]


class _Scrypt(msgspec.Struct):
    """The parameters of a key file's scrypt derivation."""

    dklen: Literal[32]
    n: int
    r: Literal[8]
    p: int
    salt: Hex


class AesCounter(msgspec.Struct):
    """The parameters of a key file's AES-CTR cipher: its initial counter."""

    iv: Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{32}\Z")]


class _UsualCrypto(msgspec.Struct):
    """What Noria and geth write. Only other key files need eth_account, which is slow to import."""

    cipher: Literal["aes-128-ctr"]
    cipherparams: AesCounter
    ciphertext: Hex
    kdf: Literal["scrypt"]
    kdfparams: _Scrypt
    mac: Hex


def _encrypt(private_key: bytes, password: str, n: int) -> _UsualCrypto:
    scrypt = _Scrypt(32, n, 8, 1, secrets.token_hex(16))
    counter = AesCounter(secrets.token_hex(16))
    key = _derive(scrypt, password)
    ciphertext = aes_ctr(key[:16], counter, private_key)
    mac = keccak256(key[16:] + ciphertext)
    return _UsualCrypto("aes-128-ctr", counter, ciphertext.hex(), "scrypt", scrypt, mac.hex())


def _decrypt(crypto: _UsualCrypto, password: str) -> bytes:
    key = _derive(crypto.kdfparams, password)
    ciphertext = bytes.fromhex(crypto.ciphertext)
    if not hmac.compare_digest(keccak256(key[16:] + ciphertext).hex(), crypto.mac):
        raise ValueError("MAC mismatch")
    return aes_ctr(key[:16], crypto.cipherparams, ciphertext)


def _derive(scrypt: _Scrypt, password: str) -> bytes:
    salt = bytes.fromhex(scrypt.salt)
    most = 2 * _MAX_SCRYPT_MEMORY_BYTES - 1
    return hashlib.scrypt(
        password.encode(), salt=salt, n=scrypt.n, r=scrypt.r, p=scrypt.p, maxmem=most, dklen=scrypt.dklen
    )


def aes_ctr(key: bytes, counter: AesCounter, data: bytes) -> bytes:
    """Encrypt or decrypt with the cipher of key files."""
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

    return Cipher(algorithms.AES(key), modes.CTR(bytes.fromhex(counter.iv))).encryptor().update(data)


# ---------------------------------------------------------------- untrusted key files


class _KeyFileCrypto(msgspec.Struct):
    """The cipher and the key derivation that a key file names."""

    cipher: str
    kdf: str
    kdfparams: dict[str, Any]


class _KeyFile(msgspec.Struct):
    """The fields of a key file that can be checked without its password."""

    version: int
    crypto: _KeyFileCrypto
    address: str = ""


def _read(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            return file.read(MAX_KEY_FILE_BYTES + 1)
    except OSError as error:
        raise KeystoreUnavailable(f"{path} cannot be read ({error.strerror}): check its owner") from error


def _check_key_file(data: bytes, name: str) -> None:
    """Reject malformed key files, and work factors that would exhaust memory or take hours."""
    if len(data) > MAX_KEY_FILE_BYTES:
        raise CorruptKeyFile(f"{name} is larger than {MAX_KEY_FILE_BYTES} bytes: not a key file")
    try:
        file = msgspec.json.decode(decode_text(data), type=_KeyFile)
        if file.address:
            parse_address("0x" + file.address.removeprefix("0x"), check_capitals=False)
    except (ValueError, RecursionError) as error:
        raise CorruptKeyFile(f"{name} is not a version 3 key file: {_one_line(error)}") from error
    if file.version != 3:
        raise CorruptKeyFile(f"{name} has version {file.version}: only version 3 is supported")
    parameters = file.crypto.kdfparams
    if file.crypto.kdf == "scrypt":
        n, r, p = (_positive(parameters, key, name) for key in ("n", "r", "p"))
        if 128 * n * r > _MAX_SCRYPT_MEMORY_BYTES or p > 16:
            raise CorruptKeyFile(f"{name} asks for too much work (scrypt n={n}, r={r}, p={p})")
    elif file.crypto.kdf == "pbkdf2":
        if (rounds := _positive(parameters, "c", name)) > _MAX_PBKDF2_ROUNDS:
            raise CorruptKeyFile(f"{name} asks for too much work (pbkdf2 c={rounds})")
    else:
        raise CorruptKeyFile(f"{name} uses the unsupported key derivation {_one_line(file.crypto.kdf)}")
    if not 32 <= _positive(parameters, "dklen", name) <= 1024:
        raise CorruptKeyFile(f"{name} has a dklen that is not between 32 and 1024")


def _positive(parameters: dict[str, Any], key: str, name: str) -> int:
    value = parameters.get(key)
    if type(value) is not int or not 0 < value < 2**63:
        raise CorruptKeyFile(f"{name} has no usable {key} in its kdfparams")
    return value


def _one_line(value: object) -> str:
    return ascii(str(value)[:120]).strip("'\"")
