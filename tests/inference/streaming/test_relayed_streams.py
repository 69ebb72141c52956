"""A real miner's answer through real relays."""

from contextlib import AsyncExitStack

import pytest

from noria.market.messages import Followed
from tests.inference.streaming.world import ask, new_answer
from tests.network.relayed import hidden, relay_for, start


@pytest.mark.long
async def test_an_answer_continues_when_its_relay_dies_with_tokens_in_transit(world):
    async with AsyncExitStack() as stack:
        miner, config = await world.miner(), world.transport.config
        world.transport = await start(stack, config.network, protocols=config.protocols, listen=())
        relays = [await relay_for(stack, miner.transport) for _ in range(2)]
        world.chain.contacts[miner.address] = hidden(miner.transport)

        async def kill(request, answer):
            if isinstance(answer, Followed) and answer.partials:
                miner.tamper = None
                await next(each for each in relays if each.statistics()["circuits_relayed"]).close()
            return answer

        miner.tamper = kill
        job, answer = await world.job(), new_answer(world.model)
        await ask(job, miner.address, answer).result()
        assert (len(answer.tokens), miner.tamper) == (100, None)
        assert world.transport.bans() == miner.transport.bans() == []
        await job.close()
