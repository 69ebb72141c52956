"""Seats, draws, earnings and accusations, without help from an operator."""

import asyncio

import pytest

from noria.bindings.market.calls import call_data
from noria.execution.spec.chain_spec import GenesisAccount
from noria.execution.spec.forks import CHILDREN, ENCLAVES, SAFEGUARDS
from noria.execution.system_contracts import MINER_REGISTRY, REPORTER_REGISTRY
from noria.network.errors import RequestRefused
from noria.operate.miner.seat import SeatExit, join_oracle, leave_oracle
from noria.oracle.hub import calls, views
from noria.oracle.hub.events import Answered, Reported
from noria.oracle.observation import Observation
from noria.oracle.panel import seat
from noria.oracle.panel.messages import GetRecord, Statement, Submit, encode_request
from noria.primitives.types import NOR
from tests.childchain.parent import BEFORE_SAFEGUARDS, GENESIS_TIME, local_parent
from tests.oracle.chain import MINERS, TEST_ORACLE, OracleChain, with_miners
from tests.oracle.events import Accused, Collected, Drawn, Dropped, Enlisted, Withdrawn
from tests.oracle.panel.network import PanelNetwork, panel_network, virtual

pytestmark = pytest.mark.slow
BOND = TEST_ORACLE.reporter_bond_wei


def submission(net, key, value):
    signed = Observation(bytes(32), 5, value).sign(net.root, key)
    return encode_request(Submit(bytes(32), 5, Statement(signed).encode()))


@virtual
async def test_reporters_enlist_draw_and_get_paid_and_explain_each_wait(tmp_path, monkeypatch):
    monkeypatch.setattr(seat, "CLAIM_WORTH_GAS", 0)
    alloc = with_miners(4)["alloc"] | {MINERS[0].address: GenesisAccount(balance=NOR)}
    async with panel_network(tmp_path, 4, drawn=False, alloc=alloc) as net:
        poor, other, *_ = net.members
        await net.until(lambda: "a panel needs 4 seats, and the chain has 3" in other.status["reason"])
        assert "send 102 NOR to 0x" in poor.status["reason"]
        await net.run(net.chain.sender(net.chain.keys[1]).send_call(poor.account.address, b"", 102 * NOR))
        await net.until(lambda: "the seat counts from term 1" in poor.status["reason"])
        await net.skip_terms()
        await net.until(lambda: all(member.status["state"] == "member" for member in net.members))
        for _ in range(2):
            await net.ask()
            await net.next(Answered)
        await net.skip_terms(2)
        assert (await net.next(Collected)).panel == 1
        assert await views.read_credit(net.access, poor.account.address) > 0
        await net.blocks(2)
        assert await views.read_credit(net.access, poor.account.address) == 0
        assert poor.status["problems"] == []


@pytest.mark.long
@virtual
async def test_a_month_without_reports_costs_no_seat(tmp_path):
    async with panel_network(tmp_path) as net:
        await net.skip_terms(30 * 24)
        await net.next(Drawn)
        await net.ask()
        assert (await net.next(Answered, blocks=1)).panel == 2
        assert await views.read_seat_counts(net.access) == (31, 31)


@virtual
async def test_a_reporter_that_leaves_gets_all_its_money_back_and_stays_out_until_it_joins(tmp_path):
    async with panel_network(tmp_path, 4) as net:
        member = net.members[0]
        before = await net.access.balance(member.account.address)
        left = await net.run(leave_oracle(net.access, member.account))
        assert "100 NOR is free from term 3" in left.text
        assert (left.bound, left.free_term, left.paid) == (BOND, 3, 0)
        assert member.status["state"] == "leaving"
        await net.skip_terms(2)
        await net.next(Withdrawn)
        await member.kill()
        member.start()
        await net.blocks(4)
        assert (member.status["state"], member.status["problems"]) == ("left", [])
        gained = await net.access.balance(member.account.address) - before
        assert gained > BOND + seat.GAS_MONEY * 99 // 100
        await net.run(join_oracle(net.access, member.account))
        assert member.status["state"] == "enlisted"
        assert member.reporter.seat.signer.address != member.key.address


@virtual
async def test_the_command_returns_the_bond_of_a_stopped_reporter(tmp_path):
    async with panel_network(tmp_path, 4) as net:
        member = net.members[0]
        await member.kill()
        assert await join_oracle(net.access, member.account) is False
        await net.run(leave_oracle(net.access, member.account))
        await net.skip_terms(2)
        await net.blocks()
        left = await net.run(leave_oracle(net.access, member.account))
        assert left == SeatExit("the oracle has paid out 100 NOR", paid=BOND)
        assert await leave_oracle(net.access, member.account) is None


@virtual
async def test_a_signer_uses_its_refunds_first_and_gets_one_top_up_an_hour(tmp_path):
    async with panel_network(tmp_path, 4) as net:
        signer = net.members[0].key

        async def spend():
            amount = await net.access.balance(signer.address) - NOR // 4
            await net.run(net.chain.sender(signer).send_call(MINERS[9].address, b"", amount))
            await net.blocks(2)
            return round(await net.access.balance(signer.address) / NOR, 2)

        await net.send(calls.fund_call(signer.address), NOR // 2)
        assert [await spend(), await spend()] == [0.75, 0.25]
        net.set_time(net.now() + seat.TOP_UP_SECONDS)
        await net.blocks(2)
        assert await net.access.balance(signer.address) > NOR * 99 // 100


@virtual
async def test_a_member_that_signs_two_values_is_accused_and_pays_no_second_bond(tmp_path):
    async with panel_network(tmp_path, 4) as net:
        cheat, collector, *_ = net.members
        for _ in range(2):
            await cheat.transport.request(collector.peer, net.protocol.name, submission(net, cheat.key, 1))
        with pytest.raises(RequestRefused, match="another observation"):
            await cheat.transport.request(collector.peer, net.protocol.name, submission(net, cheat.key, 2))
        assert await net.next(Accused) == Accused(cheat.account.address, collector.account.address)
        await net.blocks(3)
        assert cheat.status["state"] == "left"
        assert await views.read_seat(net.access, cheat.account.address) is None


@virtual
async def test_a_collector_refuses_outsiders_replays_nonsense_and_floods(tmp_path):
    async with panel_network(tmp_path, 4) as net:
        member, collector, *_ = net.members

        def send(data):
            return net.outsider.request(collector.peer, net.protocol.name, data)

        for data, reason in (
            (submission(net, MINERS[0], 1), "not a member"),
            (submission(net, member.key, 1), "own node"),
            (submission(net, member.key, 2**191), "neither a number"),
            (encode_request(Submit(bytes(32), 5, bytes(128))), "signature"),
            (b"\xc1", "invalid request"),
        ):
            with pytest.raises(RequestRefused, match=reason):
                await send(data)
        flood = [send(encode_request(GetRecord(bytes(32)))) for _ in range(300)]
        assert "too many requests" in str(await asyncio.gather(*flood, return_exceptions=True))
        assert collector.fetches == 0


@pytest.mark.long
@virtual
async def test_a_silent_panel_is_drawn_again_unless_the_page_is_at_fault(tmp_path):
    async with panel_network(tmp_path, 32) as net:
        [spare] = [member for member in net.members if member.status["state"] != "member"]
        assert "not drawn" in spare.status["reason"]
        for member in net.members:
            if member is not spare:
                await member.kill()
        spare.value = None
        await net.open(heartbeat=10)
        await net.until(lambda: spare.fetches == 2, blocks=40)
        await net.blocks()
        assert len(await net.events(Drawn)) == 1
        spare.value = 3_000
        assert (await net.next(Drawn)).panel == 2


@pytest.mark.soak
@virtual
async def test_after_300_reports_a_slow_member_has_its_seat_and_a_dropped_one_enlists_again(tmp_path):
    async with panel_network(tmp_path, 7) as net:
        slow, blocked, *_ = net.members
        slow.delay, blocked.value = 3, None
        await net.open(every=8, heartbeat=8)
        while (await views.read_panel(net.access)).paid_reports < 300:
            await net.next(Reported)
        await net.skip_terms(2)
        assert (await net.next(Enlisted)).miner == blocked.account.address
        assert await net.events(Dropped) == [Dropped(blocked.account.address)]


@pytest.mark.long
@virtual
async def test_reporters_renew_their_seats_and_drop_those_of_absent_members(tmp_path):
    async with panel_network(tmp_path, 6) as net:
        absent = net.members[:2]
        for member in absent:
            await member.kill()
        for _ in range(3):
            await net.skip_terms()
            await net.blocks(12)
        assert set(await net.events(Dropped)) == {Dropped(member.account.address) for member in absent}
        assert len((await views.read_panel(net.access)).signers) == 4
        await net.ask()
        await net.next(Answered)
        absent[0].start()
        assert (await net.next(Enlisted)).miner == absent[0].account.address


@virtual
async def test_a_reporter_whose_miner_has_unbonded_loses_its_seat_and_says_why(tmp_path):
    async with panel_network(tmp_path, 5) as net:
        member = net.members[0]
        unbond = call_data("unbond(uint256)", 4_000 * NOR)
        await net.run(net.chain.sender(member.account).send_call(MINER_REGISTRY, unbond))
        assert await net.next(Dropped) == Dropped(member.account.address)
        await net.skip_terms()
        await net.until(lambda: "in jail or unbonded" in member.status["reason"])
        assert member.status["problems"] == []


@pytest.mark.long
@virtual
async def test_when_the_fork_starts_reporters_renew_and_only_a_stranger_drops_one(tmp_path):
    start = GENESIS_TIME + 3 * 3_600 + 100
    async with panel_network(tmp_path, 6, forks=(*BEFORE_SAFEGUARDS, (SAFEGUARDS, start))) as net:
        victim = net.members[0]
        net.set_time(start - 10)
        await net.blocks(3)
        await victim.kill()
        await net.blocks(4)
        renewed = [await views.read_renewed_term(net.access, member.key.address) for member in net.members]
        assert (renewed, await net.events(Dropped)) == ([0, 3, 3, 3, 3, 3], [])
        lapse = calls.lapse_call(victim.account.address)
        await net.run(net.chain.sender(net.chain.keys[1]).send_call(REPORTER_REGISTRY, lapse))
        victim.start()
        await net.next(Enlisted)
        await net.blocks(20)
        assert (await views.read_seat_counts(net.access), len(await net.events(Dropped))) == ((6, 6), 1)


@virtual
async def test_a_reporter_waits_for_the_fork(tmp_path):
    forks = {ENCLAVES: 0, CHILDREN: 0}
    async with local_parent(tmp_path / "chain", automine=False, forks=tuple(forks.items())) as parent:
        net = PanelNetwork(OracleChain(parent.chain, 0, False), tmp_path, 1)
        [member] = net.members
        member.start()
        await net.blocks(2)
        await member.kill()
        assert "the fork `oracle`" in member.status["reason"]
        assert await leave_oracle(net.access, member.account) is None
