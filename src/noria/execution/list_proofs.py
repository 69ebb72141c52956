"""Merkle proofs for the items of a block's lists. The trie's key for an item is the RLP of its index."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from os.path import commonprefix
from typing import Any, Final

from noria._core import InvalidProof, rlp_decode, trie_root
from noria.primitives import rlp
from noria.primitives.hashes import keccak256
from noria.primitives.types import HASH_BYTES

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
