"""The state of another chain at one block, fetched account by account and slot by slot."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec
from msgspec import Raw

from noria._core import UpstreamFailure
from noria.execution.dev_clock import TIMESTAMP_MAX
from noria.execution.spec import DEV_BASE_FEE, MAX_CHAIN_ID, ChainSpec
from noria.node.forking.cache import StateCache
from noria.node.forking.upstream import UpstreamNode, UpstreamRefusal
from noria.primitives.hexes import format_data
from noria.work.folders import cache_folder

CACHE_FOLDER: Final = "forks"
_CODE_BYTES_MAX: Final = 1 << 20
_NUMBER_MAX: Final = 2**62

T = TypeVar("T")


@dataclass(frozen=True, slots=True, kw_only=True)
class ForkedBlock:
    """The chain and the header at which a fork starts. The base fee is in wei per gas."""

    chain_id: int
    number: int
    hash: bytes
    timestamp: int
    gas_limit: int
    gas_used: int
    base_fee: int


class ForkedState:
    """Implements `noria._core.Upstream`. All methods block, and raise `UpstreamFailure`.

    Parameters
    ----------
    node
        The node that has the state. `close` closes it, as does a failure here.
    number
        The block to fork; by default the node's newest.
    cache
        Whether to keep the state of a given block on disk. The newest block is not worth it: it soon changes.
    """

    def __init__(self, node: UpstreamNode, number: int | None, *, cache: bool = True) -> None:
        self.node = node
        try:
            self.block = block = _block(node, number)
            self._reference = _reference(node, block)
        except BaseException:
            node.close()
            raise
        self._cache = StateCache(_cache_path(block) if cache and number is not None else None)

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
        old, self.node, self._reference = self.node, node, other._reference
        old.close()

    def engine_json(self, spec: ChainSpec) -> bytes:
        """Return the genesis of an engine on this fork: the rules of `spec`, and none of its accounts."""
        genesis = msgspec.json.decode(spec.engine_json())
        block = self.block
        base = {"number": block.number, "hash": format_data(block.hash), "gas_used": block.gas_used}
        forks = [fork | {"contracts": {}} for fork in genesis.get("forks", [])]
        changes = {"alloc": {}, "forks": forks, "base": base, "base_fee_per_gas": block.base_fee}
        return msgspec.json.encode(genesis | changes)

    def account(self, address: bytes) -> tuple[int, bytes, bytes]:
        """Return the nonce, the balance in 32 bytes, and the code."""

        def fetch() -> bytes:
            params = (format_data(address), self._reference)
            calls = [
                (method, params) for method in ("eth_getTransactionCount", "eth_getBalance", "eth_getCode")
            ]
            nonce, balance, code = self.node.ask_all(calls)
            return _read(self.node, "account", lambda: _word(nonce, 8) + _word(balance, 32) + _code(code))

        found = self._cache.get(b"a" + address, fetch)
        return int.from_bytes(found[:8]), found[8:40], found[40:]

    def slot(self, address: bytes, slot: bytes) -> bytes:
        """Return the 32 bytes of a storage slot."""

        def fetch() -> bytes:
            value = self.node.ask(
                "eth_getStorageAt", (format_data(address), format_data(slot), self._reference)
            )
            return _read(self.node, "slot", lambda: _word(value, 32))

        return self._cache.get(b"s" + address + slot, fetch)

    def block_hash(self, number: int) -> bytes:
        """Return the hash of an earlier block."""
        return self._cache.get(b"h" + number.to_bytes(8), lambda: _block_hash(self.node, number))


class _Header(msgspec.Struct, frozen=True, rename="camel"):
    number: Raw
    hash: Raw
    timestamp: Raw
    gas_limit: Raw
    gas_used: Raw
    base_fee_per_gas: str | None = None


def _cache_path(block: ForkedBlock) -> Path:
    return cache_folder() / CACHE_FOLDER / f"{block.chain_id}-{block.number}-{block.hash.hex()}.sqlite"


def _header(node: UpstreamNode, number: int | None) -> _Header:
    answer = node.ask("eth_getBlockByNumber", ("latest" if number is None else hex(number), False))
    header: _Header | None = _read(node, "block", lambda: msgspec.json.decode(answer, type=_Header | None))
    if header is None:
        raise UpstreamFailure(f"{node.origin} has no block {number}: choose another block or another node")
    return header


def _block_hash(node: UpstreamNode, number: int) -> bytes:
    header = _header(node, number)
    return _read(node, "block", lambda: _word(header.hash, 32))


def _block(node: UpstreamNode, number: int | None) -> ForkedBlock:
    chain_id, header = node.ask("eth_chainId"), _header(node, number)

    def read() -> ForkedBlock:
        fee = header.base_fee_per_gas
        gas_limit = _bounded(int.from_bytes(_word(header.gas_limit, 8)), 1, 2**64 - 1)
        return ForkedBlock(
            chain_id=_bounded(int.from_bytes(_word(chain_id, 8)), 1, MAX_CHAIN_ID),
            number=_bounded(int.from_bytes(_word(header.number, 8)), number or 0, number or _NUMBER_MAX),
            hash=_word(header.hash, 32),
            timestamp=_bounded(int.from_bytes(_word(header.timestamp, 8)), 0, TIMESTAMP_MAX),
            gas_limit=min(gas_limit, _NUMBER_MAX),
            gas_used=min(int.from_bytes(_word(header.gas_used, 8)), gas_limit),
            base_fee=DEV_BASE_FEE if fee is None else _bounded(int(fee, 16), 0, _NUMBER_MAX),
        )

    return _read(node, "block", read)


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


def _read(node: UpstreamNode, what: str, read: Callable[[], T]) -> T:
    try:
        return read()
    except (ValueError, OverflowError) as error:
        raise UpstreamFailure(
            f"the forked node {node.origin} sends an invalid {what}: {error!s:.100}"
        ) from None


def _digits(answer: Raw) -> str:
    text = msgspec.json.decode(answer, type=str)
    if not text.startswith("0x"):
        raise ValueError("a value without 0x")
    return text[2:]


def _word(answer: Raw, size: int) -> bytes:
    """Read a number. Nodes differ in their use of leading zeros."""
    return int(_digits(answer) or "0", 16).to_bytes(size)


def _code(answer: Raw) -> bytes:
    code = bytes.fromhex(_digits(answer))
    _bounded(len(code), 0, _CODE_BYTES_MAX)
    return code


def _bounded(value: int, least: int, most: int) -> int:
    if not least <= value <= most:
        raise ValueError(f"{value} is not between {least} and {most}")
    return value
