"""What remains of a pruned block: enough to prove all its logs of ``ChainHub``, given the block's hash.

A header whose Bloom filter lacks the hub proves that there are none. Any other block needs all its receipts,
because nothing else shows that no log is left out: the hub does not count claims or challenges.
"""

from __future__ import annotations

import zlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from os.path import commonprefix
from typing import Any, Final, NamedTuple, Self

from noria._core import Engine, Header, InvalidProof, decode_header, rlp_decode, rlp_encode, trie_root
from noria.execution.system_contracts import CHAIN_HUB
from noria.primitives import rlp
from noria.primitives.hashes import keccak256
from noria.primitives.hexes import format_data
from noria.primitives.rlp import integer_to_bytes
from noria.primitives.types import HASH_BYTES

TopicFilter = Sequence[Sequence[bytes] | None]

_BLOOM_BITS: Final = 2_048
_RLP_LIST: Final = 0xC0
_FIELDS_BYTES: Final = 19 * 32
"""After so many bytes, the data of ``Committed`` and ``Queued`` only repeats the end of the call."""


class _HubLog(NamedTuple):
    """A log of the hub, with its own and its transaction's position in the block."""

    position: int
    transaction: int
    topics: list[bytes]
    data: bytes


@dataclass(frozen=True, slots=True)
class HubExtract:
    """The part of one block that child chains are rebuilt from.

    Attributes
    ----------
    header
        Links the extract to the previous one. It may also be a batch's anchor.
    receipts
        All receipts, or none if the header excludes logs of the hub.
    proof
        The trie nodes of the transactions with such logs. They prove each log's transaction hash.
    """

    header: Header
    receipts: Sequence[bytes] = ()
    proof: Sequence[bytes] = ()

    @classmethod
    def read(cls, engine: Engine, number: int) -> Self | None:
        """Return the extract of a canonical block, or `None` if the engine lacks the block."""
        block_hash = engine.canonical_hash(number)
        header = None if block_hash is None else engine.header(block_hash)
        if header is None:
            return None
        if not _may_have_hub_logs(header):
            return cls(header)
        receipts = engine.raw_receipts(header.hash)
        block = engine.block_rlp(header.hash)
        if receipts is None or block is None:
            return None
        # A block holds a legacy transaction as a list, and a typed one as a string.
        raws = [each if isinstance(each, bytes) else rlp_encode(each) for each in rlp_decode(block)[1]]
        return cls(header, receipts, prove_items(raws, {log.transaction for log in _hub_logs(receipts)}))

    def verify(self) -> None:
        """Raise `InvalidProof` unless the extract has exactly the data that its header demands."""
        header = self.header
        if _may_have_hub_logs(header):
            if list_root(self.receipts) != header.receipts_root:
                raise InvalidProof(f"the receipts of block {header.number} do not match its header")
        elif self.receipts:
            raise InvalidProof(f"block {header.number} needs no receipts")
        self._transaction_hashes(list(_hub_logs(self.receipts)))

    @property
    def size_bytes(self) -> int:
        """The size of the receipts and the proof."""
        return sum(map(len, [*self.receipts, *self.proof]))

    def logs(self, topics: TopicFilter) -> list[dict[str, object]]:
        """Return the hub's matching logs, as the objects of ``eth_getLogs``."""
        logs = list(_hub_logs(self.receipts))
        hashes = self._transaction_hashes(logs)
        return [
            {
                "address": format_data(CHAIN_HUB),
                "topics": [format_data(topic) for topic in log.topics],
                "data": format_data(log.data),
                "blockHash": format_data(self.header.hash),
                "blockNumber": hex(self.header.number),
                "blockTimestamp": hex(self.header.timestamp),
                "transactionHash": format_data(hashes[log.transaction]),
                "transactionIndex": hex(log.transaction),
                "logIndex": hex(log.position),
                "removed": False,
            }
            for log in logs
            if _matches(log, topics)
        ]

    def pack(self) -> bytes:
        """Return the stored form. It holds posted bytes once; zlib would miss so distant a repetition."""
        proof = rlp_encode(list(self.proof))
        cuts = []
        for log in _hub_logs(self.receipts):
            posted = log.data[_FIELDS_BYTES:]
            if posted and (at := proof.find(posted)) >= 0:
                proof = proof[:at] + proof[at + len(posted) :]
                cuts.append([integer_to_bytes(log.position), integer_to_bytes(at)])
        return zlib.compress(rlp_encode([self.header.rlp(), list(self.receipts), proof, cuts]))

    @classmethod
    def unpack(cls, packed: bytes) -> Self:
        """Undo `pack`. Raise `zlib.error` if the bytes are damaged."""
        header, receipts, proof, cuts = rlp_decode(zlib.decompress(packed))
        posted = {log.position: log.data[_FIELDS_BYTES:] for log in _hub_logs(receipts)}
        for cut in reversed(cuts):
            position, at = map(int.from_bytes, cut)
            proof = proof[:at] + posted[position] + proof[at:]
        return cls(decode_header(header), receipts, rlp_decode(proof))

    def _transaction_hashes(self, logs: Sequence[_HubLog]) -> dict[int, bytes]:
        raws = proven_items(self.header.transactions_root, {log.transaction for log in logs}, self.proof)
        return {index: keccak256(raw) for index, raw in raws.items()}


def _may_have_hub_logs(header: Header) -> bool:
    """Test the three bits that the first six bytes of an address's hash select in the Bloom filter."""
    digest = keccak256(CHAIN_HUB)
    bloom = int.from_bytes(header.logs_bloom)
    return all(bloom >> (int.from_bytes(digest[at : at + 2]) % _BLOOM_BITS) & 1 for at in (0, 2, 4))


def _hub_logs(receipts: Sequence[bytes]) -> Iterator[_HubLog]:
    position = 0
    for transaction, receipt in enumerate(receipts):
        *_, logs = rlp_decode(receipt if receipt[0] >= _RLP_LIST else receipt[1:])
        for address, topics, data in logs:
            if address == CHAIN_HUB:
                yield _HubLog(position, transaction, topics, data)
            position += 1


def _matches(log: _HubLog, topics: TopicFilter) -> bool:
    pairs = zip(log.topics, topics, strict=False)
    return len(topics) <= len(log.topics) and all(not wanted or topic in wanted for topic, wanted in pairs)


# Merkle proofs for the items of a block's lists. The trie's key for an item is the RLP of its index.


_DIGITS: Final = "0123456789abcdef"
_ODD: Final = 1
_LEAF: Final = 2
"""The flags in the first digit of a node's path (Ethereum's hex-prefix encoding)."""


def list_root(items: Sequence[bytes]) -> bytes:
    """Return the root of a list of transactions or receipts."""
    return trie_root([(_key(index), item) for index, item in enumerate(items)])


def prove_items(items: Sequence[bytes], indices: Collection[int]) -> list[bytes]:
    """Return the trie nodes that lead from the list's root to some of its items."""
    if not indices:
        return []
    nodes: dict[bytes, bytes] = {}
    top = rlp.encode(_build({_key(index).hex(): item for index, item in enumerate(items)}, nodes))
    root = keccak256(top)
    nodes[root] = top
    used: set[bytes] = set()
    for index in indices:
        _find(root, index, nodes, used)
    return sorted(used)


def proven_items(root: bytes, indices: Collection[int], proof: Sequence[bytes]) -> dict[int, bytes]:
    """Return the items at existing indices. Raise `InvalidProof` for any proof but that of `prove_items`."""
    nodes: dict[bytes, bytes] = {keccak256(node): node for node in proof}
    used: set[bytes] = set()
    items = {index: _find(root, index, nodes, used) for index in indices}
    if sorted(used) != list(proof):
        raise InvalidProof("the proof has superfluous or unordered nodes")
    return items


def _key(index: int) -> bytes:
    return rlp.encode(rlp.integer_to_bytes(index))


def _build(items: Mapping[str, bytes], nodes: dict[bytes, bytes]) -> rlp.RlpItem:
    """Return the node above items with these paths, and add its descendants to ``nodes``."""

    def child(prefix: str) -> rlp.RlpItem:
        below = {path[len(prefix) :]: item for path, item in items.items() if path.startswith(prefix)}
        node = _build(below, nodes) if below else b""
        encoded = rlp.encode(node)
        if len(encoded) < HASH_BYTES:
            return node
        digest = keccak256(encoded)
        nodes[digest] = encoded
        return digest

    shared = commonprefix(list(items))  # noqa: RUF071 (these paths are digits, not files)
    if len(items) == 1:
        return [_encode_path(shared, _LEAF), items[shared]]
    if shared:
        return [_encode_path(shared, 0), child(shared)]
    # No key is the beginning of another, so a branch has no value.
    return [*map(child, _DIGITS), b""]


def _encode_path(path: str, flags: int) -> bytes:
    return bytes.fromhex(f"{flags | _ODD}{path}" if len(path) % 2 else f"{flags}0{path}")


def _find(root: bytes, index: int, nodes: Mapping[bytes, bytes], used: set[bytes]) -> bytes:
    """Walk to an item. Only nodes that the root vouches for are decoded, so they are well formed."""
    path = _key(index).hex()
    link: Any = root
    while True:
        if isinstance(link, list):
            node = link
        elif link in nodes:
            used.add(nodes[link])
            node = rlp_decode(nodes[link])
        else:
            raise InvalidProof(f"the proof of item {index} lacks a node")
        if len(node) > len(_DIGITS):
            link = node[int(path[0], 16)]
            path = path[1:]
            continue
        digits = node[0].hex()
        flags = int(digits[0])
        if flags & _LEAF:
            return bytes(node[1])
        link = node[1]
        path = path.removeprefix(digits[1:] if flags & _ODD else digits[2:])
