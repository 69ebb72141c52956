"""The fork ``science``: nodes import a block with a large input only once they hold that input."""

from __future__ import annotations

import asyncio
import sqlite3
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from noria.chain.blocks import import_queue
from noria.chain.blocks.import_queue import ReceivedBlock
from noria.chain.certificates.check_queue import CheckState
from noria.chain.certificates.verify_budget import VerifyBudget
from noria.chain.validation_outcome import Ignored
from noria.consensus.blocks import Block, encode_block, make_block, signed
from noria.consensus.certificates.alarms import Alarm, alarm_message, encode_alarm
from noria.consensus.parameters import LARGE_INPUT_BYTES_MAX
from noria.consensus.sent_block import SentBlock, encode_sent_block
from noria.consensus.validity import Accepted, InputMissing, Rejected
from noria.network.errors import Refusal
from noria.network.transport import Request
from noria.node.services import market_view
from noria.node.services.market import job_weight_rules
from noria.node.storage.data_dir import save_spec
from noria.node.storage.verify import VerificationFailed, verify_chain
from noria.node.sync import input_transfer
from noria.work.units.ids import blob_id
from tests.chain.harness import PARAMETERS, FakeKey, Network, address, agree, chain_of, claims_another_output
from tests.node.networked import TOPICS, Networked, NetworkedNode, blamed
from tests.node.sync.large_schedules import DATA_SET, OTHER_DATA, schedule
from tests.node.sync.large_schedules import large_units as large_units
from tests.virtual_time import run_virtually
from tests.work.modules import SPIN

pytestmark = pytest.mark.slow

SHARED = (blob_id(DATA_SET[: 256 << 10]), blob_id(DATA_SET[256 << 10 :]))


@asynccontextmanager
async def mining(
    folder: Path, miners: int, *, fork_slot: int = 0, **options: Any
) -> AsyncIterator[Networked]:
    """A network whose blocks all have a large input, unless the options give the miners a grant."""
    network = Networked(folder, miners, **({"grant": 0} | options))
    schedule(network, fork_slot)
    try:
        for number in range(miners):
            await network.join(number)
        yield network
    finally:
        await network.stop()


def serve(node: NetworkedNode, allows: Callable[[Request], object], seconds: float = 0) -> None:
    """Make a node answer requests for chunks late, and never answer those that it does not allow."""

    async def answer(request: Request) -> bytes:
        await asyncio.sleep(seconds if allows(request) else 3600)
        return await node.sync._inputs.answer(request)

    node.transport.serve(TOPICS.chunk, answer)


def trust_itself(node: NetworkedNode) -> None:
    node.chain.checker.submit = lambda *arguments: None  # type: ignore[method-assign]


def message(block: Block, input: bytes | None = None) -> bytes:
    return encode_sent_block(SentBlock(encode_block(block), input))


async def unpublished(network: Networked) -> tuple[NetworkedNode, NetworkedNode, Block]:
    """Return a proposer that serves nothing but chunks, a new node, and the proposer's first block."""

    async def refuse(request: Request) -> bytes:
        raise Refusal("no")

    proposer = network.speakers[0]
    trust_itself(proposer)
    proposer.gossip.publish_block = lambda data: None  # type: ignore[method-assign]
    proposer.transport.serve(TOPICS.range, refuse)
    await network.run_until(lambda: proposer.chain.head.node.height)
    return proposer, await network.join(9, mines=False), chain_of(proposer)[0]


def test_large_inputs_finalise_and_a_new_node_fetches_their_data_set_once(tmp_path: Path) -> None:
    async def story() -> None:
        async with mining(tmp_path, 2) as network:
            first = network.speakers[0]
            await network.run_until(lambda: first.chain.tree.final.epoch)
            asked: Counter[bytes] = Counter()
            for node in network.speakers:
                serve(node, lambda request: request.peer != "node9" or not asked.update([request.data]))
            new = await network.join(9, mines=False)
            await network.run_until(lambda: new.chain.head.root == first.chain.head.root)
            assert [asked[name] for name in SHARED] == [1, 1]
            assert new.chain.tree.final.epoch > 0
            assert agree(network)
            assert {block.certificate and block.certificate.chunks[1:] for block in chain_of(new)} == {SHARED}
            assert new.chain.store.used_bytes() < 2 * len(DATA_SET) + 5_000 * len(chain_of(new))
            assert set(new.chain.checker.counts()) == {CheckState.RIGHT}

            # A restart without the engine's store replays the blocks from the stored chunks.
            head = new.chain.head.root
            await new.stop()
            (new.folder / "engine").rename(new.folder / "lost")
            await new.start()
            assert head in new.chain.tree

    run_virtually(story())


@pytest.mark.long
@pytest.mark.parametrize(
    ("served", "is_false"),
    [("nobody", True), ("node0", True), ("node0", False)],
    ids=["withheld", "false result for one node", "right result for one node"],
)
def test_a_proposer_gains_nothing_by_choosing_whom_it_serves(
    tmp_path: Path, served: str, is_false: bool
) -> None:
    """Attack: withholding a large input, or serving it to chosen nodes.

    A node imports and forwards the block only when it holds the input, and then serves it. Downloads have
    time limits and share no quota.
    """

    async def story() -> None:
        async with mining(tmp_path, 4, liars={3: claims_another_output} if is_false else {}) as network:
            *honest, proposer = network.speakers
            trust_itself(proposer)
            requests: list[Request] = []
            serve(proposer, lambda request: not requests.append(request) and request.peer == served)

            def has_its_block(node: NetworkedNode) -> bool:
                final = chain_of(node, node.chain.tree.final.root)
                return any(block.header.proposer == address(3) for block in final)

            own = blob_id(OTHER_DATA[: 256 << 10])
            await network.run_until(lambda: any(request.data == own for request in requests))
            after = proposer.chain.slot
            await network.run_until(lambda: all(node.chain.tree.final_slot > after for node in honest))
            if is_false:
                assert not any(map(has_its_block, honest))
                refuted = [CheckState.REFUTED in node.chain.checker.counts() for node in honest]
                assert refuted == [served != "nobody"] * 3
            else:
                await network.run_until(lambda: all(map(has_its_block, honest)))
            assert agree(network)
            assert not any(blamed(node, other.peer) for node in honest for other in honest)

    run_virtually(story())


def test_a_withheld_input_takes_no_room_and_the_block_can_come_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(import_queue, "IN_FLIGHT_BLOCKS_MAX", 1)

    async def story() -> None:
        async with mining(tmp_path, 1) as network:
            proposer, node, block = await unpublished(network)
            serve(proposer, lambda request: request.data != SHARED[1])
            waiting = asyncio.create_task(node.chain.process_gossip_block(message(block), proposer.peer))
            await asyncio.sleep(1)
            other = await node.chain.process_gossip_block(message(block, b""), "relay")
            assert isinstance(other, Rejected)
            assert (other.kind, other.remember) == ("WrongInputSent", False)
            assert await waiting == Ignored("no peer delivered the input within 20 s")
            assert node.chain.store.chunk(SHARED[0]) is None
            serve(proposer, lambda request: True)
            assert await node.chain.process_gossip_block(message(block), proposer.peer) == Accepted()
            assert b"".join(node.chain.store.chunks(SHARED)) == DATA_SET

    run_virtually(story())


def test_each_sender_has_one_download_for_old_blocks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(input_transfer, "SENDERS_MAX", 2)

    async def story() -> None:
        async with mining(tmp_path, 1) as network:
            proposer, node, block = await unpublished(network)
            serve(proposer, lambda request: True, seconds=1)
            received = node.chain.decode_block(message(block), proposer.peer)
            assert isinstance(received, ReceivedBlock)

            async def arrive(*copies: ReceivedBlock) -> list[type]:
                found = await asyncio.gather(*map(node.chain.fetch_chunks, copies), return_exceptions=True)
                return list(map(type, found))

            assert await arrive(received, received) == [tuple, tuple]
            await asyncio.sleep(1)
            in_range = replace(received, is_from_range=True)
            assert await arrive(received, received, in_range) == [tuple, InputMissing, tuple]
            gone, third = replace(received, source="gone"), replace(received, source="third")
            assert await arrive(received, gone, third) == [tuple, InputMissing, tuple]

    run_virtually(story())


@pytest.mark.long
@pytest.mark.parametrize("seconds", [0, 3600], ids=["false chunks", "silence"])
def test_a_relay_cannot_suppress_a_block(tmp_path: Path, seconds: int) -> None:
    async def false_chunk(request: Request) -> bytes:
        await asyncio.sleep(seconds)
        return b"false"

    async def story() -> None:
        async with mining(tmp_path, 1) as network:
            proposer, node, block = await unpublished(network)
            relay = network.memory.connect("relay")
            relay.serve(TOPICS.chunk, false_chunk)
            for number in range(11):
                network.memory.connect(f"accomplice{number}").serve(TOPICS.chunk, false_chunk)
            async with asyncio.timeout(3):
                assert await node.chain.process_gossip_block(message(block), "relay") == Accepted()
            assert bool(blamed(node, relay.peer_id)) == (not seconds)
            assert not blamed(node, proposer.peer)

    run_virtually(story())


def test_chunks_of_another_input_make_the_block_invalid(tmp_path: Path) -> None:
    async def story() -> None:
        async with mining(tmp_path, 1) as network:
            proposer, node, block = await unpublished(network)
            assert block.certificate is not None
            false = make_block(
                slot=block.header.slot,
                parent_root=block.header.parent_root,
                proposer=block.header.proposer,
                vrf_proof=block.header.vrf_proof,
                certificate=replace(block.certificate, chunks=block.certificate.chunks[::-1]),
                votes=block.votes,
                evidence=block.evidence,
                payload=block.payload,
                signature=block.signature,
            )
            false = signed(false, FakeKey(0).sign(false.root(node.chain.rules.genesis_root)))
            outcome = await node.chain.process_gossip_block(message(false), proposer.peer)
            assert isinstance(outcome, Rejected)
            assert (outcome.kind, outcome.remember) == ("WrongCertificate", True)
            assert node.chain.store.chunk(SHARED[0]) is None

    run_virtually(story())


@pytest.mark.parametrize("is_early", [True, False])
def test_an_alarm_refutes_an_unsampled_block_even_if_it_overtakes_the_input(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_early: bool
) -> None:
    monkeypatch.setattr(VerifyBudget, "drawn", lambda *arguments: False)

    async def story() -> None:
        async with mining(tmp_path, 1, liars={0: claims_another_output}) as network:
            proposer, node, block = await unpublished(network)
            serve(proposer, lambda request: True, seconds=2)
            genesis = node.chain.rules.genesis_root
            root = block.root(genesis)
            node.chain.spawn(node.chain.process_gossip_block(message(block), proposer.peer))
            await asyncio.sleep(1 if is_early else 3)
            assert node.chain.checker.state(root) is (None if is_early else CheckState.NOT_DRAWN)
            alarm = Alarm(root, address(0), FakeKey(0).sign(alarm_message(genesis, root)))
            assert await node.operations.process_gossip_alarm(encode_alarm(alarm)) == Accepted()
            assert root in node.chain.tree
            await network.run_until(lambda: node.chain.head.root == genesis, slots=3)
            assert root in node.chain.refuted

    run_virtually(story())


def test_chunks_are_valid_from_the_slot_of_the_fork(tmp_path: Path) -> None:
    async def story() -> None:
        async with mining(tmp_path, 1) as network:
            proposer, _, block = await unpublished(network)
            outcomes = []
            for number, slot in enumerate((block.header.slot, block.header.slot + 1, None), 1):
                schedule(network, slot)
                node = await network.join(number, mines=False)
                outcomes.append(await node.chain.import_block(message(block), proposer.peer))
            reason = f"it lists chunks, but the fork science is not active in slot {block.header.slot}"
            assert outcomes == [Accepted(), *[Rejected("WrongCertificate", reason, True)] * 2]

    run_virtually(story())


def test_miners_and_requesters_follow_a_scheduled_fork(tmp_path: Path) -> None:
    small, large = PARAMETERS.input_bytes_max, LARGE_INPUT_BYTES_MAX

    async def story() -> None:
        async with mining(tmp_path, 1, fork_slot=24, grant=500_000) as network:
            (node,) = network.speakers

            def told() -> tuple[int, int]:
                full = SimpleNamespace(spec=network.spec, chain=node.chain, execution=node.execution)
                found = market_view.parameters(cast(Any, full))
                return found["parameters"]["input_bytes_max"], found["inputLimit"]

            assert told() == (large, small)
            await network.run_until(lambda: node.chain.head.certificate)
            assert node.chain.head.node.slot >= 24
            assert told() == (large, large)
            for number, slot in enumerate([0, *(block.header.slot for block in chain_of(node))]):
                limit = job_weight_rules(node.execution, number).input_bytes_max
                assert limit == (small if slot < 24 else large)
            assert job_weight_rules(node.execution, 10**6).input_bytes_max == small

    run_virtually(story())


def test_verification_runs_large_inputs_and_names_a_damaged_chunk(tmp_path: Path) -> None:
    async def story() -> Path:
        network = Network(tmp_path, 1, grant=0, genesis_seconds=1_700_000_000)
        schedule(network, 0)
        node = await network.add()
        await network.run_until(lambda: node.chain.head.node.height == 3)
        await network.stop()
        save_spec(node.folder, network.spec)
        return node.folder

    async def executed() -> list[bool]:
        return [found.outcome is not None async for found in verify_chain(folder, programs=[tmp_path])]

    folder = run_virtually(story())
    (tmp_path / "spin.wasm").write_bytes(SPIN)
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        assert runner.run(executed()) == [True] * 3
        with closing(sqlite3.connect(folder / "blocks.sqlite")) as db, db:
            db.execute("UPDATE chunks SET data = x'00' WHERE id = ?", SHARED[:1])
        with pytest.raises(VerificationFailed, match=rf"block 1 .*{SHARED[0].hex()}.*damaged"):
            runner.run(executed())
