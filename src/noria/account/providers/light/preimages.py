"""A bounded cache of data that a hash identifies, such as trie nodes and headers."""

from __future__ import annotations

from collections.abc import Sequence

from noria.primitives.hashes import keccak256


class Preimages:
    """The most recently added byte strings by their hashes: at most `count`, each of at most `bytes_max`.

    They need no trust, because a reader reaches them only from the hash of a trusted block.
    """

    def __init__(self, count: int, bytes_max: int) -> None:
        self.by_hash: dict[bytes, bytes] = {}
        self._count = count
        self._bytes_max = bytes_max

    def add(self, items: Sequence[bytes]) -> None:
        """Add items, or renew them, and forget the oldest ones."""
        for item in items[: self._count]:
            if len(item) <= self._bytes_max:
                name = keccak256(item)
                self.by_hash.pop(name, None)
                self.by_hash[name] = item
        for oldest in list(self.by_hash)[: -self._count]:
            del self.by_hash[oldest]

    def all(self) -> list[bytes]:
        """Return a copy, which another thread may read."""
        return list(self.by_hash.values())
