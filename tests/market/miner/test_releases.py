"""A miner refuses the requesters of other releases, and does not punish them."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from noria.market.messages import Ask, AskActivity, Hello, Quote, encode_message
from noria.network import releases
from noria.network.errors import Refusal
from noria.network.transport import Request
from tests.market.miner.world import PROTOCOL
from tests.releases import NEW_AGENT, OLD_AGENT, OWN_AGENT, RELEASE

REQUESTS = {
    "quote": encode_message(Ask()),
    "greeting": encode_message(Hello(1, 1, 0, bytes(32), b"", bytes(65))),
    "unreadable": b"a message of another release",
}


def announce(miner, *agents):
    """Connect a requester whose agent string takes these values, one after each look at it."""
    miner.network.connect("boss")
    [info] = miner.transport.peers()
    left = list(agents)
    miner.transport.peers = lambda: [replace(info, agent=left.pop(0) if left[1:] else left[0])]
    miner.transport.score = Mock()


@pytest.mark.parametrize("data", REQUESTS.values(), ids=REQUESTS)
@pytest.mark.parametrize("agent", ["noria-requester", OLD_AGENT, NEW_AGENT])
async def test_another_release_is_refused_without_a_penalty_even_if_it_is_named_late(miner, agent, data):
    announce(miner, "", "", agent)
    with pytest.raises(Refusal, match=f"old-version: the miner runs Noria {RELEASE}, and your machine"):
        await miner.service.answer(Request(PROTOCOL, "boss", data))
    miner.transport.score.assert_not_called()


@pytest.mark.parametrize("agent", [OWN_AGENT, "", "other"])
async def test_the_same_release_and_an_unknown_one_are_served(miner, agent, monkeypatch):
    monkeypatch.setattr(releases, "AGENT_SECONDS", 0.01)
    announce(miner, agent)
    assert isinstance(await miner.ask(Ask()), Quote)


async def test_any_release_may_ask_who_runs_what(miner):
    announce(miner, NEW_AGENT)
    with pytest.raises(Refusal, match="only the members of a group"):
        await miner.ask(AskActivity(bytes(65)))
