"""State machine for invariant 8: replay from genesis reaches the same state at every block.

Nodes produce blocks with all kinds of transactions, and are partitioned, stopped, killed and restarted.
Miners join, leave, become inactive and equivocate. Every node must derive the same state from a block. At the
end, fresh nodes replay the history: one imports the abandoned branches before the canonical chain, one
imports only the canonical chain in segments, and one runs ``noria chain verify``. All must agree with the
original nodes on every block.
"""

from __future__ import annotations

import asyncio
import json
import shutil
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial
from random import Random
from unittest import mock

from hypothesis import event
from hypothesis import strategies as st
from hypothesis.stateful import initialize, invariant, precondition, rule

from noria._core import keccak256
from noria.chain.blocks.import_queue import ReceivedBlock
from noria.chain.blocks.tree import KnownBlock
from noria.chain.recovery import open_chain
from noria.consensus.blocks import Block, decode_block
from noria.consensus.fork_choice import descends
from noria.consensus.validity import Accepted, BlockState
from noria.consensus.votes.messages import Checkpoint, SignedVote, Vote, encode_signed_vote, vote_message
from noria.execution.consensus_state import ConsensusState
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.system_contracts import BEACON_ROOTS, CONSENSUS, MINER_REGISTRY, WORK_LEDGER
from noria.node.storage import verify
from noria.node.storage.data_dir import save_spec
from noria.node.storage.verify import Verified, verify_chain
from noria.primitives.hashes import blake3
from noria.primitives.types import Address, Hash32
from tests.chain.harness import (
    PARAMETERS,
    FakeKey,
    Node,
    address,
    agree,
    chain_of,
    fast_network,
    heads,
    sent,
    state_of,
)
from tests.chain.invariants.any_transactions import KINDS, RECORDED_SLOTS, RECORDER, Writer, with_contracts
from tests.chain.invariants.mortal import NEVER, Mortal, SteppingEngine
from tests.chain.invariants.network_machine import NetworkMachine, WatchedNode
from tests.chain.offending import another_block, with_input
from tests.consensus.world import FAKE
from tests.traces import call_trace
from tests.work.modules import SPIN

MINERS = 4
LEAVER, GUILTY = 2, 3
"""The genesis miner that may withdraw its bond, and the one that may be slashed."""
PAST_SECONDS = 1_700_000_000
"""A genesis time in the past, because verification uses the real clock."""
SMALL = replace(PARAMETERS, epoch_slots=8, window_epochs=5, leak_epochs=5, jail_epochs=2, grant_epochs=3)
"""Credit expires, grants decay and silent miners become inactive within a short run."""
EPOCH = SMALL.epoch_slots
CUT_SLOTS = 3 * EPOCH
"""Maximum length of a partition. All miners vote before it and no node is killed during it, because groups
that miss each other's votes for LEAK epochs diverge permanently.
"""
EPOCHS_LOST_MAX = 3
PROVEN = (RECORDER, CONSENSUS, MINER_REGISTRY, WORK_LEDGER, BEACON_ROOTS)
SLOTS = [slot.to_bytes(32, "big") for slot in range(RECORDED_SLOTS)]


@dataclass(frozen=True)
class Made:
    """An encoded block, and the state that its first node derived from it."""

    data: bytes
    parent: Hash32
    state: BlockState
    carried: dict[str, object]


def read(contracts: ConsensusState, number: int) -> dict[str, object]:
    """The consensus data in the contracts after block ``number``."""
    epoch = contracts.randomness.epoch
    return {
        "miners": list(contracts.miners.values()),
        "credit": contracts.credit_windows(list(contracts.miners), 0, epoch),
        "floor": contracts.floor_price_wei,
        "randomness": (contracts.randomness, contracts.prev_randao(number)),
        "finality": (contracts.justified, contracts.finalised, contracts.open_tallies),
        "votes": contracts.voting_history,
        "sleep": (contracts.inactive, contracts.newly_inactive),
        "roots": [contracts.snapshot_root(number) for number in range(epoch + 2)],
    }


def carried(node: Node, known: KnownBlock) -> dict[str, object]:
    """The state that a node derives from a block, read through its caches."""
    tree, epoch = node.chain.tree, known.state.randomness.epoch
    view = tree.view(known.root)
    assert view is not None
    return {
        "state": known.state,
        "records": list(view.state.miners()),
        "snapshots": [tree.snapshot(known.root, number) for number in (epoch, epoch + 1)],
        **read(view.state.contracts, known.state.payload.number),
    }


def engine_view(node: Node, state: BlockState, holders: list[Address]) -> dict[str, object]:
    """A block's contents, receipts and post-state according to a node's engine."""
    engine, block_hash = node.engine, state.payload.block_hash
    engine = engine.plain if isinstance(engine, SteppingEngine) else engine
    header = engine.header(block_hash)
    assert header is not None
    proofs = {contract: engine.proof_json(block_hash, contract, SLOTS) for contract in PROVEN}
    for proof in proofs.values():
        top = bytes.fromhex(json.loads(proof)["accountProof"][0][2:])
        assert keccak256(top) == header.state_root
    transactions = engine.transaction_hashes(block_hash)
    assert transactions is not None
    # Each trace repeats the transactions before it, which would take minutes for a full block.
    traced = range(min(len(transactions), 64))
    return {
        "header": header.to_json(),
        "block": engine.block_json(block_hash, True),
        "receipts": engine.block_receipts_json(block_hash),
        "traces": [call_trace(engine, block_hash, index, withLog=True) for index in traced],
        "accounts": engine.nonces(block_hash, holders),
        "proofs": proofs,
        **read(ConsensusState(engine, block_hash, SMALL.leak_epochs), header.number),
    }


class Histories(NetworkMachine):
    """Generates a history and replays it on fresh nodes."""

    def __init__(self) -> None:
        super().__init__()
        self.made: dict[Hash32, Made] = {}
        self.differences: list[str] = []
        self.doubled: set[int] = set()
        self.cut_until = self.whole_since = self.epochs_lost = 0

    @initialize(seed=st.integers(0, 2**32 - 1))
    def begin(self, seed: int) -> None:
        self.dice = Random(seed)
        self.network = fast_network(self.folder, MINERS, parameters=SMALL, genesis_seconds=PAST_SECONDS)
        self.network.spec = self.specification()
        self.nodes = [
            WatchedNode(self.network, number, lambda *said: None, self.saw) for number in range(MINERS)
        ]
        self.network.nodes.extend(self.nodes)

        async def start() -> None:
            for node in self.nodes:
                await node.start()

        self.do(start())
        self.genesis = self.nodes[0].chain.tree.genesis
        self.writer = Writer.on(self.network.spec, self.genesis.root, LEAVER)

    def specification(self) -> ChainSpec:
        return with_contracts(self.network.spec)

    def saw(self, node: Node, block: Block, known: KnownBlock) -> None:
        self.compare(node, known)

    def compare(self, node: Node, known: KnownBlock) -> None:
        """Compare a node's state after a block with that of the first node that had the block."""
        if known.root == self.genesis.root:
            return
        made, found = self.made.get(known.root), carried(node, known)
        if made is None:
            data = sent(node, known.root)
            self.made[known.root] = Made(data, known.node.parent_root, known.state, found)
        else:
            self.differences += [
                f"node {node.number}, slot {known.node.slot}, {name}: {found[name]}, first {value}"
                for name, value in made.carried.items()
                if found[name] != value
            ]

    async def pass_slots(self, slots: int) -> None:
        """Advance time while sending transactions. Heal a partition before it lasts too long."""
        end = self.slot + slots
        while self.slot < end:
            if self.network.cut and self.slot >= self.cut_until:
                self.network.partition()
                self.whole_since = self.slot
                end = max(end, self.slot + EPOCH // 2)
            await self.send_some()
            await self.to_slot(self.slot + 1)

    async def send_some(self) -> None:
        nodes = [node for node in self.nodes if node.running and self.dice.randrange(2)]
        for _ in range(self.dice.randrange(5) if nodes else 0):
            kind, number = self.dice.choice(sorted(KINDS)), self.dice.randrange(10)
            nonce_of = partial(self.nonce, nodes[0])
            raw = self.writer.write(kind, number, nonce_of, self.dice.randrange(10**18))
            for node in nodes:
                await node.execution.submit([raw])

    def nonce(self, node: Node, number: int) -> int:
        account = address(number)
        at_head = node.engine.account(node.execution.head.hash, account).nonce
        return node.execution.mempool.pending_nonce(account, at_head)

    # ------------------------------------------------------------ rules

    @rule(slots=st.sampled_from([2, 4, 7, 12]))
    def time_passes(self, slots: int) -> None:
        self.do(self.pass_slots(slots))

    @precondition(lambda self: not self.network.cut)
    @rule(first=st.sets(st.integers(0, MINERS - 1), min_size=1, max_size=MINERS // 2))
    def the_network_is_cut(self, first: set[int]) -> None:
        async def cut() -> None:
            await self.start_all()
            await self.pass_slots(max(0, self.whole_since + EPOCH + EPOCH // 2 - self.slot))
            self.network.partition(sorted(first), sorted(set(range(MINERS)) - first))
            self.cut_until = self.slot + CUT_SLOTS
            await self.pass_slots(EPOCH)

        self.do(cut())

    @precondition(lambda self: self.network.cut)
    @rule()
    def the_network_is_mended(self) -> None:
        self.cut_until = self.slot
        self.do(self.pass_slots(4))

    @precondition(lambda self: not self.network.cut)
    @rule(who=st.integers(0, MINERS - 1), steps=st.integers(0, 25))
    def one_is_killed(self, who: int, steps: int) -> None:
        if self.nodes[who].running:
            self.do(self.killed(self.nodes[who], steps))

    @precondition(lambda self: not all(node.running for node in self.nodes))
    @rule()
    def all_are_started(self) -> None:
        self.do(self.start_all())

    async def start_all(self) -> None:
        for node in self.nodes:
            if not node.running:
                self.whole_since = self.slot
                await node.rise(0.0, NEVER)
                for known in node.chain.tree:
                    self.compare(node, known)

    @rule(who=st.integers(0, MINERS - 1), engine_is_lost=st.booleans())
    def one_is_started_again(self, who: int, engine_is_lost: bool) -> None:
        """A restart restores the same state, even if the node must execute all blocks again."""
        if self.nodes[who].running:
            self.do(self.restart(self.nodes[who], engine_is_lost))

    async def restart(self, node: Mortal, engine_is_lost: bool) -> None:
        chain = node.chain
        before = {known.root: known for known in chain.tree}, chain.tree.final
        head = chain.head.root
        voted = [each.root for each in chain.selector.voted if descends(chain.tree.nodes, head, each.root)]
        await node.stop()
        if engine_is_lost:
            shutil.rmtree(node.folder / "engine")
        await node.rise(0.0, NEVER)
        chain = node.chain
        assert ({known.root: known for known in chain.tree}, chain.tree.final) == before
        # Votes that no block includes are lost, and they may have chosen the head.
        if all(descends(chain.tree.nodes, chain.head.root, target) for target in voted):
            assert chain.head.root == head

    @precondition(lambda self: self.epochs_lost < EPOCHS_LOST_MAX and not self.network.cut)
    @rule(epochs=st.integers(1, 2))
    def an_epoch_passes_without_blocks(self, epochs: int) -> None:
        self.epochs_lost += epochs

        async def stop() -> None:
            for node in self.nodes:
                if node.running:
                    await node.stop()
            await self.pass_slots((epochs + 1) * EPOCH)
            await self.start_all()
            await self.pass_slots(2)

        self.do(stop())

    @rule(who=st.sets(st.integers(0, MINERS - 1), min_size=1))
    def the_guilty_signs_two_blocks(self, who: set[int]) -> None:
        nodes = self.running(who)
        own = [
            known
            for known in (nodes[0].chain.tree if nodes else ())
            if known.proposer == address(GUILTY)
            and known.node.slot not in self.doubled
            and known.node.parent_root in nodes[0].chain.tree
        ]
        if own:
            known = max(own, key=lambda known: known.node.slot)
            self.doubled.add(known.node.slot)
            body = nodes[0].chain.block_by_root(known.root)
            assert body is not None
            block = decode_block(body.block)
            data = with_input(nodes[0], another_block(nodes[0], block), block)
            self.do(self.hear(nodes, "block", [data]))

    @rule(who=st.sets(st.integers(0, MINERS - 1), min_size=1))
    def the_guilty_votes_twice(self, who: set[int]) -> None:
        nodes = self.running(who)
        epoch = self.slot // EPOCH
        if not nodes or epoch == 0:
            return
        votes = []
        for target in (b"one", b"another"):
            vote = Vote(Checkpoint(0, self.genesis.root), Checkpoint(epoch, blake3(target)))
            signature = FakeKey(GUILTY).sign(vote_message(self.genesis.root, vote))
            votes.append(encode_signed_vote(SignedVote(vote, address(GUILTY), signature)))
        self.do(self.hear(nodes, "vote", votes))

    async def hear(self, nodes: list[Mortal], kind: str, messages: list[bytes]) -> None:
        self.deliver(nodes, kind, messages, self.nodes[GUILTY])
        await self.pass_slots(2)

    # ------------------------------------------------------------ invariants

    @invariant()
    def all_carry_on_the_same(self) -> None:
        assert self.differences == []

    @invariant()
    def all_say_the_same_of_their_heads(self) -> None:
        found: dict[Hash32, dict[str, object]] = {}
        for node in self.nodes:
            if node.running and node.chain.head.root != self.genesis.root:
                head = node.chain.head
                says = engine_view(node, head.state, sorted(self.writer.holders))
                assert says == found.setdefault(head.root, says)

    def end(self) -> None:
        self.do(self.come_together())
        self.all_carry_on_the_same()
        self.do(self.live_it_again())
        self.verify()
        self.do(self.network.stop())

    async def come_together(self) -> None:
        await self.start_all()
        await self.all_again()
        await self.pass_slots(3 * EPOCH)
        # No new blocks may appear during the replays.
        for node in self.nodes:
            node.mute = True
        assert len(heads(self.network)) == 1
        assert agree(self.network)
        self.tell_statistics()

    def tell_statistics(self) -> None:
        node = self.nodes[0]
        line = {block.root(self.genesis.root) for block in chain_of(node)}
        event(f"blocks: {len(line) // 20 * 20} or more")
        event(f"left blocks: {(len(self.made) - len(line)) // 5 * 5} or more")
        statuses = {"0x1": 0, "0x0": 0}
        for root in line:
            receipts = node.engine.block_receipts_json(self.made[root].state.payload.block_hash)
            for receipt in json.loads(receipts or b"[]"):
                statuses[receipt["status"]] += 1
        event(f"transactions that went through: {statuses['0x1'] // 20 * 20} or more")
        event(f"transactions that failed: {statuses['0x0'] // 20 * 20} or more")
        state = state_of(node)
        event(f"late miners: {len(state.miners) > MINERS}")
        event(f"slashed: {any(miner.slashed_epoch is not None for miner in state.miners.values())}")
        event(f"asleep: {bool(state.inactive)}")

    async def live_it_again(self) -> None:
        node = self.dice.choice(self.nodes)
        line = [block.root(self.genesis.root) for block in chain_of(node)]
        assert all(root in self.made for root in line)
        stranger = Node(self.network, 0, False, "stranger")
        await stranger.start()
        for root in self.branches_first(set(line)):
            outcome = await stranger.chain.import_block(self.made[root].data, "history")
            assert isinstance(outcome, Accepted), (outcome, self.made[root].state.slot)
            known = stranger.chain.tree.get(root)
            assert known is not None
            self.compare(stranger, known)
        reader = Node(self.network, 0, False, "reader")
        await reader.start()
        await self.read(reader, line)
        for other in (stranger, reader):
            assert other.chain.head.root == node.chain.head.root
        assert stranger.chain.tree.final == node.chain.tree.final
        # The last finalising votes may be on an abandoned branch.
        assert reader.chain.tree.final.epoch <= node.chain.tree.final.epoch
        assert reader.chain.tree.final.root in (self.genesis.root, *line)
        self.all_carry_on_the_same()
        self.check_supply(stranger)
        holders = sorted(self.writer.holders)
        for root, made in self.made.items():
            says = engine_view(stranger, made.state, holders)
            for other in (reader, self.dice.choice(self.nodes)):
                if other.engine.header(made.state.payload.block_hash) is not None:
                    assert engine_view(other, made.state, holders) == says
                else:
                    assert root not in line
        for other in (stranger, reader):
            await other.stop()

    def branches_first(self, line: set[Hash32]) -> Iterator[Hash32]:
        """All blocks, parents first, with abandoned branches before the canonical one."""
        children = defaultdict(list)
        for root, made in self.made.items():
            children[made.parent].append(root)
        todo = [self.genesis.root]
        while todo:
            root = todo.pop()
            if root in self.made:
                yield root
            todo += sorted(children[root], key=lambda child: (child not in line, child))

    async def read(self, reader: Node, line: list[Hash32]) -> None:
        """Import blocks in segments, as range sync does."""
        while line:
            count = self.dice.randint(1, 5)
            several, line = line[:count], line[count:]
            received_blocks = [reader.chain.decode_block(self.made[root].data, "peer") for root in several]
            assert all(isinstance(received, ReceivedBlock) for received in received_blocks)
            assert await reader.chain.import_segment(received_blocks) == len(several)  # type: ignore[arg-type]
            for known in map(reader.chain.tree.get, several):
                # Finality may already have pruned some blocks from the tree.
                if known is not None:
                    self.compare(reader, known)

    def check_supply(self, node: Node) -> None:
        """After every block, the balances plus the burned base fees equal the genesis supply."""
        spent = {self.genesis.root: 0}
        for root in self.branches_first(set()):
            made = self.made[root]
            header = node.engine.header(made.state.payload.block_hash)
            assert header is not None
            spent[root] = spent[made.parent] + header.gas_used * header.base_fee_per_gas
            held = sum(wei for _, wei in node.engine.nonces(header.hash, sorted(self.writer.holders)))
            assert held + spent[root] == self.network.spec.supply

    def verify(self) -> None:
        """Verify a node's files as an operator would, but with the fake signature scheme."""
        node = self.dice.choice(self.nodes)
        save_spec(node.folder, self.network.spec)
        (node.folder / "programs").mkdir(exist_ok=True)
        (node.folder / "programs" / "spin.wasm").write_bytes(SPIN)

        async def collect() -> list[Verified]:
            return [found async for found in verify_chain(node.folder)]

        with mock.patch.object(verify, "open_chain", partial(open_chain, scheme=FAKE)):
            found = asyncio.run(collect())
        for each in found:
            assert each.state_root == self.made[each.stored.root].state.payload.state_root
        assert found[-1].stored.height == node.chain.head.node.height
