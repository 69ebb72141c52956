"""The largest and most expensive blocks still fit into a transaction that calls the real hub."""

from dataclasses import replace

import pytest

from noria.childchain.hub import calls
from noria.childchain.hub.events import Escaped, Proven
from noria.childchain.hub.periods import window_end
from noria.childchain.messages import EntryKind
from tests.childchain.engine.harness import NOR, ZERO, address, deposit, forced, transaction, word
from tests.childchain.engine.posting import commit, leaves
from tests.childchain.engine.programs import arguments

pytestmark = pytest.mark.slow

PROOF_BYTES = 388_000


def whole_block(name, *values):
    return [forced(transaction(address(name), gas=6_000_000, data=arguments(*values)), 250_000)]


ENTRIES = {
    "largest codes and all gas": whole_block("burner", 9),
    "more codes than room": whole_block("sizer", 20),
    "smallest nodes": whole_block("reader", 6000),
    "deleted slots": whole_block("writer", 340, 0),
    "longest transactions": [forced(b"\xff" * 16_384, 17_384)] * 14,
    "most entries": [forced(b"", 1_000)] * 250,
    "deposits": [deposit(address(number)) for number in range(31)],
}


def padded(proof):
    """Fill a proof to the builder's limit. The filling stands for tries that are too deep to make."""
    count, rest = divmod(PROOF_BYTES - len(proof.rlp()) - 8, 101)
    filling = [b"\xff" * 99] * count + [b"\xff" * rest]
    return replace(proof, codes=proof.codes + filling).rlp()


async def prepare(parent, child, entries, transactions=()):
    """Give a new child the invented state in a batch that nobody challenges, and build the block after it."""
    key = parent.keys[0]
    await parent.transact(key, calls.create_call(), parent.spec.hub.bond_min_wei)
    anchor = parent.chain.engine.head
    await parent.mine()
    first = child.build(anchor=anchor.rlp(), time=parent.now())
    batch = await commit(parent, anchor, [first])
    await parent.pass_deadline(window_end(parent.spec.hub, batch))
    await parent.transact(key, calls.finalize_call(batch))
    queued = []
    for entry in entries:
        is_forced = entry.kind == EntryKind.FORCED
        data = calls.force_call(1, entry.raw, entry.room) if is_forced else calls.deposit_call(1, entry.to)
        queued += [event.entry for event in await parent.transact(key, data, NOR)]
    block = child.build(
        queued, transactions, after=first, anchor=anchor.rlp(), time=parent.now(), fee_recipient=ZERO
    )
    assert block.inbox == len(entries)
    return anchor, block


async def prove(parent, anchor, block, proof):
    batch = await commit(parent, anchor, [block])
    await parent.transact(parent.keys[1], calls.challenge_call(batch, 0), 10 * NOR)
    [event] = await parent.transact(parent.keys[0], calls.prove_call(batch, 0, leaves(block.posted), proof))
    return event


@pytest.mark.long
@pytest.mark.parametrize("name", ENTRIES)
async def test_a_block_of_entries_can_always_be_proven_and_escaped(parent, child, name):
    anchor, block = await prepare(parent, child, ENTRIES[name])
    proof = child.proof(block)
    assert len(proof.rlp()) <= 260_000
    start = parent.chain.engine.head.hash
    assert isinstance(await prove(parent, anchor, block, padded(proof)), Proven)

    await parent.revert_to(start)
    await parent.transact(parent.keys[0], calls.halt_call(1))
    escaped, _ = await parent.transact(parent.keys[2], calls.escape_call(1, anchor.number, padded(proof)))
    assert isinstance(escaped, Escaped)
    assert escaped.batch.last_hash == block.header.hash


@pytest.mark.long
async def test_a_block_with_all_work_and_the_longest_proof_can_be_proven(parent, child):
    read = transaction(address("reader"), gas=6_000_000, data=word(6000))
    burn = transaction(address("invalid"), nonce=1, gas=2_500_000)
    anchor, block = await prepare(parent, child, [], [read, burn])
    proof = child.proof(block)
    assert block.work == 8_500_000
    assert len(proof.nodes) > 4_000
    assert isinstance(await prove(parent, anchor, block, padded(proof)), Proven)
