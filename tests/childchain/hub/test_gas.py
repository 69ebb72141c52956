"""The main chain's gas for batches, and for the largest proofs."""

import pytest

from noria.childchain.hub import calls
from noria.childchain.rules import MAX_BATCH_BYTES, MAX_CALLDATA_BYTES, MAX_WORK
from noria.primitives import rlp
from noria.primitives.hashes import keccak256
from tests.childchain.hub.world import ESCAPE_OVERHEAD_BYTES, PROVE_OVERHEAD_BYTES, STRANGER

pytestmark = pytest.mark.usefixtures("both_sides")
INVALID = b"\xfe"
"""Creation code that uses up all gas."""


def padded(proof: bytes, length: int) -> bytes:
    """Fill a proof with the costliest content: the shortest nodes that have a hash, without zero bytes."""
    fields = rlp.decode(proof)
    keys = (b" %015d" % i for i in range((length - len(proof) - 8) // 33))
    fields[5] += [rlp.encode([key, b"\1" * 13]) for key in keys]
    return rlp.encode(fields)


def send_at_the_limit(world, make_call, proof, overhead):
    proof = padded(proof, MAX_CALLDATA_BYTES - overhead)
    data = make_call(proof)
    assert len(data) == len(proof) + overhead
    world.send(
        STRANGER, data[: overhead - 32] + b"\1" * (MAX_CALLDATA_BYTES - len(data)) + data[overhead - 32 :]
    )
    assert 15_000_000 < world.engine.head.gas_used < 16_500_000


@pytest.mark.long
def test_a_transfer_in_a_full_batch_costs_at_most_5000_gas(world, child):
    child.commit()
    raws = [
        child.sign(keccak256(b"%d" % i)[:20], 10**15 + i, ahead=i, gas=21_000, tip=10**9) for i in range(945)
    ]
    draft = child.commit(child.draft(*(raws[i : i + 135] for i in range(0, 945, 135))))
    assert sum(len(block.executed.transaction_hashes) for block in draft.blocks) == 945
    assert len(draft.posted) > MAX_BATCH_BYTES * 0.95
    assert world.engine.head.gas_used <= 5_000 * 945


def test_the_largest_proof_of_a_full_block_fits_one_transaction(world, child):
    draft = child.commit(child.draft([], [child.sign(b"", data=INVALID, gas=MAX_WORK)]))
    assert draft.blocks[1].work == MAX_WORK
    child.challenge(draft, 1)
    send_at_the_limit(
        world,
        lambda proof: calls.prove_call(draft.batch, 1, draft.leaves, proof),
        child.proof(draft, 1),
        PROVE_OVERHEAD_BYTES,
    )


def test_the_largest_escape_fits_one_transaction(world, child):
    child.halt()
    child.escape()
    child.force(child.sign(b"", data=INVALID, gas=6_000_000), room=250_000)
    draft = child.draft()
    assert (draft.blocks[0].work, draft.blocks[0].entries[0].left_out) == (6_000_000, None)
    send_at_the_limit(
        world,
        lambda proof: calls.escape_call(1, draft.batch.anchor, proof),
        child.proof(draft),
        ESCAPE_OVERHEAD_BYTES,
    )
