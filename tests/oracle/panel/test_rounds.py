"""Feeds and requests, with faulty members, websites, links and chains."""

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest

from noria.oracle.extract import REASONS
from noria.oracle.hub import calls, views
from noria.oracle.hub.events import Answered, Reported
from noria.oracle.observation import Report
from noria.oracle.observer import replay
from noria.oracle.panel import records, refunds, rounds
from noria.primitives.hexes import parse_data
from noria.primitives.types import NOR
from tests.oracle.chain import TEST_ORACLE
from tests.oracle.events import Expired
from tests.oracle.panel.network import PRICE, UNLIMITED_PRICE, WORD, Member, panel_network, virtual

pytestmark = pytest.mark.long


def number(event):
    return int.from_bytes(event.answer, signed=True)


async def transactions(net):
    return sum([await net.access.nonce(member.key.address) for member in net.members])


@virtual
async def test_one_transaction_answers_in_the_next_block_and_all_members_earn_alike(tmp_path):
    async with panel_network(tmp_path) as net:
        for index, member in enumerate(net.members):
            member.value, member.delay = 3_000 + index, index / 200
        for _ in range(3):
            await net.ask()
            assert 3_000 < number(await net.next(Answered, blocks=1)) < 3_030
        net.show("Zürich")
        await net.ask(WORD)
        assert (await net.next(Answered, blocks=1)).answer == "Zürich".encode()
        await net.blocks(3)
        assert await transactions(net) == 4
        assert set((await views.read_panel(net.access)).counts) == {2, 3}


@virtual
async def test_the_next_collector_replaces_a_dead_a_hanging_and_a_lazy_one(tmp_path):
    async with panel_network(tmp_path) as net:
        request = await net.ask()
        dead, hanging, lazy, good, *_ = net.collectors(request.question, request.time)
        await dead.kill()
        hanging.answer_with(None)
        lazy.answer_with(b"")
        good.value = None  # It collects even without an observation of its own.
        answered = await net.next(Answered, blocks=4)
        assert (number(answered), answered.time) == (3_000, request.time)
        assert good.status["reports"] == await transactions(net) == 1


@virtual
async def test_a_collector_that_is_killed_with_a_quorum_is_replaced(tmp_path):
    async with panel_network(tmp_path, 7) as net:
        request = await net.ask()
        first, second, *_, last = net.collectors(request.question, request.time)
        last.value = None
        await asyncio.sleep(0.25)
        await first.kill()
        assert (await net.next(Answered, blocks=3)).time == request.time
        assert second.status["reports"] == 1


@virtual
async def test_ten_silent_members_do_not_stop_a_feed_but_eleven_do(tmp_path):
    async with panel_network(tmp_path) as net:
        for member in net.members[-10:]:
            await member.kill()
        await net.open(every=4)
        assert (await net.next(Reported)).value == 3_000
        await net.members[1].kill()
        net.show(4_000)
        await net.blocks(5)
        assert len(await net.events(Reported)) == 1
        net.members[1].start()
        assert (await net.next(Reported)).value == 4_000


@virtual
async def test_ten_liars_change_nothing_but_a_lying_panel_sets_any_price(tmp_path):
    async with panel_network(tmp_path) as net:
        net.show(1, net.members[:10])
        await net.open(every=4)
        assert (await net.next(Reported)).value == 3_000
        net.show(4_000)
        net.show(4_190, net.members[:10])  # Within the spread, so all ten are counted.
        assert (await net.next(Reported)).value == 4_000
        net.show(1)
        assert (await net.next(Reported)).value == 1
        assert await views.read_seat_counts(net.access) == (31, 31)


@virtual
async def test_a_divided_panel_answers_when_the_partition_ends(tmp_path):
    async with panel_network(tmp_path) as net:
        net.wire.cut = {frozenset((a.peer, b.peer)) for a in net.members[:15] for b in net.members[15:]}
        await net.ask()
        await net.blocks(3)
        assert await transactions(net) == 0
        net.wire.cut = set()
        assert number(await net.next(Answered, blocks=5)) == 3_000


@virtual
async def test_after_a_reorganisation_and_a_restart_members_repeat_what_they_signed(tmp_path):
    async with panel_network(tmp_path) as net:
        before = net.chain.chain.head.hash
        request = await net.ask()
        asked = net.chain.chain.head.hash
        await net.next(Answered)
        net.show(5_000)
        for member in net.members[:16]:
            await member.kill()
            member.start()
        await net.chain.chain.revert_to(asked)
        answered = await net.next(Answered)
        assert (number(answered), answered.time) == (3_000, request.time)

        await net.chain.chain.revert_to(before)
        moved = await net.ask()
        assert moved.question == request.question
        answered = await net.next(Answered)
        assert (number(answered), answered.time) == (5_000, moved.time)


@virtual
async def test_a_clock_that_jumps_back_causes_no_second_signature(tmp_path):
    async with panel_network(tmp_path, 4) as net:
        await net.open(every=2)
        await net.blocks(8)
        member = net.members[0]
        await asyncio.sleep(0.5)
        signed = member.status["observations"]
        member.clock_offset, member.value = -12, 9_000
        await net.blocks(5)
        assert member.status["observations"] == signed > 0
        await net.until(lambda: member.status["observations"] > signed)


@virtual
async def test_a_feed_reports_only_for_deviation_and_heartbeat(tmp_path):
    async with panel_network(tmp_path, 4) as net:
        feed = await net.open(every=4, heartbeat=20)
        first = await net.next(Reported)
        net.show(3_010)
        await net.blocks(4)
        unposted = await net.view.report(feed.address)
        report = Report.decode(parse_data(unposted["report"]))
        assert len(report.verify(net.root, feed.question, net.chain.panel.signers)) == 3
        assert unposted["value"] == "3010"
        second = await net.next(Reported)
        net.show(1_500)
        third = await net.next(Reported)
        assert (second.time - first.time, third.time - second.time, third.value) == (20, 4, 1_500)
        assert all(event.paid for event in (first, second, third))
        assert await transactions(net) == 3


@virtual
async def test_two_feeds_of_one_question_share_each_observation(tmp_path):
    async with panel_network(tmp_path, 4) as net:
        feeds = {(await net.open(every)).address for every in (4, 8)}
        await net.blocks(6)
        await asyncio.sleep(0.5)
        assert {event.feed for event in await net.events(Reported)} == feeds
        assert sum(member.fetches for member in net.members) == len(net.signed)


@virtual
async def test_reports_do_not_pile_up_while_the_chain_stands_still(tmp_path):
    async with panel_network(tmp_path, 4) as net:
        await net.open(every=2)
        await asyncio.sleep(30)
        assert await transactions(net) == 1


@virtual
async def test_a_request_has_three_tries_and_only_the_last_signs_an_error(tmp_path):
    async with panel_network(tmp_path, 4) as net:
        net.show(None)
        request = await net.ask()
        await net.blocks()
        rows = await net.view.observations(request.question, request.time)
        assert [row["problem"] in REASONS for row in rows] == [True] * 4
        net.show(7)
        assert (await net.next(Answered)).time == request.time + 10
        net.show(None)
        feed, request = await net.open(), await net.ask()
        answered = await net.next(Answered, blocks=32)
        assert answered.time == request.time + 60
        assert answered.error.decode() in REASONS
        assert all(question != feed.question for _, question, _ in net.signed)
        assert "the site is down" in net.members[0].status["problems"][0]


@virtual
async def test_a_disputed_text_expires_and_any_node_sees_the_answers(tmp_path):
    async with panel_network(tmp_path, 4, oracle=replace(TEST_ORACLE, ask_blocks=30)) as net:
        for member, word in zip(net.members, ("a", "a", "b", ""), strict=True):
            member.value = word
        request = await net.ask(WORD)
        assert (await net.next(Expired, blocks=50)).id == request.id
        rows = await net.view.observations(request.question, request.time + 60)
        assert sorted(parse_data(row["text"]) for row in rows) == [b"", b"a", b"a", b"b"]


@virtual
async def test_a_slow_member_is_counted_before_it_would_lose_its_seat(tmp_path, monkeypatch):
    monkeypatch.setattr(rounds, "PATIENT_REPORTS", range(3, 400))
    monkeypatch.setattr(rounds, "PATIENT_ONE_IN", 1)
    async with panel_network(tmp_path, 4) as net:
        net.members[0].delay = 4.5
        lowest = []
        for _ in range(4):
            await net.ask()
            await net.next(Answered)
            lowest.append(min((await views.read_panel(net.access)).counts))
        assert lowest == [0, 0, 0, 1]
        assert await transactions(net) == 4


@virtual
async def test_posted_records_outlive_their_members_and_the_others_are_deleted(tmp_path):
    async with panel_network(tmp_path, 4) as net:
        for index, member in enumerate(net.members):
            member.value += index
        feed = await net.open(every=4)
        posted = await net.next(Reported)
        await net.blocks(3)
        rows = await net.view.observations(feed.question, posted.time)
        unposted, *_ = await net.view.observations(feed.question, posted.time + 4)
        net.set_time(net.now() + records.UNPOSTED_SECONDS)
        await net.blocks(3)
        assert await net.view.record(parse_data(unposted["record"])) is None
        for row in rows:
            assert await net.view.record(parse_data(row["record"]))
        _, forger, *others = net.collectors(feed.question, posted.time)
        forger.answer_with(b"forged")
        for member in others:
            await member.kill()
        counted = [row for position, row in enumerate(rows) if posted.counted >> position & 1]
        assert len(counted) == 3
        for row in counted:
            record = await net.view.record(parse_data(row["record"]), forger.key.address)
            reading = await replay(parse_data(record), PRICE, b"", posted.time, None)
            assert reading.value == int(row["value"])
        problems = {row["problem"] for row in await net.view.observations(feed.question, posted.time)}
        assert problems == {None, "its node sent an invalid observation", "its node cannot be reached"}


@virtual
async def test_of_two_nodes_with_one_account_only_the_registered_one_signs(tmp_path):
    async with panel_network(tmp_path, 4) as net:
        old = net.members[0]
        new = Member(net, old.account)
        new.peer, new.folder, new.value = "new", tmp_path / "new", 3_001
        net.members.append(new)
        new.start()
        await net.open(every=4)
        await net.next(Reported)
        assert "names another node" in new.status["reason"]
        net.access.moved[old.account.address] = new.peer
        await net.blocks(2)
        assert (new.fetches, old.status["state"]) == (0, "waiting")
        await net.until(lambda: new.status["observations"], blocks=35)


@virtual
async def test_no_member_pays_the_gas_of_a_poor_feed(tmp_path):
    async with panel_network(tmp_path, 4, oracle=replace(TEST_ORACLE, round_fee_wei=10_000)) as net:
        feed = await net.open(every=2, money=10**9)
        await net.until(lambda: "cannot pay the gas" in str(net.members[0].status["problems"]))
        assert await transactions(net) == 0
        await net.send(calls.fund_call(feed.address), NOR)
        assert (await net.next(Reported)).paid


@virtual
async def test_a_request_is_answered_after_the_base_fee_has_quadrupled(tmp_path):
    async with panel_network(tmp_path, 4) as net:
        request = await net.ask()
        asked_at = (await net.access.block(request.block - 1)).base_fee

        async def dear_head():
            return replace(await net.chain.access.head(), base_fee=4 * asked_at)

        net.access.head = dear_head
        assert number(await net.next(Answered, blocks=1)) == 3_000
        assert [refunds.covers_expiry(request, times * asked_at) for times in (4, 8)] == [True, False]
        assert not refunds.covers_report(request, 3, b"", 8 * asked_at)


@pytest.mark.parametrize("name", [name for name in vars(refunds) if name.endswith("_GAS")])
def test_the_refunded_gas_is_that_of_the_contract(name):
    contract = (Path(__file__).parents[3] / "contracts" / "OracleHub.vy").read_text()
    assert f"\n{name}: constant(uint256) = {getattr(refunds, name):_}\n" in contract


@virtual
async def test_a_stale_page_stops_a_feed_with_a_warning_although_a_reporter_is_of_an_earlier_release(
    tmp_path,
):
    async with panel_network(tmp_path, 4) as net:
        net.members[0].drops_stale = False
        await net.open(every=4)
        await net.next(Reported)
        for member in net.members:
            member.value, member.page_age = 2_000, 600
        await net.blocks(6)
        assert len(await net.events(Reported)) == 1
        assert "page 1 is stale" in str(net.members[1].status)
        # The earlier release's observation is needed for this quorum.
        for member in net.members[:3]:
            member.page_age = 0
        assert (await net.next(Reported)).value == 2_000


@virtual
async def test_a_source_without_a_limit_is_reported_from_stale_pages_with_a_warning(tmp_path):
    async with panel_network(tmp_path, 4) as net:
        for member in net.members:
            member.value, member.page_age = 2_000, 600
        await net.chain.publish(UNLIMITED_PRICE.terms, UNLIMITED_PRICE.data)
        await net.open(every=4, source=UNLIMITED_PRICE)
        assert (await net.next(Reported)).value == 2_000
        assert any("all pages are stale" in str(member.status) for member in net.members)
