"""Saving and loading a development chain's accounts, as the compressed JSON that anvil also uses."""

from __future__ import annotations

import asyncio
import gzip
import zlib
from typing import Any, Final

import msgspec
from msgspec import Raw

from noria.execution.dev.chain import BLOCKS_AT_ONCE_MAX, DevChain
from noria.execution.dev.clock import TIMESTAMP_MAX
from noria.primitives.errors import Error

DUMP_BYTES_MAX: Final = 128 << 20
"""Largest dump after decompression."""
_GZIP_MAGIC: Final = b"\x1f\x8b"


class InvalidDump(Error, ValueError):
    """A dump cannot be loaded. The message gives the reason."""


class _DumpedAccount(msgspec.Struct, frozen=True):
    nonce: int = 0
    balance: str = "0x0"
    code: str = "0x"
    storage: dict[str, str] = {}


class _Head(msgspec.Struct, frozen=True):
    """The number and the time of the block at which a dump was made."""

    number: str | int
    timestamp: str | int


class _Dump(msgspec.Struct, frozen=True):
    """A dump of a development chain, as Noria or anvil writes it."""

    accounts: dict[str, _DumpedAccount]
    head: _Head | None = None
    block: _Head | None = None
    """The head in anvil's dumps. Ours leave it empty, because anvil would then need the blocks."""
    transactions: list[Raw] | None = None


async def dump_state(chain: DevChain) -> bytes:
    """Return the accounts at the head, with the head's number and time."""
    head = chain.head
    accounts = Raw(await chain.accounts_json(head))
    required_by_anvil = {"block": None, "best_block_number": None}
    text = msgspec.json.encode(
        {"accounts": accounts, "head": _Head(head.number, head.timestamp), **required_by_anvil}
    )
    return await asyncio.to_thread(gzip.compress, text, 6, mtime=0)


async def load_state(chain: DevChain, data: bytes) -> None:
    """Mine empty blocks up to a dump's block number and time, and overwrite the accounts that it lists.

    Raises
    ------
    InvalidDump
        If the data is not a dump, is too large, or is too many blocks ahead. The chain is then unchanged.
    """
    # A fork's dump lists only the slots that differ from its upstream node's.
    edits, number, timestamp = await asyncio.to_thread(
        _read, data, "stateDiff" if chain.engine.is_fork else "state"
    )
    missing = number - chain.head.number
    if missing > BLOCKS_AT_ONCE_MAX:
        raise InvalidDump(
            f"the dump is at block {number}, more than {BLOCKS_AT_ONCE_MAX} after this chain's head: "
            "load the dump of a fork into a fork of the same block"
        )
    if missing > 0:
        await chain.mine_blocks(missing - 1, 0)
        await chain.mine(max(timestamp, chain.head.timestamp))
    elif timestamp > chain.now:
        chain.clock.continue_from(timestamp)
    await chain.edit(edits)


def has_transactions(data: bytes) -> bool:
    """Return whether a valid dump has anvil's transactions, which `load_state` skips."""
    return bool(msgspec.json.decode(_decompressed(data), type=_Dump).transactions)


def _read(data: bytes, storage_field: str) -> tuple[dict[str, dict[str, Any]], int, int]:
    """Return a dump's edits, block number and time."""
    try:
        dump = msgspec.json.decode(_decompressed(data), type=_Dump)
        edits = {
            _hex(address, 20): {
                "nonce": hex(_number(account.nonce, 2**64 - 1)),
                "balance": hex(_number(account.balance, 2**256 - 1)),
                "code": "0x" + bytes.fromhex(account.code.removeprefix("0x")).hex(),
                storage_field: {_hex(slot, 32): _hex(value, 32) for slot, value in account.storage.items()},
            }
            for address, account in dump.accounts.items()
        }
        head = dump.head or dump.block or _Head(0, 0)
        return edits, _number(head.number, 2**63 - 1), _number(head.timestamp, TIMESTAMP_MAX)
    except InvalidDump:
        raise
    except (ValueError, RecursionError, zlib.error) as error:
        raise InvalidDump(f"not a result of anvil_dumpState: {str(error)[:200]}") from None


def _decompressed(data: bytes) -> bytes:
    if not data.startswith(_GZIP_MAGIC):
        return data
    stream = zlib.decompressobj(zlib.MAX_WBITS | 16)
    text = stream.decompress(data, DUMP_BYTES_MAX + 1)
    if len(text) > DUMP_BYTES_MAX:
        raise InvalidDump(f"the dump has more than {DUMP_BYTES_MAX} bytes: keep so large a chain with --dir")
    if not stream.eof:
        raise ValueError("the data is cut off")
    return text


def _number(value: str | int, most: int) -> int:
    number = int(value, 16) if isinstance(value, str) else value
    if not 0 <= number <= most:
        raise ValueError(f"{str(value)[:80]} is out of range")
    return number


def _hex(text: str, size: int) -> str:
    return f"0x{_number(text, 256**size - 1):0{2 * size}x}"
