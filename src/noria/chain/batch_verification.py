"""Batch verification of block signatures, in parallel with the import of earlier blocks.

Proposers are known one epoch ahead, and the message of a lottery proof follows from the earlier proofs. The
node can therefore verify both signatures of a block before it executes the parent. A batch takes half the
time of separate verifications. Valid signatures stay cached until block validation needs them. If a batch
fails, the cache stays unchanged and block validation finds the invalid signature.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final

from noria.chain.block_tree import BlockTree
from noria.chain.import_queue import ReceivedBlock
from noria.consensus.lottery import Randomness, after_block, eta_for, vrf_message
from noria.consensus.signatures import SignatureScheme, Signed
from noria.consensus.slots import epoch_of
from noria.consensus.validity import ChainRules
from noria.primitives.types import BlsPublicKey, BlsSignature, Hash32

AT_ONCE: Final = 16
"""Maximum number of blocks per batch."""
KNOWN_MAX: Final = 1_024
"""Maximum number of cached signatures."""


class KnownSignatures:
    """A signature scheme that caches verified signatures. Each entry answers one `verify` call.

    Parameters
    ----------
    scheme
        The underlying scheme, which does the verification.
    """

    def __init__(self, scheme: SignatureScheme) -> None:
        self._scheme = scheme
        self._known: OrderedDict[Signed, None] = OrderedDict()

    def check_ahead(self, signed: Sequence[Signed]) -> bool:
        """Verify a batch of signatures and cache them if all are valid."""
        if not signed or not self._scheme.verify_many(signed):
            return False
        self._known.update(dict.fromkeys(signed))
        while len(self._known) > KNOWN_MAX:
            self._known.popitem(last=False)
        return True

    def verify(self, public_key: BlsPublicKey, message: bytes, signature: BlsSignature) -> bool:
        """Return whether a signature is valid, consuming its cache entry if it has one."""
        try:
            del self._known[public_key, message, signature]
        except KeyError:
            return self._scheme.verify(public_key, message, signature)
        return True

    def verify_many(self, signed: Sequence[Signed]) -> bool:
        """Return whether all signatures are valid."""
        return self._scheme.verify_many(signed)

    def aggregate(self, signatures: Sequence[BlsSignature]) -> BlsSignature:
        """Aggregate signatures into one."""
        return self._scheme.aggregate(signatures)

    def verify_aggregate(
        self, public_keys: Sequence[BlsPublicKey], message: bytes, signature: BlsSignature
    ) -> bool:
        """Return whether all keys signed the message."""
        return self._scheme.verify_aggregate(public_keys, message, signature)


@dataclass(frozen=True, slots=True)
class _Point:
    """The last block that was included in a batch."""

    root: Hash32
    slot: int
    randomness: Randomness


class BatchVerifier:
    """Verifies the signatures of consecutive blocks ahead of their import.

    Create it with `ConsensusChain.batch_verifier`.

    Parameters
    ----------
    rules
        Supplies the genesis root and the parameters. The verifier does not use its signature scheme.
    tree
        Supplies the snapshots and the lottery randomness.
    known
        Verifies the batches and caches the valid signatures.
    threads
        Runs a function off the event loop.
    """

    def __init__(
        self,
        rules: ChainRules,
        tree: BlockTree,
        known: KnownSignatures,
        threads: Callable[[Callable[[], int]], Awaitable[int]],
    ) -> None:
        self._rules, self._tree, self._known, self._threads = rules, tree, known, threads
        self._line: deque[ReceivedBlock] = deque()
        self._tip: Hash32 | None = None
        self._checked: _Point | None = None
        self._moved = asyncio.Event()
        self._stuck = asyncio.Condition()
        self._is_working = self._is_over = False

    def add(self, arrivals: Iterable[ReceivedBlock]) -> None:
        """Queue blocks in import order."""
        self._line.extend(arrivals)
        self._moved.set()

    def moved(self, root: Hash32) -> None:
        """Record that a queued block has been imported, which may make further snapshots available."""
        self._tip = root
        self._moved.set()

    async def passed(self, root: Hash32) -> None:
        """Wait until the verifier has processed a block, or cannot reach it before further imports."""
        async with self._stuck:
            while self._is_busy and any(arrival.root == root for arrival in self._line):
                await self._stuck.wait()

    async def run(self) -> None:
        """Verify queued blocks until cancelled."""
        try:
            while True:
                await self._moved.wait()
                self._moved.clear()
                self._is_working = True
                while self._line and (done := await self._threads(self._check_some)):
                    for _ in range(done):
                        self._line.popleft()
                    await self._tell()
                self._is_working = False
                await self._tell()
        finally:
            # Release all waiters. Block validation verifies the remaining signatures.
            self._is_over = True
            await self._tell()

    @property
    def _is_busy(self) -> bool:
        return not self._is_over and (self._is_working or self._moved.is_set())

    async def _tell(self) -> None:
        async with self._stuck:
            self._stuck.notify_all()

    def _check_some(self) -> int:
        """Verify the next batch and return the number of blocks to remove from the queue."""
        line = list(islice(self._line, AT_ONCE))
        gone = sum(1 for arrival in line if arrival.root in self._tree)
        if gone:
            return gone
        signed = self._signed(line)
        self._known.check_ahead(signed)
        return len(signed) // 2

    def _signed(self, line: Sequence[ReceivedBlock]) -> list[Signed]:
        """Return two signatures per block, up to the first block whose key or message is not yet known."""
        rules, parameters = self._rules, self._rules.parameters
        at = self._checked
        if at is None or at.root != line[0].block.header.parent_root:
            base = self._tree.get(line[0].block.header.parent_root)
            if base is None:
                return []
            at = _Point(base.root, base.node.slot, base.state.randomness)
        tip = self._tree.get(self._tip or at.root)
        if tip is None:
            return []
        # Later snapshots depend on blocks that have not been executed yet.
        latest = epoch_of(parameters, tip.node.slot) + 1
        found: list[Signed] = []
        for arrival in line:
            header = arrival.block.header
            epoch = epoch_of(parameters, header.slot)
            if header.parent_root != at.root or header.slot <= at.slot or epoch > latest:
                break
            snapshot = self._tree.snapshot(tip.root, epoch)
            row = None if snapshot is None else snapshot.row(header.proposer)
            if row is None:
                break
            message = vrf_message(rules.genesis_root, eta_for(at.randomness, epoch), header.slot)
            found.append((row.bls_key, arrival.root, arrival.block.signature))
            found.append((row.bls_key, message, header.vrf_proof))
            randomness = after_block(parameters, at.randomness, header.slot, header.vrf_proof)
            at = _Point(arrival.root, header.slot, randomness)
        self._checked = at
        return found
