"""An owner's transactions: what is refused before it pays, and what happens only once."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from noria.hosting.client.lease import Lease, LeaseError
from noria.hosting.client.terms import Terms
from noria.hosting.hub.views import State
from noria.primitives.errors import BadArgument
from noria.primitives.types import NOR
from tests.hosting.chain import BUDGET, OWNER, PRICE, STRANGER, USE, hosting_chain, miner_key
from tests.hosting.client.background_mining import while_mining

pytestmark = pytest.mark.slow
MINERS = [f"0x{miner_key(number).address.hex()}" for number in range(5)]


@pytest.fixture
async def chain(tmp_path):
    async with hosting_chain(tmp_path, miners=4) as running:
        yield running


async def test_terms_that_cannot_work_are_named_before_any_transaction(chain):
    lease = Lease(chain.access, OWNER, "notes")
    for terms, problem in {
        Terms(): "add a budget",
        Terms("20 NOR", "3 NOR/day"): "too low: eight days' rent and one day's use cost 23.736 NOR",
        Terms("50 NOR", "3 NOR/hour"): "--use",
        Terms("50 NOR", "0 NOR"): "would refuse most visitors",
        Terms("50 NOR", "1000 wei"): 'allow "0.002592 NOR/day" or more',
        Terms("50 NOR", price="1 wei"): "fewer than three hosts accept",
        Terms("50 NOR", miners=",".join(MINERS[2:])): "only 2 of the named miners",
        Terms("50 NOR", miners=",".join(MINERS[:1] * 3)): "3 to 16 different miners, not 1",
        Terms("1000000000000 NOR"): "send it money",
    }.items():
        with pytest.raises((LeaseError, BadArgument), match=problem):
            await terms.check(lease)
    assert await Terms("50 NOR", "3 NOR/day").check(lease) == (BUDGET, PRICE, USE, [])
    await chain.open(owner=STRANGER)
    with pytest.raises(LeaseError, match="the name notes is taken"):
        await lease.find_open()
    assert await chain.access.nonce(OWNER.address) == 0


async def test_an_owner_is_told_once_why_a_new_chain_keeps_it_waiting(chain, monkeypatch):
    lease = Lease(chain.access, OWNER, "notes")
    lines = []
    await lease.await_enrolment(lines.append)
    assert not lines

    offers = [dict.fromkeys(MINERS[:count], PRICE) for count in (1, 2, 3)]
    monkeypatch.setattr("noria.hosting.client.lease.read_offers", AsyncMock(side_effect=offers))
    heads = [SimpleNamespace(number=number) for number in range(1, 7)]
    lease.access = SimpleNamespace(head=AsyncMock(side_effect=heads))
    await lease.await_enrolment(lines.append)
    [line] = lines
    assert "has 1 so far: waiting up to a minute" in line


@pytest.mark.long
async def test_two_commands_at_once_lock_one_budget_and_get_it_back(chain):
    leases = [Lease(chain.access, OWNER, "notes") for _ in range(2)]
    before = await chain.access.balance(OWNER.address)
    opening = (each.open(BUDGET + n, PRICE, USE, []) for n, each in enumerate(leases))
    assert sorted(await while_mining(chain, *opening)) == [False, True]
    first, second = await while_mining(chain, *(each.with_hosts() for each in leases))
    assert (first, len(first.hosts), first.escrow // NOR) == (second, 3, 50)
    [richer] = await while_mining(chain, Lease(chain.access, STRANGER, "notes").top_up(NOR))
    assert richer.escrow == first.escrow + NOR

    [closed] = await while_mining(chain, leases[0].close())
    assert await leases[1].close() == closed
    with pytest.raises(LeaseError, match="notes is closing"):
        await leases[0].find_open()
    last = closed.closing_block + chain.spec.parameters.close_blocks
    assert await while_mining(chain, leases[0].refund(last)) == [first.escrow + NOR]
    assert await leases[1].refund(last) == 0
    assert (await chain.app()).state == State.ENDED
    assert 0.99 * NOR < await chain.access.balance(OWNER.address) - before < NOR
    assert await leases[0].find_open() is None
