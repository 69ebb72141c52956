"""Real nodes after a backup, a snapshot or a halt, and with evidence against themselves."""

import asyncio
import shutil
from dataclasses import replace
from unittest.mock import Mock

import pytest

from noria.bindings.market.calls import wake_call
from noria.chain.validation_outcome import Ignored
from noria.chain.validator.absence_guard import NO_WITNESSES, AbsenceGuard
from noria.chain.validator.own_offence import KEY_CONFLICT, OwnOffence
from noria.chain.validator.owner_word import WordNotTaken, give_word, word_file
from noria.consensus.slashing import AttributedVote, VoteEvidence, encode_evidence
from noria.consensus.validity import Rejected
from noria.consensus.votes.finality import Tally
from noria.consensus.votes.messages import Checkpoint, SignedVote, Vote, vote_message
from noria.consensus.votes.voting import SigningRecord
from noria.consensus.votes.voting_sets import Pair, VotingSet
from noria.consensus.weight import Snapshot
from noria.execution.accounts import dev_accounts
from noria.execution.system_contracts import MINER_REGISTRY
from tests.chain.harness import PARAMETERS, FakeKey, address, chain_of, fast_network, running, state_of
from tests.chain.transfers import transfer
from tests.consensus.votes.voter_sets import voters
from tests.virtual_time import run_virtually

pytestmark = pytest.mark.long

EPOCH = 8


def play(folder, miners, story, **changes):
    async def run():
        parameters = replace(PARAMETERS, epoch_slots=EPOCH, **changes)
        network = await running(fast_network(folder, miners, parameters=parameters))
        try:
            await story(network, network.nodes[0])
        finally:
            await network.stop()

    run_virtually(run())


async def pass_epochs(network, epochs):
    await network.run_to(int(asyncio.get_running_loop().time()) + epochs * EPOCH)


def stray_vote(node, epoch, target=b"\x11" * 32):
    """A vote that a second copy of the node's miner has signed."""
    root = node.chain.rules.genesis_root
    vote = Vote(Checkpoint(0, root), Checkpoint(epoch, target))
    return SignedVote(vote, address(node.number), FakeKey(node.number).sign(vote_message(root, vote)))


def test_a_restored_miner_waits_for_its_peers_and_keeps_its_bond(tmp_path):
    """Attack: a miner is restored from a backup, and finds no peers or only stale ones.

    It votes only from a recent source, or with witnesses that hold most other weight.
    """

    async def story(network, node):
        await network.run_until(lambda: node.miner.status.votes)
        await node.stop()
        node.give_word()  # The backup must not preserve it.
        shutil.copytree(node.folder, tmp_path / "backup")
        await node.start()
        await network.run_until(lambda: node.journal.record.source_epoch >= 2)
        await node.stop()
        shutil.rmtree(node.folder)
        shutil.copytree(tmp_path / "backup", node.folder)
        network.partition([0], [1, 2])
        for _ in range(2):
            await node.stop()
            await node.start()
            await network.run_until(lambda: node.miner.status.held == NO_WITNESSES, 3 * EPOCH)
            assert node.miner.status.votes == 0
        network.partition()
        await node.catch_up(network.nodes[1])
        epoch = node.chain.status.epoch
        await network.run_until(lambda: node.chain.tree.final.epoch >= epoch)
        assert node.miner.status.held == ""
        assert state_of(node).miners[address(0)].bond_wei > 0

    play(tmp_path, 3, story)


@pytest.mark.parametrize(("step", "kind"), [("_voting_position", "vote"), ("build", "block")])
def test_a_machine_that_goes_on_amid_a_duty_drops_it_and_a_sole_miner_resumes(tmp_path, step, kind):
    async def story(network, node):
        await network.run_to(EPOCH + 1)
        owner = node.miner if kind == "vote" else node.execution
        original = getattr(owner, step)

        def interrupted(*arguments, **options):
            node.lag = -100 * EPOCH
            node.miner.holds.add_wait(lambda slot: is_paused)
            node.said.clear()
            setattr(owner, step, original)
            return original(*arguments, **options)

        is_paused = True
        setattr(owner, step, interrupted)
        await network.run_until(lambda: node.lag)
        assert node.said == []
        is_paused = False
        await network.run_until(lambda: node.chain.tree.final.epoch > 100, 8 * EPOCH)

    play(tmp_path, 1, story)


def test_a_survivor_votes_on_its_owners_word_until_its_next_absence(tmp_path):
    async def story(network, node):
        await network.stop()
        await pass_epochs(network, 10)
        await node.start()
        await network.run_until(lambda: node.miner.status.held == NO_WITNESSES, 3 * EPOCH)
        node.give_word()
        await network.run_until(lambda: node.miner.status.votes == 2, 3 * EPOCH)
        assert (node.miner.status.held, word_file(node.journal.path).exists()) == ("", False)
        # A restart that misses no vote leaves nothing to doubt.
        await node.stop()
        await node.start()
        await network.run_until(lambda: node.miner.status.votes, 2 * EPOCH)
        node.lag = -3 * EPOCH
        await network.run_until(lambda: node.miner.status.held == NO_WITNESSES, 3 * EPOCH)
        assert node.miner.status.votes == 1

    play(tmp_path, 2, story)


@pytest.mark.parametrize("survivors", [1, 2])
def test_once_the_others_are_inactive_two_survivors_resume_but_one_does_not(tmp_path, survivors):
    async def story(network, node):
        await network.stop()
        await pass_epochs(network, 4)
        nodes = network.nodes[:survivors]
        for each in nodes:
            await each.start()
        for nonce in range(24):
            for each in nodes:
                # A full node's registry duty keeps its miner active.
                wake = {"to": MINER_REGISTRY, "value": 0, "gas": 300_000, "data": wake_call()}
                await each.execution.submit([transfer(dev_accounts()[each.number], nonce, **wake)])
            await pass_epochs(network, 1)
            if node.miner.status.votes:
                break
        assert len(node.chain.snapshot(node.chain.status.epoch).rows) == survivors
        assert node.miner.status.held == (NO_WITNESSES if survivors == 1 else "")

    play(tmp_path, 4, story, leak_epochs=6)


def test_a_miner_keeps_its_conflicting_vote_to_itself_and_stops_until_its_owners_word(tmp_path):
    async def story(network, node):
        await network.run_to(EPOCH)
        await node.operations.import_vote(stray_vote(node, 1))
        await network.run_until(lambda: node.miner.status.held == KEY_CONFLICT, EPOCH)
        assert {kind for kind, _ in node.said} <= {"block"}
        node.said.clear()
        await node.stop()
        await node.start()
        await pass_epochs(network, 2)
        assert (node.said, node.miner.status.held) == ([], KEY_CONFLICT)
        node.give_word()
        await network.run_until(lambda: node.chain.tree.final.epoch)
        assert not OwnOffence(node.journal.path).stops_signing

    play(tmp_path, 1, story)


def test_only_true_evidence_stops_a_miner_which_neither_forwards_nor_includes_it(tmp_path):
    async def story(network, node):
        async def accuse(*votes):
            pair = (AttributedVote(each.vote, (each.miner,), each.signature) for each in votes)
            return await node.operations.process_gossip_evidence(encode_evidence([VoteEvidence(*pair)]))

        await network.run_to(EPOCH)
        first, second = stray_vote(node, 1), stray_vote(node, 1, bytes(32))
        assert isinstance(await accuse(first, replace(second, signature=first.signature)), Rejected)
        assert node.miner.status.held == ""
        assert isinstance(await accuse(first, second), Ignored)
        assert node.miner.status.held == KEY_CONFLICT
        node.give_word()
        await network.run_until(lambda: not node.miner.status.held, 3)
        assert isinstance(await accuse(first, second), Ignored)
        await network.run_until(lambda: node.chain.tree.final.epoch)
        assert not any(block.evidence for block in chain_of(node))

    play(tmp_path, 1, story)


def test_a_second_block_for_a_slot_is_neither_stored_nor_sent(tmp_path):
    async def story(network, node):
        network.partition([0], [0])
        twin = await network.add(0, name="twin", lag=0.5)
        twin.miner._extra_data = b"twin"
        node.operations.forwardable = twin.operations.forwardable
        await network.run_until(lambda: twin.miner.status.held == KEY_CONFLICT)
        assert (twin.said, len(twin.chain.tree)) == ([], 1)

    play(tmp_path, 1, story)


def test_a_damaged_note_of_an_offence_still_stops_the_miner(tmp_path):
    (tmp_path / "journal.offence").write_bytes(b"\xff")
    assert OwnOffence(tmp_path / "journal").stops_signing


def test_a_word_that_no_miner_takes_is_withdrawn(tmp_path):
    with pytest.raises(WordNotTaken, match="nothing has changed"):
        run_virtually(give_word(tmp_path / "journal"))
    assert list(tmp_path.iterdir()) == []
    with pytest.raises(WordNotTaken, match="cannot be written"):
        run_virtually(give_word(tmp_path / "missing" / "journal"))


@pytest.mark.parametrize("has_expired", [False, True])
@pytest.mark.parametrize("is_group", [False, True])
async def test_a_miner_that_is_alone_in_a_live_pair_takes_later_miners_as_witnesses(has_expired, is_group):
    final_set = voters(1, 1)
    founder, joiner = final_set.rows
    chain = Mock(slot=10 * PARAMETERS.epoch_slots, rules=Mock(parameters=PARAMETERS, is_group=is_group))
    chain.importer.thread = asyncio.to_thread
    view = Mock(snapshot=lambda _: final_set, voting_set=lambda _: VotingSet([Snapshot(2, (founder,))]))
    protection = Mock(first_vote_epoch=0, record=SigningRecord(), is_new=False)
    guard = AbsenceGuard(chain, founder.miner, protection, lambda: True)
    guard.start()
    tally = Tally(Checkpoint(10, b""), Checkpoint(5, b""), 10 if has_expired else 2, pair=Pair(2, 2))
    assert not await guard.allows(tally, view)
    guard.hear(SignedVote(tally.vote, joiner.miner, b""))
    assert await guard.allows(tally, view) == (is_group or not has_expired)
