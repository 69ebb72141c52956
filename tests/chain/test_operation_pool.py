"""Floods cannot displace useful votes, evidence or alarms from the operation pool."""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.chain import operation_pool as operations
from noria.chain import slasher as offences
from noria.chain import vote_pool
from noria.chain.certificates.check_queue import CheckState
from noria.chain.slasher import PER_MINER_MAX, EvidencePool
from noria.chain.validation_outcome import Ignored, ValidationOutcome
from noria.chain.vote_pool import VOTES_MAX, VotePool
from noria.consensus.certificates.alarms import Alarm, alarm_message, encode_alarm
from noria.consensus.parameters import DEVNET
from noria.consensus.slashing import AttributedVote, VoteEvidence, check_evidence, encode_evidence
from noria.consensus.slots import epoch_of
from noria.consensus.state import MinerRecord
from noria.consensus.validity import Accepted, Postponed
from noria.consensus.votes.messages import Checkpoint, SignedVote, Vote, vote_message
from noria.consensus.votes.voting_sets import VotingSet
from noria.consensus.weight import Snapshot, SnapshotRow
from noria.primitives.types import BlsSignature, Hash32
from tests.chain import harness
from tests.chain.harness import FakeKey, Network, Node, chain_of, fast_network, running, state_of
from tests.consensus.contract_rules import slashed
from tests.consensus.world import FAKE, PlainState, address, bls_key
from tests.virtual_time import run_virtually

pytestmark = pytest.mark.slow

ROOT = Hash32(b"\x01" * 32)
MINERS = [address(number) for number in range(20)]
STATE = PlainState({miner: MinerRecord(miner, bls_key(n), 1000) for n, miner in enumerate(MINERS)})


def vote(source: int, target: int, which: int = 0) -> Vote:
    return Vote(Checkpoint(source, ROOT), Checkpoint(target, Hash32(which.to_bytes(32, "big"))))


def twice(*numbers: int, target: int, which: int = 1) -> VoteEvidence:
    """Two votes of one or more miners for one epoch."""
    miners = sorted(numbers, key=lambda number: MINERS[number])
    signed = (
        AttributedVote(
            it,
            tuple(MINERS[number] for number in miners),
            FAKE.aggregate([FAKE.sign(bls_key(number), vote_message(ROOT, it)) for number in miners]),
        )
        for it in (vote(0, target), vote(0, target, which))
    )
    return VoteEvidence(*signed)


def signed(number: int, it: Vote) -> SignedVote:
    return SignedVote(it, MINERS[number], FAKE.sign(bls_key(number), vote_message(ROOT, it)))


# ---------------------------------------------------------------- votes


def foreign(number: int) -> SignedVote:
    """A vote for a checkpoint that has no other voter."""
    return SignedVote(vote(0, 5, 1 + number), address(1000 + number), BlsSignature(bytes(96)))


@pytest.mark.parametrize(("before", "after"), [(200, 0), (0, 200), (200, 200)])
def test_votes_that_count_stay_however_many_vote_for_something_else(before: int, after: int) -> None:
    pool = VotePool()
    for number in range(before):
        pool.add(foreign(number), counts=False)
    pool.add(signed(0, vote(0, 5)), counts=True)
    for number in range(after):
        pool.add(foreign(before + number), counts=False)
    assert len(pool) == min(1 + before + after, VOTES_MAX)
    assert pool.has(signed(0, vote(0, 5)))


def weighing(*weights: int) -> Snapshot:
    rows = [SnapshotRow(MINERS[n], bls_key(n), 0, 0, each, each) for n, each in enumerate(weights) if each]
    return Snapshot(0, tuple(sorted(rows, key=lambda row: row.miner)))


def test_pooled_votes_justify_above_two_thirds_and_each_counts_once() -> None:
    pool, voting_set = VotePool(), VotingSet([weighing(2, 2, 1, 1)])
    for number, which in (2, 1), (0, 0), (1, 0), (1, 0):
        pool.add(signed(number, vote(0, 5, which)), counts=not which)
        assert not pool.justifies(vote(0, 5), voting_set)
    pool.add(signed(3, vote(0, 5)), counts=True)
    assert pool.justifies(vote(0, 5), voting_set)


def test_pooled_votes_need_both_snapshots_and_are_weighed_again_for_another_set() -> None:
    pool, rear, front = VotePool(), weighing(7, 0, 3), weighing(0, 7, 3)
    both = VotingSet([rear, front])
    pool.add(signed(0, vote(0, 5)), counts=True)
    assert pool.justifies(vote(0, 5), VotingSet([rear]))
    assert not pool.justifies(vote(0, 5), both)
    pool.add(signed(1, vote(0, 5)), counts=True)
    assert pool.justifies(vote(0, 5), both)


def test_of_other_votes_those_stay_on_which_most_agree() -> None:
    pool = VotePool()
    rival = [signed(0, vote(0, 5, 2**100)), signed(1, vote(0, 5, 2**100))]
    for number in range(100):
        pool.add(foreign(number), counts=False)
    for it in rival:
        pool.add(it, counts=False)
    for number in range(100, 200):
        pool.add(foreign(number), counts=False)
    assert all(pool.has(it) for it in rival)
    # The newest vote stays, because it may still gain voters.
    assert pool.has(foreign(199))
    assert not pool.has(foreign(0))
    pool.prune(6)
    assert not len(pool)


@pytest.mark.slow
def test_the_votes_of_a_long_stall_leave_room_for_new_ones(tmp_path: Path) -> None:
    async def story() -> None:
        network = fast_network(tmp_path)
        node = await network.add(mines=False)
        root = node.chain.rules.genesis_root
        for epoch in range(1, VOTES_MAX + 2):
            await network.run_to(epoch * harness.PARAMETERS.epoch_slots)
            cast = Vote(Checkpoint(0, root), Checkpoint(epoch, root))
            for number in (0, 1):
                signature = FakeKey(number).sign(vote_message(root, cast))
                pooled = SignedVote(cast, harness.address(number), signature)
                await node.operations.import_vote(pooled)
                assert node.operations.votes.has(pooled), epoch
        await network.stop()

    run_virtually(story())


def test_voters_for_anything_do_not_drive_out_what_a_block_may_include(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(vote_pool, "VOTES_MAX", 3)

    async def story() -> None:
        network = await running(fast_network(tmp_path), 1)
        await network.run_to(36)
        node = network.nodes[0]
        own = node.journal.last_vote
        assert own is not None
        assert own.vote.target.epoch == 2
        assert node.operations.votes.has(own)
        root = node.chain.rules.genesis_root
        for number, target in ((1, 1), (1, 2), (1, 3), (2, 2), (3, 2)):
            other = vote(0, target, number)
            cast = SignedVote(other, harness.address(number), FakeKey(number).sign(vote_message(root, other)))
            assert isinstance(await node.operations.import_vote(cast), Accepted)
        assert node.operations.votes.has(own)
        await network.stop()

    run_virtually(story())


# ---------------------------------------------------------------- evidence


def test_offences_of_the_future_do_not_stand_before_those_of_the_present() -> None:
    pool = EvidencePool()
    for number in range(16):
        pool.add(DEVNET, twice(number, target=2**60))
    pool.add(DEVNET, twice(19, target=3))
    chosen, guilty = pool.select(DEVNET, FAKE, ROOT, STATE, 3)
    assert (chosen, guilty) == ((twice(19, target=3),), (MINERS[19],))


def test_what_the_next_epoch_can_punish_waits_and_what_is_paid_for_goes() -> None:
    pool = EvidencePool()
    pieces = [twice(0, target=3), twice(1, target=3), twice(1, target=4)]
    for evidence in pieces:
        pool.add(DEVNET, evidence)
    records = {**STATE.records, MINERS[1]: slashed(DEVNET, STATE.records[MINERS[1]], 3)}
    state = replace(STATE, records=records)
    pool.forget(pool.stale(DEVNET, FAKE, ROOT, state, 3))
    assert [pool.has(it) for it in pieces] == [True, False, True]
    assert pool.select(DEVNET, FAKE, ROOT, state, 3)[1] == (MINERS[0],)
    assert pool.select(DEVNET, FAKE, ROOT, state, 4)[1] == tuple(sorted(MINERS[:2]))


def test_a_repeat_offender_cannot_crowd_out_other_evidence() -> None:
    """Attack: an offender floods the evidence pool to protect another.

    A node keeps four items per offender and neither verifies nor forwards more.
    """
    pool = EvidencePool()
    pool.add(DEVNET, twice(0, target=3))
    for which in range(1, 1_000):
        evidence = twice(1, target=3, which=which)
        assert pool.wants(DEVNET, evidence) is (which <= PER_MINER_MAX)
        pool.add(DEVNET, evidence)
    pool.add(DEVNET, twice(2, target=3))
    assert pool.has(twice(0, target=3))
    assert pool.has(twice(2, target=3))
    assert len(pool) == PER_MINER_MAX + 2
    # Evidence that also accuses another miner is not redundant.
    both = twice(1, 3, target=3)
    assert pool.wants(DEVNET, both)
    pool.add(DEVNET, both)
    assert pool.has(both)
    assert pool.select(DEVNET, FAKE, ROOT, STATE, 3)[1] == tuple(sorted(MINERS[:4]))


def test_of_one_miners_offences_those_are_kept_that_can_be_punished_first() -> None:
    pool = EvidencePool()
    late = [twice(1, target=5, which=which) for which in range(1, PER_MINER_MAX + 1)]
    for evidence in late:
        pool.add(DEVNET, evidence)
    assert not pool.wants(DEVNET, twice(1, target=6))
    assert not pool.select(DEVNET, FAKE, ROOT, STATE, 4)[1]
    early = twice(1, target=4)
    assert pool.wants(DEVNET, early)
    pool.add(DEVNET, early)
    assert [pool.has(it) for it in (early, *late)] == [True] * PER_MINER_MAX + [False]
    assert pool.select(DEVNET, FAKE, ROOT, STATE, 4)[1] == (MINERS[1],)


@pytest.mark.long
@given(
    st.lists(
        st.tuples(st.sets(st.integers(0, 7), min_size=1, max_size=3), st.integers(1, 3), st.integers(1, 6)),
        max_size=60,
    )
)
def test_the_pool_keeps_evidence_against_every_accused_miner(
    offended: list[tuple[set[int], int, int]],
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(offences, "POOL_MAX", 8)
        pool, accused = EvidencePool(), set[int]()
        for numbers, target, which in offended:
            evidence = twice(*numbers, target=target, which=which)
            known, wanted = pool.has(evidence), pool.wants(DEVNET, evidence)
            assert pool.add(DEVNET, evidence) is pool.has(evidence)
            accused |= numbers
            assert known or wanted or not pool.has(evidence)
            assert len(pool) <= 8
            kept = [piece.accused for piece in pool._pool.values()]
            assert {miner for miners in kept for miner in miners} == {MINERS[n] for n in accused}
            assert pool._about == Counter(miner for miners in kept for miner in miners)


@pytest.mark.long
def test_a_flood_of_one_miners_offences_is_neither_checked_nor_passed_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    checked: list[object] = []

    def check(*about: Any) -> Any:
        checked.append(about)
        return check_evidence(*about)

    monkeypatch.setattr(operations, "check_evidence", check)

    async def story() -> None:
        network = await running(fast_network(tmp_path))
        await network.run_to(20)
        node = network.nodes[0]
        root = node.chain.rules.genesis_root

        def offence(number: int, which: int) -> bytes:
            votes = (vote(0, 1), vote(0, 1, which))
            signed = (
                AttributedVote(it, (harness.address(number),), FakeKey(number).sign(vote_message(root, it)))
                for it in votes
            )
            return encode_evidence([VoteEvidence(*signed)])

        assert isinstance(await node.operations.process_gossip_evidence(offence(2, 1)), Accepted)
        flood = [await node.operations.process_gossip_evidence(offence(3, which)) for which in range(1, 400)]
        assert [isinstance(outcome, Accepted) for outcome in flood].count(True) == PER_MINER_MAX
        assert all(isinstance(outcome, Ignored) for outcome in flood[PER_MINER_MAX:])
        assert len(checked) == 1 + PER_MINER_MAX
        # The limit also applies to evidence that the node detects itself.
        node.said.clear()
        for which in range(1, 50):
            cast = vote(0, 1, 1_000 + which)
            signature = FakeKey(3).sign(vote_message(root, cast))
            await node.operations.import_vote(SignedVote(cast, harness.address(3), signature))
        assert not [kind for kind, _ in node.said if kind == "evidence"]
        await network.run_to(40)
        for number in (2, 3):
            assert state_of(node).miners[harness.address(number)].slashed_epoch == 1
        await network.stop()

    run_virtually(story())


@pytest.mark.long
def test_nodes_take_no_evidence_of_an_offence_that_is_far_off(tmp_path: Path) -> None:
    async def story() -> None:
        network = await running(fast_network(tmp_path))
        await network.run_to(17)
        node = network.nodes[0]
        root, guilty = node.chain.rules.genesis_root, harness.address(3)

        def evidence(target: int) -> bytes:
            votes = (vote(0, target), vote(0, target, 1))
            signed = (AttributedVote(it, (guilty,), FakeKey(3).sign(vote_message(root, it))) for it in votes)
            return encode_evidence([VoteEvidence(*signed)])

        for target in (3, 2**60):
            outcome = await node.operations.process_gossip_evidence(evidence(target))
            assert isinstance(outcome, Ignored)
            assert "cannot be punished" in outcome.reason
        assert not len(node.operations.evidence)
        # Evidence from the next epoch is kept until that epoch starts.
        assert isinstance(await node.operations.process_gossip_evidence(evidence(2)), Accepted)
        await network.run_until(lambda: any(block.evidence for block in chain_of(node)))
        shown = next(block for block in chain_of(node) if block.evidence)
        epoch = epoch_of(node.chain.rules.parameters, shown.header.slot)
        assert state_of(node).miners[guilty].slashed_epoch == epoch >= 2
        # The node's earlier block did not include the evidence.
        own = [block.header.slot for block in chain_of(node) if block.header.proposer == harness.address(0)]
        assert any(17 < slot < 32 for slot in own)
        await network.stop()

    run_virtually(story())


# ---------------------------------------------------------------- alarms


async def careless(network: Network) -> Node:
    """A synced node that checks certificates only after an alarm."""
    node = await network.add(0, mines=False, name="careless")
    harness.stop_sampling(node)
    await network.run_to(24)
    return node


def shown(node: Node) -> list[Hash32]:
    """The roots of the blocks that show work, the latest first."""
    genesis = node.chain.rules.genesis_root
    return [block.root(genesis) for block in chain_of(node)[::-1] if block.certificate]


async def alarm(node: Node, number: int, root: Hash32) -> ValidationOutcome:
    signature = FakeKey(number).sign(alarm_message(node.chain.rules.genesis_root, root))
    return await node.operations.process_gossip_alarm(
        encode_alarm(Alarm(root, harness.address(number), signature))
    )


def slow_down(network: Network, seconds: float) -> list[bytes]:
    """Make each later run of the first engine take some time. Return the finished runs' inputs."""
    inputs = []

    async def run(program: Any, input: bytes, fuel_limit: int) -> Any:
        await asyncio.sleep(seconds)
        inputs.append(input)
        return network.machine.at_once(input, fuel_limit)

    for node in network.nodes:
        harness.stop_sampling(node)
    network.machine.run = run
    return inputs


@pytest.mark.long
def test_an_undecided_alarm_does_not_mute_its_signer(tmp_path: Path) -> None:
    async def story() -> None:
        network = await running(fast_network(tmp_path))
        node = await careless(network)
        first, second, *_ = shown(node)
        network.machine.broken.add("wasmtime")
        assert isinstance(await alarm(node, 2, first), Accepted)
        await network.run_to(25)
        assert node.chain.checker.state(first) is CheckState.UNDECIDED
        # Neither an undecided alarm nor another alarm for the same block mutes its signer.
        assert isinstance(await alarm(node, 1, first), Accepted)
        await network.run_to(26)
        assert node.chain.checker.state(first) is CheckState.UNDECIDED
        network.machine.broken.clear()
        for number in (1, 2):
            assert isinstance(await alarm(node, number, second), Accepted)
        # A new alarm retries an undecided check.
        assert isinstance(await alarm(node, 3, first), Accepted)
        await network.run_to(28)
        assert node.chain.checker.state(first) is CheckState.RIGHT
        await network.stop()

    run_virtually(story())


@pytest.mark.long
def test_one_alarm_of_each_signer_is_forwarded_at_a_time_and_all_are_followed(tmp_path: Path) -> None:
    async def story() -> None:
        network = await running(fast_network(tmp_path))
        node = await careless(network)
        checker = node.chain.checker
        slow_down(network, 100)
        first, second, third, *_ = shown(node)
        assert isinstance(await alarm(node, 2, first), Accepted)
        assert isinstance(await alarm(node, 2, second), Ignored)
        assert {first, second} <= checker.unchecked
        # Pruning a block clears its alarm.
        checker.forget([first])
        assert isinstance(await alarm(node, 2, third), Accepted)
        await network.stop()

    run_virtually(story())


@pytest.mark.long
def test_false_alarms_of_one_signer_that_come_together_cost_one_check(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        network = await running(fast_network(tmp_path))
        node = await careless(network)
        thread = node.chain.importer.thread
        inputs = slow_down(network, 0.5)

        async def slow(*work: Any) -> Any:
            await asyncio.sleep(0.01)
            return await thread(*work)

        monkeypatch.setattr(node.chain.importer, "thread", slow)
        roots = shown(node)[:4]
        found = await asyncio.gather(*(alarm(node, 2, root) for root in roots[:3]))
        assert [isinstance(outcome, Accepted) for outcome in found] == [True, False, False]
        await network.run_to(28)
        assert len(inputs) == 1
        assert "false alarm" in (await alarm(node, 2, roots[3])).reason
        await network.stop()

    run_virtually(story())


@pytest.mark.long
def test_an_alarm_about_a_block_of_an_epoch_that_this_chain_has_not_come_to_waits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        network = await running(fast_network(tmp_path))
        node = await careless(network)
        first, *_ = shown(node)
        with monkeypatch.context() as patch:
            # Simulate a block on a rival branch while the local branch has been empty for over an epoch.
            patch.setattr(node.chain.tree, "snapshot", lambda root, epoch: None)
            outcome = await alarm(node, 2, first)
        assert isinstance(outcome, Postponed)
        assert outcome.kind == "SnapshotMissing"
        assert isinstance(await alarm(node, 2, first), Accepted)
        await network.stop()

    run_virtually(story())


@pytest.mark.parametrize("is_abandoned", [False, True])
def test_an_alarm_that_overtakes_the_import_of_its_block_is_followed(
    tmp_path: Path, is_abandoned: bool
) -> None:
    async def story() -> None:
        network = await running(fast_network(tmp_path))
        node = await network.add(0, mines=False, name="careless")
        harness.stop_sampling(node)
        other = network.nodes[0]
        async with node.chain.lock:
            await network.run_until(lambda: other.chain.head.node.height)
            root = chain_of(other)[0].root(node.chain.rules.genesis_root)
            assert root in shown(other)
            hearing = asyncio.create_task(alarm(node, 2, root))
            await asyncio.sleep(0.01)
            if is_abandoned:
                hearing.cancel()
        await asyncio.sleep(0.01)
        assert node.chain.checker.state(root) is CheckState.RIGHT
        await network.stop()

    run_virtually(story())
