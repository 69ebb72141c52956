"""Batch signature verification speeds up import without changing its outcome."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from noria.chain.blocks.batch_verification import KNOWN_MAX, BatchVerifier, SignatureCache
from noria.chain.blocks.import_queue import ReceivedBlock
from noria.chain.blocks.store import BlockStoreError
from noria.chain.consensus_chain import ConsensusChain
from noria.consensus.blocks import decode_block, encode_block
from noria.consensus.sent_block import SentBlock, encode_sent_block
from noria.consensus.signatures import SignatureScheme, Signed
from noria.consensus.slots import epoch_of
from noria.consensus.validity import Accepted, Rejected
from noria.primitives.types import BlsPublicKey, BlsSignature
from tests.chain.harness import Node, chain_of, fast_network, running, sent
from tests.consensus.world import FAKE
from tests.virtual_time import run_virtually

BLOCKS = 45
SLOTS_MAX = 200


class Counting:
    """Counts how signatures are checked."""

    def __init__(self) -> None:
        self.alone = self.together = 0

    def verify(self, public_key: BlsPublicKey, message: bytes, signature: BlsSignature) -> bool:
        self.alone += 1
        return FAKE.verify(public_key, message, signature)

    def verify_many(self, signed: Sequence[Signed]) -> bool:
        self.together += len(signed)
        return FAKE.verify_many(signed)

    def aggregate(self, signatures: Sequence[BlsSignature]) -> BlsSignature:
        return FAKE.aggregate(signatures)

    def verify_aggregate(
        self, public_keys: Sequence[BlsPublicKey], message: bytes, signature: BlsSignature
    ) -> bool:
        return FAKE.verify_aggregate(public_keys, message, signature)


_CHECK: SignatureScheme = Counting()  # mypy: it fits the seam


def signed(number: int) -> Signed:
    key, message = BlsPublicKey(bytes([number % 256]) * 48), number.to_bytes(8, "big")
    return key, message, FAKE.sign(key, message)


def test_a_cached_signature_is_used_once() -> None:
    counting = Counting()
    known = SignatureCache(counting)
    assert known.verify_and_cache([signed(1), signed(2)])
    assert known.verify(*signed(1))
    assert counting.alone == 0
    assert known.verify(*signed(1))
    assert counting.alone == 1
    # The cache entry does not match a different message, key or signature.
    key, message, signature = signed(2)
    assert not known.verify(key, message + b"?", signature)
    assert not known.verify(key, message, BlsSignature(bytes(96)))
    assert counting.alone == 3


def test_a_failed_batch_caches_no_signature() -> None:
    counting = Counting()
    known = SignatureCache(counting)
    key, message, _ = signed(2)
    assert not known.verify_and_cache([signed(1), (key, message, BlsSignature(bytes(96)))])
    assert not known.verify_and_cache([])
    assert known.verify(*signed(1))
    assert counting.alone == 1


def test_only_so_many_are_remembered() -> None:
    known = SignatureCache(counting := Counting())
    for start in range(0, KNOWN_MAX + 100, 100):
        assert known.verify_and_cache([signed(number) for number in range(start, start + 100)])
    assert known.verify(*signed(0))
    assert counting.alone == 1
    assert known.verify(*signed(KNOWN_MAX))
    assert counting.alone == 1


@pytest.fixture(scope="module")
def blocks(tmp_path_factory: pytest.TempPathFactory) -> list[bytes]:
    """The first `BLOCKS` blocks of a chain, in their wire encoding."""

    async def story() -> list[bytes]:
        network = await running(fast_network(tmp_path_factory.mktemp("chain")))
        first = network.nodes[0]
        await network.run_until(lambda: first.chain.head.node.height >= BLOCKS, SLOTS_MAX)
        found = [sent(first, block.root(first.chain.rules.genesis_root)) for block in chain_of(first)]
        await network.stop()
        return found[:BLOCKS]

    return run_virtually(story())


async def prepared(folder: Path) -> tuple[Node, Counting, BatchVerifier, ConsensusChain]:
    """A node that starts after the last of `blocks`, knows none of them and counts signatures."""
    network = fast_network(folder)
    await network.run_to(SLOTS_MAX)
    late = Node(network, 9, mines=False, name="late")
    counting = Counting()
    network.scheme = counting
    await late.start()
    return late, counting, late.chain.batch_verifier(), late.chain


def received_blocks(chain: ConsensusChain, blocks: list[bytes]) -> list[ReceivedBlock]:
    found = [chain.decode_block(data, "peer") for data in blocks]
    return [received for received in found if isinstance(received, ReceivedBlock)]


async def taken(chain: ConsensusChain, verifier: BatchVerifier, line: list[ReceivedBlock]) -> list[object]:
    findings: list[object] = []
    for received in line:
        await asyncio.sleep(0)
        findings.append(await chain.import_received(received))
        verifier.on_imported(received.root)
        await asyncio.sleep(0)
    return findings


@pytest.mark.long
def test_consecutive_blocks_need_few_single_verifications(tmp_path: Path, blocks: list[bytes]) -> None:
    async def story() -> None:
        late, counting, verifier, chain = await prepared(tmp_path)
        checking = chain.spawn(verifier.run())
        line = received_blocks(chain, blocks)
        verifier.add(line[:20])
        await asyncio.sleep(0.01)
        verifier.add(line[20:])
        findings = await taken(chain, verifier, line)
        assert findings == [Accepted()] * BLOCKS
        assert counting.together >= 2 * BLOCKS - 4
        assert counting.alone <= 4
        checking.cancel()
        await late.stop()

    run_virtually(story())


@pytest.mark.long
def test_one_wrong_signature_of_many_is_found_and_the_others_count(
    tmp_path: Path, blocks: list[bytes]
) -> None:
    async def story() -> None:
        late, _, verifier, chain = await prepared(tmp_path)
        checking = chain.spawn(verifier.run())
        line = received_blocks(chain, blocks)
        wrong = decode_block(line[10].data)
        forged = encode_block(dataclasses.replace(wrong, signature=BlsSignature(b"\x01" * 96)))
        (bad,) = received_blocks(chain, [encode_sent_block(SentBlock(forged, line[10].input))])
        verifier.add([*line[:10], bad, *line[11:]])
        await asyncio.sleep(0.01)
        assert await taken(chain, verifier, line[:10]) == [Accepted()] * 10
        outcome = await chain.import_received(bad)
        assert isinstance(outcome, Rejected)
        assert (outcome.kind, outcome.remember) == ("WrongSignature", False)
        assert await taken(chain, verifier, line[10:]) == [Accepted()] * (BLOCKS - 10)
        checking.cancel()
        await late.stop()

    run_virtually(story())


def test_unlinked_blocks_are_left_to_block_validation(tmp_path: Path, blocks: list[bytes]) -> None:
    async def story() -> None:
        late, counting, verifier, chain = await prepared(tmp_path)
        checking = chain.spawn(verifier.run())
        line = received_blocks(chain, blocks)
        verifier.add([line[5], line[3], line[40]])
        await asyncio.sleep(0.01)
        assert counting.together == 0
        assert await taken(chain, verifier, line[:8]) == [Accepted()] * 8
        checking.cancel()
        await late.stop()

    run_virtually(story())


@pytest.mark.parametrize("how", ["fails", "is cancelled"])
def test_a_stopped_verifier_releases_its_waiters(tmp_path: Path, blocks: list[bytes], how: str) -> None:
    async def story() -> None:
        late, _, _, chain = await prepared(tmp_path)
        begun, goes_on = asyncio.Event(), asyncio.Event()

        async def threads(check: Callable[[], int]) -> int:
            begun.set()
            await goes_on.wait()
            raise OSError("no more threads")

        verifier = BatchVerifier(chain.rules, chain.tree, chain._known_signatures, threads)
        checking = asyncio.create_task(verifier.run())
        line = received_blocks(chain, blocks)
        verifier.add(line)
        await begun.wait()
        waiting = asyncio.create_task(verifier.wait_for(line[0].root))
        await asyncio.sleep(0)
        assert not waiting.done()
        if how == "fails":
            goes_on.set()
        else:
            checking.cancel()
        async with asyncio.timeout(1):
            await waiting
            await verifier.wait_for(line[-1].root)
        await asyncio.gather(checking, return_exceptions=True)
        await late.stop()

    run_virtually(story())


def test_a_segment_is_imported_up_to_its_first_invalid_block(tmp_path: Path, blocks: list[bytes]) -> None:
    async def story() -> None:
        late, counting, verifier, chain = await prepared(tmp_path)
        checking = chain.spawn(verifier.run())
        line = received_blocks(chain, blocks)
        verifier.add(line)
        await verifier.wait_for(line[15].root)
        assert await chain.import_segment(line[:16]) == 16
        # Snapshots more than one epoch ahead are not known yet.
        far = [
            received
            for received in line[:16]
            if epoch_of(chain.rules.parameters, received.block.header.slot) > 1
        ]
        assert counting.alone <= 4 + 2 * len(far)
        assert chain.head.root == line[15].root
        # Block 17 is forged. Earlier blocks are imported, and its own validation names the error.
        forged = dataclasses.replace(line[17].block, signature=BlsSignature(b"\x01" * 96))
        (bad,) = received_blocks(chain, [encode_sent_block(SentBlock(encode_block(forged), line[17].input))])
        assert await chain.import_segment([line[16], bad, line[18]]) == 1
        assert await chain.import_segment([bad]) == 0
        assert isinstance(await chain.import_received(bad), Rejected)
        # A segment cannot start with a known block or an orphan.
        assert await chain.import_segment([line[3]]) == 0
        assert await chain.import_segment(line[20:]) == 0
        assert await chain.import_segment(line[17:]) == BLOCKS - 17
        assert chain.head.root == line[-1].root
        checking.cancel()
        await late.stop()

    run_virtually(story())


def test_a_segment_that_cannot_be_stored_is_discarded(
    tmp_path: Path, blocks: list[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        late, _, _, chain = await prepared(tmp_path)
        line = received_blocks(chain, blocks)
        put = chain.store.put

        def full(*arguments: Any, **options: Any) -> None:
            raise BlockStoreError("the disk is full")

        monkeypatch.setattr(chain.store, "put", full)
        before = len(chain.tree)
        with pytest.raises(BlockStoreError):
            await chain.import_segment(line[:8])
        assert (len(chain.tree), chain.head.root) == (before, chain.tree.genesis.root)
        monkeypatch.setattr(chain.store, "put", put)
        assert await chain.import_segment(line[:8]) == 8
        assert chain.head.root == line[7].root
        await late.stop()

    run_virtually(story())
