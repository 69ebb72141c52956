"""What a miner is told before it leaves, and if it has nothing to take along."""

from contextlib import closing
from dataclasses import asdict
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from noria.account.providers.rpc_access import ChainFacts
from noria.execution.system_contracts import MINER_REGISTRY
from noria.operate.miner.registry.leaving import ENDS_THE_CHAIN, leave_registry, start_unbonding
from noria.primitives.errors import OperationError
from tests.contracts.market import Market, key_of, market_spec
from tests.contracts.network import address, up_to_wages, with_handover
from tests.market.chains import EngineAccess


@pytest.fixture
def access(tmp_path, request):
    with_forks = getattr(request, "param", up_to_wages)
    market = Market.start(tmp_path, with_forks(market_spec(2)))
    access = EngineAccess(market)
    access.facts = ChainFacts(
        access.chain_id, access.genesis_root, asdict(market.network.spec.parameters), {}
    )
    with closing(market.network.engine):
        yield access


async def test_the_announced_date_is_the_registrys_and_only_the_last_miner_is_warned(access, monkeypatch):
    head = await access.head()
    monkeypatch.setattr(
        "noria.operate.miner.registry.leaving.time", SimpleNamespace(time=lambda: head.timestamp)
    )
    reports, agree = [], AsyncMock()
    left = await leave_registry(access, key_of(0), lambda *each: reports.append(each), agree)
    assert left.standing.date_of(left.standing.free_epoch) in agree.call_args[0][0]
    assert reports == []
    agree.side_effect = OperationError("declined")
    with pytest.raises(OperationError, match="declined"):
        await leave_registry(access, key_of(1), lambda *each: reports.append(each), agree)
    assert reports == [("warning", ENDS_THE_CHAIN)]


@pytest.mark.parametrize("access", [with_handover], indirect=True)
async def test_the_last_miner_learns_of_the_refusal_before_any_question_or_transaction(access):
    await leave_registry(access, key_of(0), print)
    head, agree = await access.head(), AsyncMock()
    with pytest.raises(OperationError, match=r"registry refuses.*Let another miner join"):
        await leave_registry(access, key_of(1), print, agree)
    with pytest.raises(OperationError, match="registry refuses"):
        await start_unbonding(access, key_of(1), None, agree, print)
    agree.assert_not_called()
    assert await access.head() == head


async def test_a_miner_that_becomes_the_last_during_the_question_keeps_its_bond(access):
    network = access.market.network

    async def agree(text):
        network.send(1, MINER_REGISTRY, "unbond(uint256)", network.miner(1)["bond"])

    with pytest.raises(OperationError, match="would end the chain"):
        await leave_registry(access, key_of(0), print, agree)
    assert network.miner(0)["unbonding"] == 0


async def test_a_slashed_miner_is_not_asked_to_return_for_nothing(access):
    network = access.market.network
    network.extend(guilty=[address(1)])
    early = await leave_registry(access, key_of(1), print)
    assert early.text.endswith("has lost its whole bond, so there is nothing to withdraw")
    network.grow_to_epoch(early.standing.free_epoch)
    assert (await leave_registry(access, key_of(1), print)).text == early.text
    assert network.miner(1)["place"] == 0
