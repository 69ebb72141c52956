"""The costs of consensus that grow with the number of miners."""

from dataclasses import replace

import pytest

from noria.chain import slasher
from noria.chain.contract_view import ContractView
from noria.consensus.slashing import AttributedVote
from noria.consensus.votes.messages import Checkpoint, Vote
from noria.consensus.weight import take_snapshot
from noria.execution.consensus_state import SINGLE_READS_MAX, ConsensusState
from noria.execution.spec.genesis import GenesisWork
from tests.chain.crowd import Crowd
from tests.chain.harness import PARAMETERS, fast_network
from tests.contracts.court import Court, court_spec
from tests.contracts.gas_counting import CountingReader
from tests.contracts.network import address, root
from tests.virtual_time import run_virtually

MINERS = 40


@pytest.fixture(scope="module")
def network(tmp_path_factory):
    work = [
        GenesisWork(
            miner=address(m), job=1, k=0, first_index=i, count=1, root=root(8 * m + i), fuel=9, weight=9
        )
        for m in range(MINERS)
        for i in range(8)
    ]
    court = Court.start(
        tmp_path_factory.mktemp("chain"), replace(court_spec(MINERS), genesis_work=tuple(work))
    )
    yield court.network
    court.close()


def counted(network):
    reader = CountingReader(network.engine)
    return reader, ConsensusState(reader, network.engine.head.hash, network.spec.parameters.leak_epochs)


@pytest.mark.long
def test_a_snapshot_reads_miners_in_pages(network):
    reader, state = counted(network)
    snapshot = take_snapshot(network.spec.parameters, ContractView(state, bytes(32), bytes(32)), {}, 2)
    assert [row.hi for row in snapshot.rows] == [72] * MINERS
    assert reader.calls < 12


def test_a_few_miners_are_read_one_by_one_and_many_in_pages(network):
    reader, state = counted(network)
    everyone = network.state().miners
    assert (state.miner(address(3)), state.miner(bytes(20)), reader.calls) == (everyone[address(3)], None, 2)
    assert [state.miner(miner) for miner in everyone] == list(everyone.values())
    assert reader.calls == SINGLE_READS_MAX + 2


def vote_of(voter, epoch, target=1):
    vote = Vote(Checkpoint(0, bytes(32)), Checkpoint(epoch, bytes([target]) * 32))
    return AttributedVote(vote, (voter.to_bytes(20),), bytes(96))


def test_a_double_vote_is_noticed_among_five_thousand_voters():
    watching = slasher.Slasher(bytes(32))
    assert not any(watching.vote(vote_of(voter, 1)) for voter in range(5_000))
    assert all(watching.vote(vote_of(voter, 1, target=2)) for voter in range(5_000))


@pytest.mark.parametrize(
    ("voters", "later_votes", "is_noticed"),
    [(1, 127, True), (1, 128, False), (4_096, 127, True), (4_097, 127, False)],
)
def test_a_surrounded_vote_is_noticed_among_a_voters_last_128(voters, later_votes, is_noticed):
    def vote(source, target):
        link = Vote(Checkpoint(source, bytes(32)), Checkpoint(target, bytes(32)))
        return watching.vote(AttributedVote(link, (bytes(20),), bytes(96)))

    watching = slasher.Slasher(bytes(32))
    for voter in range(1, voters):
        watching.vote(vote_of(voter, 1))
    surrounded = Vote(Checkpoint(1, bytes(32)), Checkpoint(2, bytes(32)))
    assert not any([vote(1, 2), *(vote(1, 3 + number) for number in range(later_votes))])
    assert (surrounded in [evidence.first.vote for evidence in vote(0, 200)]) == is_noticed


def test_many_voters_share_the_slashers_memory(monkeypatch):
    monkeypatch.setattr(slasher, "VOTES_MAX", 30)
    watching = slasher.Slasher(bytes(32))
    for epoch in range(1, 6):
        for voter in range(10):
            watching.vote(vote_of(voter, epoch))
    assert [bool(watching.vote(vote_of(epoch, epoch, target=2))) for epoch in range(1, 6)] == [0, 0, 1, 1, 1]


def test_a_node_computes_the_next_snapshot_when_an_epoch_begins(tmp_path):
    async def story():
        network = fast_network(tmp_path, 1)
        tree = (await network.add(mines=False)).chain.tree
        await network.run_to(PARAMETERS.epoch_slots)
        await network.stop()
        return [epoch for _, epoch in tree._snapshots]

    assert run_virtually(story()) == [2]


@pytest.mark.long
def test_three_hundred_miners_vote_in_turns_and_finalise(tmp_path):
    async def story():
        crowd = Crowd(
            tmp_path, replace(PARAMETERS, epoch_slots=32, window_epochs=4, leak_epochs=4), 300, nodes=1
        )
        await crowd.start()
        try:
            return [await crowd.run_epoch() for _ in range(3)]
        finally:
            await crowd.network.stop()

    last = run_virtually(story())[-1]
    assert last.final_epoch == last.epoch - 1
    assert (sorted(last.votes_by_slot), last.votes_by_slot.total()) == ([8, 9], 240)
