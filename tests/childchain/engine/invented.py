"""States that no chain can reach, written node by node."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from os.path import commonprefix
from typing import Any

from noria._core import keccak256
from noria.execution.system_contracts import (
    BEACON_ROOTS,
    BEACON_ROOTS_CODE,
    BLOCK_HASHES,
    BLOCK_HASHES_CODE,
    GATEWAY,
)
from tests.childchain.engine.harness import ALICE, GATEWAY_CODE, NOR, Proof, encode

EMPTY_ROOT = keccak256(b"\x80")
SYSTEM_CODES = {GATEWAY: GATEWAY_CODE, BEACON_ROOTS: BEACON_ROOTS_CODE, BLOCK_HASHES: BLOCK_HASHES_CODE}


def path(nibbles: str, *, leaf: bool) -> bytes:
    """Return the hex-prefix encoding."""
    return bytes.fromhex(f"{2 * leaf + 1}{nibbles}" if len(nibbles) % 2 else f"{2 * leaf}0{nibbles}")


@dataclass
class InventedState:
    nodes: dict[bytes, bytes] = field(default_factory=dict)
    codes: list[bytes] = field(default_factory=list)

    def add(self, node: Any) -> bytes:
        encoded = encode(node)
        self.nodes[keccak256(encoded)] = encoded
        return keccak256(encoded)

    def link(self, node: Any) -> Any:
        return node if len(encode(node)) < 32 else self.add(node)

    def account(
        self, code: bytes = b"", storage: bytes = EMPTY_ROOT, balance: int = 0, nonce: int = 0
    ) -> bytes:
        if code and code not in [*SYSTEM_CODES.values(), *self.codes]:
            self.codes.append(code)
        return encode([nonce, balance, storage, keccak256(code)])

    def trie(self, values: Mapping[str, bytes]) -> Any:
        """Return the root node of a trie with these hexadecimal keys."""
        if len(values) == 1:
            [(key, value)] = values.items()
            return [path(key, leaf=True), value]
        if shared := commonprefix(list(values)):  # noqa: RUF071
            rest = {key.removeprefix(shared): value for key, value in values.items()}
            return [path(shared, leaf=False), self.link(self.trie(rest))]
        groups = [{key[1:]: values[key] for key in values if key[0] == digit} for digit in "0123456789abcdef"]
        return [self.link(self.trie(group)) if group else b"" for group in groups] + [b""]

    def full_trie(self, depth: int) -> bytes:
        """Return the root of ``16**depth`` slots, in which all children of a branch are the same node."""
        root = self.add([path("0" * (64 - depth), leaf=True), encode(2**255)])
        for _ in range(depth):
            root = self.add([root] * 16 + [b""])
        return root

    def proof(
        self, model: Proof, accounts: Mapping[bytes, bytes | None], transactions: Sequence[bytes] = ()
    ) -> Proof:
        """Move a proof to this state. At best, its block runs to the end and then has the wrong hash."""
        usual = {owner: self.account(code) for owner, code in SYSTEM_CODES.items()}
        everyone = {**usual, ALICE: self.account(balance=NOR), **accounts}
        root = self.add(
            self.trie({keccak256(owner).hex(): value for owner, value in everyone.items() if value})
        )
        moved = model.with_previous(state_root=root).with_posted(transactions=transactions)
        return replace(moved, nodes=list(self.nodes.values()), codes=self.codes)
