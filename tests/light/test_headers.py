"""What headers prove about the blocks after a checkpoint, and what dishonest miners cannot confirm."""

from dataclasses import replace

import pytest

from noria.consensus.headers import BlockHeader, SignedHeader, block_root
from noria.consensus.lottery import after_block, eta_for, vrf_message, wins
from noria.consensus.votes.messages import Checkpoint
from noria.consensus.weight import Snapshot
from noria.light import headers
from noria.light.anchors import read_anchor
from noria.light.errors import FalseProof, Unproven
from noria.light.headers import HeaderChain
from tests.consensus.world import FAKE
from tests.light.forge import FOUR, ROOT, RULES, STRANGERS, ZERO, genesis, miners, step

LATER = 10**6


def start(rows=FOUR, **parameters) -> HeaderChain:
    rules = replace(RULES, parameters=replace(RULES.parameters, **parameters))
    return HeaderChain(rules, replace(genesis(), snapshot=Snapshot(0, rows)))


def sign(row, header) -> SignedHeader:
    return SignedHeader(header, FAKE.sign(row.bls_key, block_root(ROOT, header)))


def mine(chain, rows, count, *, winning=True, after=None, first_slot=0) -> list[SignedHeader]:
    """The next blocks of some miners, in the slots that they win or in those that they lose."""
    parameters, parent, found = chain.rules.parameters, after or chain.last, []
    root, slot, randomness = parent.root, max(parent.slot + 1, first_slot), parent.randomness
    while len(found) < count:
        message = vrf_message(ROOT, eta_for(randomness, slot // parameters.epoch_slots), slot)
        for row in rows:
            proof = FAKE.sign(row.bls_key, message)
            if wins(parameters, proof, row.weight, chain.anchor.snapshot.total_weight) == winning:
                header = BlockHeader(slot, root, row.miner, proof, ZERO, ZERO, ZERO, ZERO)
                found.append(sign(row, header))
                root, randomness = block_root(ROOT, header), after_block(parameters, randomness, slot, proof)
                break
        slot += 1
    return found


def grow(chain, *arguments, **options) -> HeaderChain:
    return chain.extend(mine(chain, *arguments, **options), LATER)


def test_one_miner_forges_the_head_but_confirms_nothing_of_its_own() -> None:
    """Attack: a miner signs a forged state for a light client.

    The client reads only confirmed blocks.
    """
    forged = grow(grow(start(FOUR[:3]), FOUR[1:2], 3), FOUR[:1], 200)
    assert (forged.confirmed.height, forged.head.height) == (3, 203)
    assert not forged.is_fresh(forged.head.slot)
    assert grow(forged, FOUR[2:3], 1).confirmed.height == 203


def test_strangers_and_lost_slots_move_neither_head_nor_rank() -> None:
    honest = grow(start(), FOUR[:1], 2)
    padded = grow(grow(honest, STRANGERS, 100), FOUR[:1], 100, winning=False)
    assert (padded.head, padded.rank, padded.last.height) == (honest.head, honest.rank, 202)
    assert honest.is_fresh(honest.head.slot + 96)
    assert not padded.is_fresh(honest.head.slot + 97)


def test_a_branch_does_not_inherit_the_confirmation_of_the_blocks_that_it_replaces() -> None:
    chain = grow(grow(start(), FOUR[1:2], 5), FOUR[2:3], 1)
    branch = grow(chain, FOUR[:1], 9, after=chain.at(2))
    assert (chain.confirmed.height, branch.confirmed.height, branch.last.height) == (5, 2, 11)
    assert chain.rank > branch.rank


def test_headers_that_arrive_twice_change_nothing() -> None:
    sent = mine(start(), FOUR, 20)
    assert start().extend(sent[:12], LATER).extend(sent[5:], LATER) == start().extend(sent, LATER)


@pytest.mark.long
def test_the_lottery_confirms_blocks_of_many_small_miners_and_none_of_a_third() -> None:
    rows = miners(range(600))
    chain = start(rows, epoch_slots=1024)
    assert 0 < grow(chain, rows, 120).confirmed.height < 100
    assert grow(chain, rows[:200], 120).confirmed.height == 0
    # With short epochs, a forger could have chosen the randomness that makes it so lucky.
    assert grow(start(rows), rows, 100).confirmed.height == 0
    # A run of winners says nothing while an earlier block is in doubt.
    assert grow(grow(chain, STRANGERS, 1, winning=False), rows, 120, first_slot=1024).confirmed.height == 0


def test_false_headers_are_refused(monkeypatch) -> None:
    chain = start()
    first, second, third = mine(chain, FOUR[:1], 3)
    for wrong, reason in (
        (third, "does not follow"),
        (sign(FOUR[0], replace(second.header, slot=first.header.slot)), "does not follow"),
        (sign(FOUR[1], second.header), "not its proposer's"),
        (sign(FOUR[0], replace(second.header, vrf_proof=first.header.vrf_proof)), "not its proposer's"),
    ):
        with pytest.raises(FalseProof, match=reason):
            chain.extend([first, wrong], LATER)
    with pytest.raises(Unproven, match="do not descend"):
        chain.extend([second], LATER)
    with pytest.raises(Unproven, match="clock"):
        chain.extend([first], first.header.slot - 16)
    monkeypatch.setattr(headers, "HEADERS_MAX", 2)
    with pytest.raises(Unproven, match="without finality"):
        chain.extend([first], LATER).extend([second, third], LATER)


def test_a_payload_header_must_be_the_signed_one() -> None:
    anchor, other = step(5).anchor, step(6).anchor
    assert read_anchor(RULES, anchor.encoded).payload == anchor.payload != other.payload
    with pytest.raises(FalseProof, match="payload header does not belong"):
        read_anchor(RULES, anchor.encoded.replace(anchor.payload_rlp, other.payload_rlp))


def test_a_newer_anchor_keeps_only_its_confirmed_descendants() -> None:
    chain = grow(grow(start(), FOUR[1:2], 5), FOUR[2:3], 2)
    payload = replace(chain.anchor.payload, number=2)
    moved = chain.rebase(replace(chain.anchor, checkpoint=Checkpoint(1, chain.at(2).root), payload=payload))
    assert moved.last == moved.confirmed == moved.at(5) == chain.at(5)
    assert moved.at(1) is None
    elsewhere = chain.rebase(step(5).anchor)
    assert elsewhere.last == elsewhere.base
