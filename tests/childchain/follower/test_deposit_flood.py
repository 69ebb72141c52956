"""Deposits pay no fee, so their own gas must outweigh the escapes that they cause."""

import pytest

from noria.childchain.follower.calls import next_escape_call
from noria.childchain.hub import calls
from noria.primitives.hashes import keccak256
from tests.childchain.follower.world import ALICE, CHILD, MALLORY, OPERATOR

DEPOSITS_PER_BLOCK = 31
NEW_SLOTS_GAS = 2 * 22_100
"""What a deposit costs even if a contract sends many in one transaction."""


@pytest.mark.long
async def test_tiny_deposits_cost_more_gas_than_their_escape_from_a_small_child(world):
    parent, replica = world.parent, world.operator.replica
    for i in range(DEPOSITS_PER_BLOCK + 1):
        await parent.transact(MALLORY, calls.deposit_call(CHILD, keccak256(bytes([i]))[:20]), 1)
    assert parent.chain.head.gas_used > 21_000 + NEW_SLOTS_GAS
    await parent.transact(OPERATOR, calls.halt_call(CHILD))
    await world.finalize(world.first)
    await replica.sync()
    escaped, _ = await parent.transact(ALICE, await next_escape_call(replica))
    assert escaped.batch.inbox - world.first.inbox == DEPOSITS_PER_BLOCK
    assert parent.chain.head.gas_used < DEPOSITS_PER_BLOCK * NEW_SLOTS_GAS
