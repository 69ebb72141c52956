"""EIP-55 address checksums and the derivation of contract addresses."""

from __future__ import annotations

from noria.primitives import rlp
from noria.primitives.errors import Error
from noria.primitives.hashes import keccak256
from noria.primitives.hexes import parse_data
from noria.primitives.types import ADDRESS_BYTES, HASH_BYTES, UINT64_MAX, Address, Hash32


class WrongChecksum(Error, ValueError):
    """A mixed-case address fails its EIP-55 checksum, probably because of a typing error."""


def checksum_address(address: Address) -> str:
    """Format an address for display, with its EIP-55 checksum.

    Raises
    ------
    ValueError
        If `address` is not 20 bytes.

    Examples
    --------
    >>> checksum_address(Address(bytes.fromhex("f39fd6e51aad88f6f4ce6ab8827279cfffb92266")))
    '0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266'
    """
    if len(address) != ADDRESS_BYTES:
        raise ValueError(f"an address has {ADDRESS_BYTES} bytes, not {len(address)}")
    digits = address.hex()
    mask = keccak256(digits.encode()).hex()
    return "0x" + "".join(
        digit.upper() if bit >= "8" else digit for digit, bit in zip(digits, mask, strict=False)
    )


def parse_address(text: object, *, check_capitals: bool = True) -> Address:
    """Parse an address.

    Parameters
    ----------
    text
        ``0x`` and 40 hexadecimal digits.
    check_capitals
        Whether to verify the EIP-55 checksum of mixed-case text. Text in a single case has no checksum and
        always passes. Use `True` for user input and `False` for JSON-RPC, which does not check in Ethereum.

    Raises
    ------
    InvalidHex
        If `text` is not ``0x`` and 40 digits.
    WrongChecksum
        If the checksum does not match.

    Examples
    --------
    >>> parse_address("0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266").hex()
    'f39fd6e51aad88f6f4ce6ab8827279cfffb92266'
    >>> parse_address("0xF39Fd6e51aad88F6F4ce6aB8827279cffFb92266")
    Traceback (most recent call last):
    noria.primitives.addresses.WrongChecksum: 0xF39Fd6e51aad88F6F4ce6aB8827279cffFb92266 has an invalid...
    """
    address = Address(parse_data(text, size=ADDRESS_BYTES))
    digits = str(text)[2:]
    if check_capitals and digits not in (digits.lower(), digits.upper(), checksum_address(address)[2:]):
        raise WrongChecksum(f"{text} has an invalid EIP-55 checksum: check it for a typing error")
    return address


def create_address(sender: Address, nonce: int) -> Address:
    """Return the address of a contract that `sender` deploys with a transaction or CREATE.

    Parameters
    ----------
    sender
        Address of the deploying account or contract.
    nonce
        The sender's nonce before the creation.

    Raises
    ------
    ValueError
        If `sender` is not 20 bytes or `nonce` does not fit in 64 bits.

    Examples
    --------
    >>> sender = parse_address("0x6ac7ea33f8831ea9dcc53393aaa88b25a785dbf0")
    >>> checksum_address(create_address(sender, 0))
    '0xcd234A471b72ba2F1Ccf0A70FCABA648a5eeCD8d'
    """
    _require(len(sender) == ADDRESS_BYTES, f"an address has {ADDRESS_BYTES} bytes, not {len(sender)}")
    _require(0 <= nonce <= UINT64_MAX, f"a nonce must be between 0 and 2^64 - 1, not {nonce}")
    return Address(keccak256(rlp.encode([sender, rlp.integer_to_bytes(nonce)]))[-ADDRESS_BYTES:])


def create2_address(creator: Address, salt: Hash32, init_code: bytes) -> Address:
    """Return the address of a contract that `creator` deploys with CREATE2 (EIP-1014).

    Parameters
    ----------
    creator
        Address of the deploying contract.
    salt
        32 bytes that the creator chooses.
    init_code
        Code that returns the contract's code.

    Raises
    ------
    ValueError
        If `creator` is not 20 bytes or `salt` is not 32 bytes.

    Examples
    --------
    >>> from noria.primitives.types import ZERO_ADDRESS, ZERO_HASH
    >>> checksum_address(create2_address(ZERO_ADDRESS, ZERO_HASH, bytes(1)))
    '0x4D1A2e2bB4F88F0250f26Ffff098B0b30B26BF38'
    """
    _require(len(creator) == ADDRESS_BYTES, f"an address has {ADDRESS_BYTES} bytes, not {len(creator)}")
    _require(len(salt) == HASH_BYTES, f"a salt has {HASH_BYTES} bytes, not {len(salt)}")
    return Address(keccak256(b"\xff" + creator + salt + keccak256(init_code))[-ADDRESS_BYTES:])


def _require(condition: bool, message: str) -> None:
    if not condition:
        raise ValueError(message)
