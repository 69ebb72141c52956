"""When real nodes vote while finality is stalled (protocol 4.7)."""

from dataclasses import replace

import pytest

from noria.chain import vote_pool
from noria.chain.validator.leader_round import find_leader
from noria.consensus import slots
from noria.consensus.votes.messages import Checkpoint, SignedVote, Vote, decode_signed_vote, vote_message
from noria.consensus.votes.vote_leader import STALLED_EPOCHS, leader_deadline
from tests.chain.harness import PARAMETERS, FakeKey, address, fast_network, running
from tests.virtual_time import run_virtually

pytestmark = pytest.mark.long

SHORT = replace(PARAMETERS, epoch_slots=8)
EPOCH = STALLED_EPOCHS
VOTE = slots.vote_slot(SHORT, EPOCH)
DEADLINE = leader_deadline(SHORT, EPOCH)


@pytest.fixture
def stalled(tmp_path):
    """Runs a story on four miners that are held until just before the first epoch with a leader."""

    def run(story):
        async def play():
            network = fast_network(tmp_path, 4, parameters=SHORT)
            await running(network)
            for node in network.nodes:
                node.miner.holds.add_wait(lambda slot: slot < EPOCH * SHORT.epoch_slots - 1)
            await network.run_to(EPOCH * SHORT.epoch_slots - 2)
            chain = network.nodes[0].chain
            assert await find_leader(chain, EPOCH - 1) is None
            drawn = await find_leader(chain, EPOCH)
            leader, *others = sorted(network.nodes, key=lambda node: address(node.number) != drawn)
            try:
                await story(network, leader, others)
            finally:
                await network.stop()

        run_virtually(play())

    return run


def votes_of(nodes):
    """Return the votes that the nodes have cast in the stalled epoch."""
    said = (decode_signed_vote(data).vote for node in nodes for kind, data in node.said if kind == "vote")
    return [vote for vote in said if vote.target.epoch == EPOCH]


def test_miners_vote_as_soon_as_the_leader_has(stalled):
    async def story(network, leader, others):
        await network.run_to(VOTE - 1)
        assert not votes_of(network.nodes)
        await network.run_to(VOTE)
        assert votes_of(others) == 3 * votes_of([leader]) != []

    stalled(story)


def test_without_the_leader_miners_vote_at_the_deadline_and_finality_returns(stalled):
    async def story(network, leader, others):
        await leader.stop()
        await network.run_to(DEADLINE - 1)
        assert not votes_of(others)
        await network.run_to(DEADLINE)
        assert len(votes_of(others)) == 3
        await network.run_until(lambda: others[0].chain.tree.final.epoch, slots=8 * SHORT.epoch_slots)

    stalled(story)


def test_a_miner_that_misses_the_leaders_vote_votes_at_the_deadline(stalled):
    async def story(network, leader, others):
        await network.run_to(VOTE - 1)
        network.partition([others[0].number], range(4))
        await network.run_to(VOTE)
        network.partition()
        await network.run_to(DEADLINE - 1)
        assert not votes_of(others[:1])
        await network.run_to(DEADLINE)
        assert len(votes_of(others[:1])) == 1

    stalled(story)


def test_a_leaders_false_and_conflicting_votes_only_delay_the_others(stalled):
    async def story(network, leader, others):
        await leader.stop()
        await network.run_to(VOTE - 1)
        chain = others[0].chain
        for root in (bytes(32), chain.head.root):
            vote = Vote(chain.tree.final, Checkpoint(EPOCH, root))
            signature = FakeKey(leader.number).sign(vote_message(chain.rules.genesis_root, vote))
            for node in others:
                await node.operations.import_vote(SignedVote(vote, address(leader.number), signature))
        await network.run_to(DEADLINE - 1)
        assert not votes_of(others)
        await network.run_to(DEADLINE)
        assert len(votes_of(others)) == 3
        assert bytes(32) not in {vote.target.root for vote in votes_of(others)}

    stalled(story)


def test_junk_votes_do_not_evict_the_leaders_vote_for_another_target(stalled, monkeypatch):
    # The previous epoch's votes take one place.
    monkeypatch.setattr(vote_pool, "VOTES_MAX", 2)

    async def story(network, leader, others):
        await leader.stop()
        await network.run_to(VOTE - 1)
        chain = others[0].chain
        pool = others[0].operations

        def signed(node, root):
            vote = Vote(chain.tree.final, Checkpoint(EPOCH, root))
            signature = FakeKey(node.number).sign(vote_message(chain.rules.genesis_root, vote))
            return SignedVote(vote, address(node.number), signature)

        for node in others[1:]:
            await pool.import_vote(signed(node, bytes(32)))
        await pool.import_vote(signed(leader, bytes([1]) * 32))
        assert pool.votes.has(signed(leader, bytes([1]) * 32))

    stalled(story)


def test_voters_that_take_turns_keep_them_but_the_leader_goes_first(stalled, monkeypatch):
    monkeypatch.setattr(slots, "VOTERS_PER_SLOT", 1)

    async def story(network, leader, others):
        snapshot = leader.chain.snapshot(0)
        first = [node for node in others if snapshot.position(address(node.number)) % 2 == 0]
        await network.run_to(VOTE)
        assert [node for node in others if votes_of([node])] == first
        assert votes_of([leader])
        await network.run_to(VOTE + 1)
        assert votes_of(others) == 3 * votes_of([leader])

    stalled(story)
