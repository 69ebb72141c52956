"""The state of another chain at one block, fetched account by account and slot by slot."""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import msgspec
import structlog
from msgspec import Raw

from noria._core import UpstreamFailure, keccak256
from noria.execution.spec.chain_spec import ChainSpec
from noria.node.dev.forking.blocks import (
    ForkedBlock,
    bounded,
    digits,
    fetch_blob_base_fee,
    fetch_block,
    fetch_block_hash,
    read_answer,
    word,
)
from noria.node.dev.forking.replay import Replay
from noria.node.dev.forking.upstream import UpstreamNode, UpstreamRefusal
from noria.primitives.disk.databases import Migrations, open_database
from noria.primitives.disk.storage_faults import NewerData
from noria.primitives.hexes import format_data
from noria.work.folders import cache_folder

CACHE_FOLDER: Final = "forks"
ARB_SYS: Final = (0x64).to_bytes(20)
_CODE_BYTES_MAX: Final = 1 << 20


class ForkedState:
    """The state of another chain at one block, which the engine reads on demand.

    It implements `noria._core.Upstream`. All methods block, and raise `UpstreamFailure`.

    Parameters
    ----------
    node
        The node that has the state. `close` closes it, as does a failure here.
    number
        The block to fork; by default the node's newest. A negative number counts back from that.
    transaction
        Fork the parent of this transaction's block instead. The caller must run `replay`.
    cache
        Whether to keep the state of a given block on disk. The newest block is not worth it: it soon changes.
    """

    def __init__(
        self, node: UpstreamNode, number: int | None, *, cache: bool = True, transaction: bytes | None = None
    ) -> None:
        self.node = node
        try:
            self.replay = None if transaction is None else Replay(node, transaction)
            later = [] if self.replay is None else [self.replay.block]
            number = later[0].number - 1 if later else number
            self.block = block = fetch_block(node, number)
            self._reference = _reference(node, block)
            self._blob_base_fees = [fetch_blob_base_fee(node, one) for one in (block, *later)]
            # Arbitrum's nodes show an invalid opcode as the code of their precompiles.
            self.is_arbitrum = block.l1_number is not None and self._fetch_account(ARB_SYS)[40:] == b"\xfe"
        except BaseException:
            node.close()
            raise
        is_fixed = number is not None and number >= 0
        self._cache = StateCache(_cache_path(block) if cache and is_fixed else None)

    def close(self) -> None:
        """Close the connections and the cache."""
        self.node.close()
        self._cache.close()

    def use(self, node: UpstreamNode) -> None:
        """Continue with another node, which must have the same block."""
        other = ForkedState(node, self.block.number, cache=False)
        if other.block != self.block:
            node.close()
            raise UpstreamFailure(f"{node.origin} has another block {self.block.number}: use anvil_reset")
        old = self.node
        self.node = node
        self._reference = other._reference
        old.close()

    def engine_json(self, spec: ChainSpec) -> bytes:
        """Return the genesis of an engine on this fork: the rules of `spec`, and none of its accounts."""
        genesis = msgspec.json.decode(spec.engine_json())
        block = self.block
        base: dict[str, Any] = {
            "number": block.number,
            "hash": format_data(block.hash),
            "gas_used": block.gas_used,
        }
        if max(self._blob_base_fees) > 1:
            base["blob_base_fees"] = self._blob_base_fees
        if self.is_arbitrum:
            base["evm_number"] = block.l1_number
        changes = {
            "alloc": {},
            "forks": [fork | {"contracts": {}} for fork in genesis.get("forks", [])],
            "base": base,
            "base_fee_per_gas": block.base_fee,
            "fee_recipient": format_data(block.fee_recipient),
            "prev_randao": format_data(block.prev_randao),
        }
        return msgspec.json.encode(genesis | changes)

    def account(self, address: bytes) -> tuple[int, bytes, bytes]:
        """Return the nonce, the balance in 32 bytes, and the code."""
        found = self._cache.get(b"a" + address, lambda: self._fetch_account(address))
        code = _arb_sys(self.block) if self.is_arbitrum and address == ARB_SYS else found[40:]
        return int.from_bytes(found[:8]), found[8:40], code

    def _fetch_account(self, address: bytes) -> bytes:
        params = (format_data(address), self._reference)
        calls = [(method, params) for method in ("eth_getTransactionCount", "eth_getBalance", "eth_getCode")]
        nonce, balance, code = self.node.ask_all(calls)
        return read_answer(self.node, "account", lambda: word(nonce, 8) + word(balance, 32) + _code(code))

    def slot(self, address: bytes, slot: bytes) -> bytes:
        """Return the 32 bytes of a storage slot."""

        def fetch() -> bytes:
            value = self.node.ask(
                "eth_getStorageAt", (format_data(address), format_data(slot), self._reference)
            )
            return read_answer(self.node, "slot", lambda: word(value, 32))

        return self._cache.get(b"s" + address + slot, fetch)

    def block_hash(self, number: int) -> bytes:
        """Return the hash of an earlier block."""
        return self._cache.get(b"h" + number.to_bytes(8), lambda: fetch_block_hash(self.node, number))


def _cache_path(block: ForkedBlock) -> Path:
    return cache_folder() / CACHE_FOLDER / f"{block.chain_id}-{block.number}-{block.hash.hex()}.sqlite"


def _arb_sys(block: ForkedBlock) -> bytes:
    """Return code that answers ``arbBlockNumber()`` with ``NUMBER`` plus an offset, and reverts otherwise."""
    offset = (block.number - (block.l1_number or 0)) % 2**256
    selector = keccak256(b"arbBlockNumber()")[:4]
    return bytes.fromhex(f"5f3560e01c63{selector.hex()}146011575f5ffd5b7f{offset:064x}43015f5260205ff3")


def _reference(node: UpstreamNode, block: ForkedBlock) -> Any:
    """Return the block parameter for reads: the hash, which survives a reorganisation, or else the number."""
    for reference in ({"blockHash": format_data(block.hash)}, hex(block.number)):
        try:
            node.ask("eth_getBalance", (format_data(bytes(20)), reference))
        except UpstreamRefusal as refusal:
            reason = refusal
        else:
            return reference
    raise UpstreamFailure(
        f"no state of block {block.number}; fork a newer block or an archive node: {reason}"
    )


def _code(answer: Raw) -> bytes:
    code = bytes.fromhex(digits(answer))
    bounded(len(code), 0, _CODE_BYTES_MAX)
    return code


# The parts of one block's state that were fetched before, in a file that several nodes can share.


MIGRATIONS: Final[Migrations] = {
    1: "CREATE TABLE IF NOT EXISTS parts (key BLOB PRIMARY KEY, value BLOB NOT NULL)"
}

_log = structlog.get_logger(__name__)


class StateCache:
    """A file of the accounts, slots and block hashes that a fork has fetched. Thread-safe.

    If the file is unusable, the cache warns once and keeps nothing.

    Parameters
    ----------
    path
        The SQLite file, created if missing; ``None`` for no cache.
    """

    def __init__(self, path: Path | None) -> None:
        self._path = path
        self._lock = threading.Lock()
        self._database: sqlite3.Connection | None = None
        if path is None:
            return
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            self._database = open_database(path, MIGRATIONS, synchronous="NORMAL")
        except (OSError, sqlite3.Error) as error:
            self._give_up(error)
        except NewerData as error:
            _log.warning("fork_cache_unusable", error=str(error))

    def get(self, key: bytes, fetch: Callable[[], bytes]) -> bytes:
        """Return the stored value, or fetch and store it."""
        found = self._execute("SELECT value FROM parts WHERE key = ?", key)
        if found is None:
            found = fetch()
            self._execute("INSERT OR IGNORE INTO parts VALUES (?, ?)", key, found)
        return found

    def close(self) -> None:
        """Close the file. Later values are fetched and not stored."""
        with self._lock:
            self._close()

    def _close(self) -> None:
        if self._database is not None:
            self._database.close()
            self._database = None

    def _execute(self, statement: str, *values: bytes) -> bytes | None:
        with self._lock:
            if self._database is None:
                return None
            try:
                row = self._database.execute(statement, values).fetchone()
            except sqlite3.Error as error:
                self._give_up(error)
                return None
            return None if row is None else bytes(row[0])

    def _give_up(self, error: Exception) -> None:
        _log.warning("fork_cache_unusable", path=str(self._path), error=str(error), remedy="delete the file")
        self._close()
