"""Offences are detected, proven on chain and slashed. False work certificates are refuted."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest import mock

import pytest

from noria.chain.certificates.check_queue import CheckState
from noria.chain.validation_outcome import AlreadyKnown, Ignored
from noria.consensus import slashing
from noria.consensus.certificates.alarms import Alarm, alarm_message, encode_alarm
from noria.consensus.fork_choice import ancestors
from noria.consensus.slots import epoch_of
from noria.consensus.validity import Accepted, Rejected, snapshot_of
from noria.consensus.votes.messages import Checkpoint, SignedVote, Vote, encode_signed_vote, vote_message
from noria.primitives.types import Hash32
from noria.work.units.ids import ProgramId
from noria.work.workers import Outcome
from tests.chain.harness import (
    FakeKey,
    address,
    agree,
    chain_of,
    fast_network,
    final_roots,
    heads,
    running,
    state_of,
    stop_sampling,
    units_of,
)
from tests.chain.offending import another_block, lying_network, with_input
from tests.virtual_time import run_virtually

pytestmark = pytest.mark.slow


@pytest.mark.long
def test_two_blocks_for_one_slot_cost_the_bond(tmp_path: Path) -> None:
    """Attack: nothing at stake.

    Votes finalise blocks, and a miner that equivocates loses its bond.
    """

    async def story() -> None:
        network = await running(fast_network(tmp_path))
        await network.run_to(20)
        node = network.nodes[0]
        block = chain_of(node)[-1]
        guilty = block.header.proposer
        outcome = await node.chain.process_gossip_block(
            with_input(node, another_block(node, block), block), "peer"
        )
        assert isinstance(outcome, Accepted)
        assert len(node.operations.evidence) == 1
        await network.run_to(40)
        assert agree(network)
        found = state_of(network.nodes[3]).miners[guilty]
        assert found.bond_wei == 0
        assert found.slashed_epoch in (1, 2)
        assert found.jailed_until_epoch > 30
        assert any(block.evidence for block in chain_of(network.nodes[2]))
        others = [miner for miner in state_of(node).miners.values() if miner.address != guilty]
        assert all(miner.bond_wei > 0 for miner in others)
        made = [b.header.slot for b in chain_of(node) if b.header.proposer == guilty]
        punished = next(b.header.slot for b in chain_of(node) if b.evidence)
        assert max(made) <= punished
        await network.run_to(100)
        assert min(node.chain.tree.final.epoch for node in network.nodes) >= 4
        assert not len(node.operations.evidence)
        await network.stop()

    run_virtually(story())


@pytest.mark.long
@pytest.mark.parametrize("as_segment", [False, True])
def test_import_verifies_each_piece_of_evidence_once(tmp_path: Path, as_segment: bool) -> None:
    async def story() -> None:
        network = await running(fast_network(tmp_path))
        await network.run_to(20)
        node = network.nodes[0]
        last = chain_of(node)[-1]
        await node.chain.process_gossip_block(with_input(node, another_block(node, last), last), "peer")
        await network.run_until(lambda: any(block.evidence for block in chain_of(node)))
        blocks = chain_of(node)
        messages = [with_input(node, block, block) for block in blocks]
        await network.stop()

        observer = await network.add(mines=False)
        with mock.patch.object(slashing, "check_evidence", wraps=slashing.check_evidence) as check:
            for data in messages:
                received = observer.chain.decode_block(data, "peer")
                assert not isinstance(received, Rejected)
                if as_segment:
                    assert await observer.chain.import_segment([received]) == 1
                else:
                    assert await observer.chain.import_received(received) == Accepted()
        assert check.call_count == sum(len(block.evidence) for block in blocks) == 1
        assert state_of(observer).miners[last.header.proposer].bond_wei == 0
        await observer.stop()

    run_virtually(story())


@pytest.mark.long
def test_two_votes_for_one_epoch_cost_the_bond(tmp_path: Path) -> None:
    async def story() -> None:
        network = await running(fast_network(tmp_path))
        await network.run_to(38)
        node = network.nodes[1]
        rules = node.chain.rules
        guilty = address(3)
        source = node.chain.head.state.finality.tallies[-1].source
        vote = Vote(source, Checkpoint(2, Hash32(b"\x11" * 32)))
        forged = SignedVote(vote, guilty, FakeKey(3).sign(vote_message(rules.genesis_root, vote)))
        outcome = await node.operations.process_gossip_vote(encode_signed_vote(forged), "peer")
        assert isinstance(outcome, Ignored)
        assert len(node.operations.evidence) == 1
        await network.run_to(50)
        assert state_of(network.nodes[2]).miners[guilty].bond_wei == 0
        assert agree(network)
        await network.run_to(100)
        assert len(heads(network)) == 1
        assert min(node.chain.tree.final.epoch for node in network.nodes) >= 4
        await network.stop()

    run_virtually(story())


@pytest.mark.long
def test_votes_of_strangers_forgeries_and_old_ones_are_not_kept(tmp_path: Path) -> None:
    async def story() -> None:
        network = await running(fast_network(tmp_path))
        await network.run_to(34)
        operations, rules = network.nodes[0].operations, network.nodes[0].chain.rules
        tally = network.nodes[0].chain.head.state.finality.tallies[-1]
        signature = FakeKey(7).sign(vote_message(rules.genesis_root, tally.vote))
        stranger = SignedVote(tally.vote, address(7), signature)
        assert isinstance(await operations.process_gossip_vote(encode_signed_vote(stranger)), Ignored)
        # Use a new vote, because the pool does not validate duplicates.
        uncast = Vote(tally.vote.source, Checkpoint(tally.target.epoch, Hash32(b"\x11" * 32)))
        forged = SignedVote(uncast, address(1), signature)
        assert isinstance(await operations.process_gossip_vote(encode_signed_vote(forged)), Rejected)
        old = Vote(Checkpoint(5, tally.target.root), Checkpoint(9, tally.target.root))
        assert isinstance(
            await operations.process_gossip_vote(encode_signed_vote(SignedVote(old, address(1), signature))),
            Ignored,
        )
        assert isinstance(await operations.process_gossip_vote(b"\xc0"), Rejected)
        assert isinstance(await operations.process_gossip_evidence(b"\xc0"), Rejected)
        assert isinstance(await operations.process_gossip_alarm(b"\xc0"), Rejected)
        await network.stop()

    run_virtually(story())


@pytest.mark.long
def test_a_false_certificate_is_refuted_by_all_nodes_and_never_becomes_final(tmp_path: Path) -> None:
    """Attack: claiming weight for fabricated work.

    A block must present a randomly drawn receipt, if nodes can repeat the unit and its requester has approved
    it. Nodes re-execute it and abandon the block if it is invalid.
    """

    async def story() -> None:
        network = await running(lying_network(tmp_path))
        liar, honest = network.nodes[3], network.nodes[:3]
        # The dishonest miner does not check its own certificates.
        liar.chain.checker.submit = lambda *arguments: None  # type: ignore[method-assign]
        for slot in range(121):
            await network.run_to(slot)
            # Even after an already refuted receipt reappears, the next block must extend the head.
            for node in honest:
                assert node.execution.pool_head.hash == node.chain.head.payload_hash, (slot, node.number)
        refuted = {kind for node in honest for kind, _ in node.said} & {"alarm"}
        assert refuted == {"alarm"}
        assert len({node.chain.head.root for node in honest}) == 1
        assert min(node.chain.tree.final.epoch for node in honest) >= 5
        false_blocks = [
            block
            for block in chain_of(honest[0])
            if block.header.proposer == address(3) and block.certificate
        ]
        assert not false_blocks
        engines = {engine for engine, _ in network.machine.runs}
        assert engines == {"wasmtime", "pulley"}
        await network.stop()

    run_virtually(story())


@pytest.mark.long
@pytest.mark.parametrize("is_right", [False, True])
def test_nothing_is_built_on_a_block_while_a_slow_second_engine_is_asked(
    tmp_path: Path, is_right: bool
) -> None:
    """Attack: an invalid result that is slow to refute, so that many blocks build on it.

    A node does not build on a suspect block while its second engine runs.
    """

    async def story() -> None:
        network = await running(fast_network(tmp_path) if is_right else lying_network(tmp_path))
        looks, others = network.nodes[0], network.nodes[1:]
        chain = looks.chain
        for node in others:
            # These nodes do not check, so they would build on the block.
            node.chain.checker.submit = lambda *arguments: None  # type: ignore[method-assign]

        async def confirm(program: ProgramId, input: bytes, fuel_limit: int) -> Outcome:
            await asyncio.sleep(6)
            return network.machine.at_once(input, fuel_limit, "pulley")

        network.machine.confirm = confirm  # type: ignore[method-assign]
        if is_right:
            # This machine computes one wrong result.
            network.machine.broken.add("wasmtime")
        suspect: set[Hash32] = set()
        for slot in range(100):
            await network.run_to(slot)
            now = {root for root in chain.tree.nodes if chain.checker.state(root) is CheckState.SUSPECT}
            assert now - {chain.tree.final.root} <= chain.suspect
            suspect |= now
            if suspect:
                network.machine.broken.clear()
            own = {node.root for node in ancestors(chain.tree.nodes, chain.head.root)}
            assert not own & chain.suspect, slot
        assert suspect
        states = {chain.certificate_state(root) for root in suspect}
        # A block stays suspect if finality or the end of the story comes before the second run.
        assert states - {CheckState.SUSPECT} == {CheckState.UNDECIDED if is_right else CheckState.REFUTED}
        if is_right:
            # The fault was local, so the node rejoins the common chain.
            assert agree(network)
        await network.stop()

    run_virtually(story())


@pytest.mark.long
def test_a_liar_with_slow_units_is_reported_at_once_and_its_later_blocks_are_held(tmp_path: Path) -> None:
    """Attack: a liar postpones its own refutation, or waits for a restart.

    The first mismatch raises the alarm and is stored. The node then checks all of the proposer's certificates
    and holds its new blocks.
    """

    async def story() -> None:
        network = await running(lying_network(tmp_path))
        *honest, liar = network.nodes
        liar.chain.checker.submit = lambda *arguments: None  # type: ignore[method-assign]
        for node in honest[1:]:
            stop_sampling(node)
        slow = set(units_of(3))

        async def run(program: ProgramId, input: bytes, fuel_limit: int) -> Outcome:
            # This is beyond the quick worker's limit, and within a hold.
            await asyncio.sleep(2.5 if input in slow else 0)
            return network.machine.at_once(input, fuel_limit)

        network.machine.run = run  # type: ignore[method-assign]
        network.machine.confirm = lambda *unit: asyncio.sleep(3600)  # type: ignore[method-assign]
        await network.run_until(lambda: all(node.chain.store.is_offender(address(3)) for node in honest), 100)
        chain = honest[1].chain
        assert not chain.refuted
        before = set(chain.tree.nodes)

        def new_lies() -> set[Hash32]:
            found = {block.root for block in chain.tree if block.proposer == address(3) and block.certificate}
            return found - before

        await network.run_until(new_lies, 100)
        (root,) = new_lies()
        assert chain.checker.state(root) in (CheckState.WAITING, CheckState.CHECKING)
        assert root not in chain.head_chain()
        epoch = chain.status.epoch
        await network.run_until(lambda: chain.tree.final.epoch > epoch, 100)
        assert root not in final_roots(honest[1])
        await network.stop()

    run_virtually(story())


def test_an_alarm_makes_a_node_look_that_would_not_have_looked(tmp_path: Path) -> None:
    async def story() -> None:
        network = await running(fast_network(tmp_path))
        careless = await network.add(0, mines=False, name="careless")
        stop_sampling(careless)
        checker = careless.chain.checker
        rules = careless.chain.rules

        def certified() -> list[Hash32]:
            return [block.root(rules.genesis_root) for block in chain_of(careless) if block.certificate]

        await network.run_until(lambda: len(certified()) >= 2)
        other, root = certified()[-2:]
        assert checker.state(root) is CheckState.NOT_DRAWN
        signature = FakeKey(2).sign(alarm_message(rules.genesis_root, root))
        alarm = encode_alarm(Alarm(root, address(2), signature))
        assert isinstance(await careless.operations.process_gossip_alarm(alarm), Accepted)
        assert isinstance(await careless.operations.process_gossip_alarm(alarm), AlreadyKnown | Ignored)
        await network.run_until(lambda: checker.state(root) is CheckState.RIGHT, 10)
        # The alarm was false, so the node ignores its signer for the inactivity window.
        second = Alarm(other, address(2), FakeKey(2).sign(alarm_message(rules.genesis_root, other)))
        outcome = await careless.operations.process_gossip_alarm(encode_alarm(second))
        assert isinstance(outcome, Ignored)
        assert "false alarm" in outcome.reason
        forged = Alarm(other, address(1), second.signature)
        assert isinstance(await careless.operations.process_gossip_alarm(encode_alarm(forged)), Rejected)
        await network.stop()

    run_virtually(story())


@pytest.mark.long
def test_a_machine_whose_engines_disagree_refutes_no_block(tmp_path: Path) -> None:
    async def story() -> None:
        network = await running(fast_network(tmp_path))
        network.machine.broken.add("wasmtime")
        await network.run_to(60)
        states = {node.chain.checker.state(root) for node in network.nodes for root in node.chain.tree.nodes}
        assert CheckState.UNDECIDED in states
        assert CheckState.REFUTED not in states
        assert not any(node.chain.store.is_offender(address(n)) for node in network.nodes for n in range(4))
        assert min(node.chain.tree.final.epoch for node in network.nodes) >= 2
        await network.stop()

    run_virtually(story())


@pytest.mark.long
def test_a_refuted_block_is_valid_for_ever_once_a_descendant_checkpoint_is_final(tmp_path: Path) -> None:
    async def story() -> None:
        network = await running(lying_network(tmp_path), 4)
        # Only the observer checks certificates.
        for node in network.nodes:
            node.chain.checker.submit = lambda *arguments: None  # type: ignore[method-assign]
        observer = await network.add(0, mines=False, name="observer")
        refuted: set[Hash32] = set()
        for slot in range(121):
            await network.run_to(slot)
            refuted |= observer.chain.refuted
            # A descendant of a refuted block cannot be the observer's head until it is pardoned or final.
            ancestors = {block.root(observer.chain.rules.genesis_root) for block in chain_of(observer)}
            assert ancestors & observer.chain.refuted <= observer.chain.selector.pardoned, slot
            # The first justification is two epochs old in epoch 3.
            assert slot >= 48 or not observer.chain.selector.pardoned
        false_blocks = [
            b for b in chain_of(network.nodes[0]) if b.header.proposer == address(3) and b.certificate
        ]
        assert false_blocks
        assert min(node.chain.tree.final.epoch for node in network.nodes[:4]) >= 5
        # The observer follows finality even though it has refuted an ancestor.
        assert observer.chain.tree.final.epoch >= 5
        assert agree(network)
        final, roots = (
            set(final_roots(observer)),
            {block.root(observer.chain.rules.genesis_root) for block in false_blocks},
        )
        assert refuted & roots & final
        assert not observer.chain.refuted & final
        # The observer keeps its verdict. It has no weight, so it raises no alarm.
        states = {observer.chain.certificate_state(root) for root in refuted & roots & final}
        assert states == {CheckState.REFUTED}
        assert not any(kind == "alarm" for kind, _ in observer.said)
        await network.stop()

    run_virtually(story())


@pytest.mark.long
@pytest.mark.parametrize(("epoch", "slot"), [(1, 16), (2, 40)])
def test_snapshots_of_all_nodes_are_the_same(tmp_path: Path, epoch: int, slot: int) -> None:
    async def story() -> None:
        network = await running(fast_network(tmp_path))
        await network.run_to(slot)
        found = set()
        for node in network.nodes:
            view = node.chain.tree.view(node.chain.head.root)
            assert view is not None
            snapshot = snapshot_of(view, epoch)
            assert len(snapshot.rows) == 4
            assert all(row.weight > row.grant > 0 for row in snapshot.rows)
            found.add(snapshot)
            assert epoch_of(node.chain.rules.parameters, slot) >= epoch
        assert len(found) == 1
        await network.stop()

    run_virtually(story())
