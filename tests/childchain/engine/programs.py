"""Small contracts, and the genesis state that holds them. The pinned witness sizes depend on this state."""

from typing import Any

from noria._core import keccak256
from tests.childchain.engine.harness import NOR, USERS, account, address, word

OPCODES = {
    "STOP": 0x00, "ADD": 0x01, "SUB": 0x03, "BALANCE": 0x31, "CALLVALUE": 0x34, "CALLDATALOAD": 0x35,
    "CALLDATASIZE": 0x36, "CALLDATACOPY": 0x37, "EXTCODESIZE": 0x3B, "EXTCODECOPY": 0x3C, "EXTCODEHASH": 0x3F,
    "BLOCKHASH": 0x40, "NUMBER": 0x43, "POP": 0x50, "MSTORE": 0x52, "SLOAD": 0x54, "SSTORE": 0x55,
    "JUMPI": 0x57, "GAS": 0x5A, "JUMPDEST": 0x5B, "TLOAD": 0x5C, "TSTORE": 0x5D, "DUP1": 0x80, "DUP2": 0x81,
    "SWAP1": 0x90, "LOG0": 0xA0, "CALL": 0xF1, "CALLCODE": 0xF2, "RETURN": 0xF3,
    "DELEGATECALL": 0xF4, "CREATE2": 0xF5, "STATICCALL": 0xFA, "REVERT": 0xFD, "INVALID": 0xFE,
    "SELFDESTRUCT": 0xFF, "RETURNDATASIZE": 0x3D, "RETURNDATACOPY": 0x3E,
}  # fmt: skip


def assemble(source: str) -> bytes:
    """Translate opcodes, and numbers to push."""
    code = b""
    for token in source.split():
        if token in OPCODES:
            code += bytes([OPCODES[token]])
        else:
            number = word(int(token, 0)).lstrip(b"\0")
            code += bytes([0x5F + len(number)]) + number
    return code


def countdown(body: str, end: str = "") -> bytes:
    """Run ``body`` with each number from the first word of calldata down to 1 on the stack."""
    return assemble(f"0 CALLDATALOAD JUMPDEST {body} 1 SWAP1 SUB DUP1 2 JUMPI {end}")


def arguments(*values: int | bytes) -> bytes:
    return b"".join(map(word, values))


WRITE = "32 CALLDATALOAD DUP2 SSTORE"
FIRST_LARGE = 0x10000
LARGE = [(FIRST_LARGE + number).to_bytes(20) for number in range(1, 21)]
"""Accounts with different codes of the largest size."""

CODES = {
    "reader": countdown("DUP1 SLOAD POP"),
    "writer": countdown(WRITE),
    "twin": countdown(WRITE),
    "reverter": countdown(WRITE, "0 0 REVERT"),
    "historian": countdown("DUP1 NUMBER SUB BLOCKHASH POP"),
    "sizer": countdown(f"DUP1 {FIRST_LARGE} ADD EXTCODESIZE POP"),
    "burner": countdown(f"DUP1 {FIRST_LARGE} ADD EXTCODESIZE POP", "INVALID"),
    "invalid": assemble("INVALID"),
    "recorder": assemble("0 CALLDATALOAD BLOCKHASH 0 SSTORE"),
    "messy": assemble(f"0 TLOAD 1 ADD DUP1 0 TSTORE 0 SSTORE 0 0 LOG0 {FIRST_LARGE + 1} EXTCODESIZE"),
    "factory": assemble("CALLDATASIZE 0 0 CALLDATACOPY 0 CALLDATASIZE 0 0 CREATE2"),
    # These apply one opcode to the address in the calldata.
    "BALANCE": assemble("0 CALLDATALOAD BALANCE"),
    "EXTCODEHASH": assemble("0 CALLDATALOAD EXTCODEHASH"),
    "EXTCODECOPY": assemble("0 0 0 0 CALLDATALOAD EXTCODECOPY"),
    "CALL": assemble("0 0 0 0 CALLVALUE 0 CALLDATALOAD GAS CALL"),
    "CALLCODE": assemble("0 0 0 0 0 0 CALLDATALOAD GAS CALLCODE"),
    "DELEGATECALL": assemble("0 0 0 0 0 CALLDATALOAD GAS DELEGATECALL"),
    "STATICCALL": assemble("0 0 0 0 0 CALLDATALOAD GAS STATICCALL"),
    "SELFDESTRUCT": assemble("0 CALLDATALOAD SELFDESTRUCT"),
}
SLOTS = {"reader": 6000, "writer": 500, "twin": 500, "reverter": 40}
"""How many slots, from slot 1 on, hold the value 1."""

DEEP = address("deep")
DELEGATED = address("delegated")


def neighbours(target: bytes) -> list[bytes]:
    """Return addresses that fill the first three branches on the path to an account, and part of the next."""
    path = keccak256(target).hex()
    found = {}
    for number in range(2**20, 2**20 + 30_000):
        candidate = number.to_bytes(20)
        key = keccak256(candidate).hex()
        length = 1
        while key[:length] == path[:length]:
            length += 1
        found[key[:length]] = candidate
    return list(found.values())


def genesis_accounts() -> dict[bytes, Any]:
    accounts = dict.fromkeys([DEEP, *neighbours(DEEP), *map(address, range(300))], account(balance=1))
    accounts |= dict.fromkeys(USERS, account(balance=NOR))
    accounts[DELEGATED] = account(b"\xef\x01\x00" + LARGE[0])
    for index, owner in enumerate(LARGE, 1):
        accounts[owner] = account(assemble("STOP").ljust(24_576, bytes([index])))
    for name, code in CODES.items():
        accounts[address(name)] = account(code, dict.fromkeys(range(1, SLOTS.get(name, 0) + 1), 1), balance=1)
    return accounts
