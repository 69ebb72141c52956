"""Lean answers, pieces of outputs, proofs and compressed requests."""

import pytest

from noria.market.compression import deflate, inflate
from noria.market.messages import Deflated, ProveOutput, Read, decode_answer, encode_message, possession_proof
from tests.market.miner.fake_chain import MINER, PRICE
from tests.market.miner.working_units import copying
from tests.market.miner.world import FUEL, declined

TEXT = b"".join(b"%8d" % number for number in range(5_000))


@pytest.fixture
async def boss(miner, echo):
    """A requester that has not acknowledged its results of 10, 2,000 and 40,000 bytes."""
    boss = await copying(miner, echo)
    units = (boss.unit(number, TEXT[:size]) for number, size in enumerate((10, 2_000, 40_000)))
    await boss.order(*units, voucher=3 * FUEL * PRICE)
    await boss.collect_all(3, acknowledge=False)
    return boss


def packed(request):
    return Deflated(request.job, request.k, deflate(encode_message(request)))


async def test_a_lean_answer_holds_no_large_output_and_repeats_only_tiny_ones(boss):
    async def inline(seen):
        answer = await boss.collect(0, acknowledge=False, seen=seen)
        return {each.number: each.output is not None for each in answer.results}

    assert await inline([]) == {0: True, 1: True, 2: False}
    assert await inline([2]) == {0: True, 1: False}


async def test_a_miner_proves_an_output_and_sends_any_piece_of_it_compressed(boss, miner):
    assert (await miner.ask(ProveOutput(1, 0, 2))).data == possession_proof(MINER.address, TEXT)
    answer = await miner.ask(packed(Read(1, 0, 2, 5, size=20_000)))
    assert decode_answer(inflate(answer.data)).data == TEXT[5:20_005]


async def test_a_miner_unpacks_once_and_only_for_the_requester(boss, miner):
    assert await declined(miner.ask(Deflated(1, 0, b"junk"), "stranger")) == "no-session"
    assert await declined(miner.ask(Deflated(1, 0, b"junk"))) == "malformed"
    assert await declined(miner.ask(packed(packed(Read(1, 0, 2, 0))))) == "malformed"
