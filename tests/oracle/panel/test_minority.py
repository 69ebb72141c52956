"""The bounds on what a third of the panel can do. CI has panels of 13, and soak full ones with more seeds."""

import asyncio
import random
from dataclasses import replace

import pytest

from noria.oracle.hub import calls, views
from noria.oracle.hub.events import Answered, Reported
from noria.oracle.observation import quorum
from noria.oracle.panel import rounds
from noria.oracle.panel.links import Links, NoAnswer
from noria.oracle.panel.messages import GetRecord, encode_request
from noria.oracle.panel.posting import Poster
from noria.oracle.panel.rounds import fair_report
from noria.oracle.panel.view import PanelView
from noria.oracle.terms import PRIVATE_SECONDS, FeedDefinition, FeedTerms
from noria.primitives.types import NOR
from noria.work.units.ids import blob_id
from tests.cases import CASES
from tests.oracle.chain import TEST_ORACLE
from tests.oracle.hub.world import World, refused
from tests.oracle.panel import network
from tests.oracle.panel.cartel import Cartel
from tests.oracle.panel.network import PRICE, panel_network, virtual

pytestmark = pytest.mark.long
MAIN = replace(TEST_ORACLE, term_epochs=5_400, paid_gap_seconds=30, every_min_seconds=10, ask_blocks=30)
DEADLINE_SECONDS = 40
PANELS = [(13, 0), *(pytest.param(31, seed, marks=pytest.mark.soak) for seed in range(CASES))]


@pytest.fixture(autouse=True)
def main_networks_blocks(monkeypatch):
    monkeypatch.setattr(network, "BLOCK_SECONDS", 6)


@pytest.fixture
def world(tmp_path):
    with World(tmp_path, seats=0) as started:
        yield started


def leap_to_next_round(net, every):
    time = (int(net.now()) // every + 1) * every
    net.set_time(time - 1)
    return time


async def unpaid(net):
    panel = await views.read_panel(net.access)
    return {signer for signer, count in zip(panel.signers, panel.counts, strict=True) if not count}


def leave_out(monkeypatch, signers):
    """Make every collector ignore the observations of these members."""

    def report(time, panel, observed, spread):
        kept = {signer: signed for signer, signed in observed.items() if signer not in signers}
        return fair_report(time, panel, kept, spread)

    monkeypatch.setattr(rounds, "fair_report", report)


@pytest.mark.parametrize("every", [10, 3_600])
@pytest.mark.parametrize(("size", "seed"), PANELS)
@virtual
async def test_a_third_that_collects_first_delays_a_report_by_40_seconds(
    tmp_path, monkeypatch, size, seed, every
):
    """Attack: members with chosen keys collect first and post nothing.

    The first eleven collectors pull the observations of a stalled round.
    """
    async with panel_network(tmp_path, size, oracle=MAIN) as net:
        cartel = Cartel(net, size - quorum(size), seed + every, monkeypatch)
        cartel.collect(first=True)
        await cartel.obstruct()
        # The cheats earn nothing, so every round waits for them as long as any can.
        monkeypatch.setattr(rounds, "PATIENT_REPORTS", range(400))
        monkeypatch.setattr(rounds, "PATIENT_ONE_IN", 1)
        feed = FeedDefinition(PRICE.name, b"", FeedTerms(every, max(every, 30), 100, 7_200, decimals=0))
        await net.send(calls.open_call(feed), NOR)
        time = leap_to_next_round(net, every)
        await cartel.irregular_blocks(time + DEADLINE_SECONDS + 1)
        sent = [at for at, report in cartel.posts if report.time <= time]
        assert sent[0] < time + DEADLINE_SECONDS
        assert len(sent) <= len(cartel.cheats) + 1
        first, *_ = await net.events(Reported)
        assert (first.value, first.paid) == (3_000, True)
        assert first.time <= time


@pytest.mark.parametrize(("size", "seed"), PANELS)
@virtual
async def test_a_third_that_collects_first_in_all_tries_lets_no_request_expire(
    tmp_path, monkeypatch, size, seed
):
    async with panel_network(tmp_path, size, oracle=MAIN) as net:
        cartel = Cartel(net, size - quorum(size), seed, monkeypatch)
        cartel.collect(first=True)
        await cartel.obstruct()
        request = await net.ask()
        await cartel.irregular_blocks(request.time + 60 + DEADLINE_SECONDS + 1)
        assert [int.from_bytes(each.answer) for each in await net.events(Answered)] == [3_000]


@virtual
async def test_one_collector_that_pulls_suffices_and_undisturbed_rounds_need_none(tmp_path, monkeypatch):
    """The other members hand on and serve, but never pull."""
    async with panel_network(tmp_path, 7, oracle=MAIN) as net:
        cartel = Cartel(net, 2, 0, monkeypatch)
        monkeypatch.setattr(rounds, "POST_BLOCKS", 4)  # Two cheats then outlast a round, as five do usually.
        feed = await net.open(600)
        await cartel.irregular_blocks(leap_to_next_round(net, 600) + 50)
        assert len(cartel.posts) == 1
        monkeypatch.setattr(network, "BLOCK_SECONDS", 7)
        cartel.collect(first=True)
        for cheat in cartel.cheats:
            cheat.answer_with(b"")
        for pullers, is_reported in ((0, False), (1, True)):
            time = leap_to_next_round(net, 600)
            upgraded = [member.key.address for member in net.collectors(feed.question, time)[2 : 2 + pullers]]
            monkeypatch.setattr(rounds, "pulling_collectors", lambda *_, upgraded=upgraded: upgraded)
            await net.blocks(7)
            assert (time in [each.time for each in await net.events(Reported)]) == is_reported
        assert len(cartel.posts) == 2


@pytest.mark.parametrize("size", [4, pytest.param(31, marks=pytest.mark.soak)])
@virtual
async def test_one_more_than_a_third_stops_a_feed(tmp_path, monkeypatch, size):
    async with panel_network(tmp_path, size, oracle=MAIN) as net:
        cartel = Cartel(net, size - quorum(size) + 1, 0, monkeypatch)
        await cartel.obstruct()
        await net.open(60)
        await cartel.irregular_blocks(leap_to_next_round(net, 60) + 50)
        assert cartel.posts == []


@pytest.mark.parametrize(("size", "seed"), PANELS)
@virtual
async def test_cheats_displace_no_more_honest_members_than_their_number(tmp_path, monkeypatch, size, seed):
    """Attack: a member chooses who is paid.

    Observations are private while their collector posts. It waits a second for members that have earned less.
    """
    async with panel_network(tmp_path, size, oracle=MAIN) as net:
        count = random.Random(seed).randint(1, size - quorum(size)) if seed else 1
        cartel = Cartel(net, count, seed, monkeypatch)
        cartel.collect(first=False)
        signers = net.chain.panel.signers
        victims = {member.key.address for member in cartel.honest[: size - quorum(size)]}
        displaced = []
        # Fair reports leave each member out once in four rounds, so a cheat has a reason to outbid one.
        for reads_mempool in (True, True, True, True, False):
            request = await net.ask()
            await cartel.forestall(request, victims, reads_mempool=reads_mempool)
            answered = await net.next(Answered)
            _, proposed = cartel.posts[-1]
            displaced.append({signers[at] for at in proposed.positions if not answered.counted >> at & 1})
        assert displaced[-1] == set()
        assert 0 < max(map(len, displaced)) <= count
        assert set().union(*displaced) <= victims


@pytest.mark.parametrize(("size", "seed"), PANELS)
@virtual
async def test_cheats_that_sign_at_once_starve_no_member_within_a_second(tmp_path, monkeypatch, size, seed):
    async with panel_network(tmp_path, size, oracle=MAIN) as net:
        cartel = Cartel(net, size - quorum(size), seed, monkeypatch)
        for member in net.members:
            member.delay = 0 if member in cartel.cheats else 0.1
        for member in cartel.dice.sample(cartel.honest, len(cartel.cheats)):
            member.delay = cartel.dice.uniform(0.5, 0.9)
        for _ in range(4):
            await net.ask()
            await net.next(Answered, blocks=1)
        counts = (await views.read_panel(net.access)).counts
        assert max(counts) - min(counts) <= 1


@virtual
async def test_a_member_that_is_over_a_second_slower_than_the_quorum_earns_nothing(tmp_path):
    async with panel_network(tmp_path, 4, oracle=MAIN) as net:
        slow = net.members[0]
        for member in net.members:
            member.delay = 1.2 if member is slow else 0.1
        for _ in range(4):
            await net.ask()
            await net.next(Answered)
        assert await unpaid(net) == {slow.key.address}


@pytest.mark.parametrize("count", [2, 3])
@virtual
async def test_a_cheat_that_collects_leaves_out_any_members_beyond_the_quorum(tmp_path, monkeypatch, count):
    async with panel_network(tmp_path, 7, oracle=MAIN) as net:
        cartel = Cartel(net, 1, 0, monkeypatch)
        cartel.collect(first=True)
        victims = {member.key.address for member in cartel.honest[:count]}
        leave_out(monkeypatch, victims)
        await net.ask()
        await net.blocks(2)
        assert await unpaid(net) == (victims if count == 2 else set(net.chain.panel.signers))


@pytest.mark.parametrize(("cause", "left_out"), [(None, 1), ("late report", 2)])
@virtual
async def test_a_late_report_lets_a_cheat_leave_out_more(tmp_path, monkeypatch, cause, left_out):
    async with panel_network(tmp_path, 7, oracle=MAIN) as net:
        if cause == "late report":
            monkeypatch.setattr(Poster, "post", lambda *_: None)
        cartel = Cartel(net, 1, 0, monkeypatch)
        cartel.collect(first=False)
        other, *victims = (member.key.address for member in cartel.honest[:3])
        # A fair collector does this when these two have earned most.
        leave_out(monkeypatch, {other, *cartel.signers})
        request = await net.ask()
        if cause == "late report":
            await net.blocks(rounds.POST_BLOCKS)
        await cartel.forestall(request, victims, reads_mempool=cause != "late report")
        await net.next(Answered)
        assert len(await unpaid(net) & set(victims)) == left_out


@virtual
async def test_a_collector_that_waits_for_an_absent_member_still_gets_its_two_blocks(tmp_path, monkeypatch):
    async with panel_network(tmp_path, 4, oracle=MAIN) as net:
        cartel = Cartel(net, 1, 0, monkeypatch)
        cartel.collect(first=False)
        await cartel.cheats[0].kill()
        await net.ask()
        await net.next(Answered)  # The absent member has now earned least.
        request = await net.ask()
        await asyncio.sleep(0.6)
        for offset in (1, 2):  # Two blocks arrive just before the collector posts.
            await asyncio.sleep(0.1)
            await net.chain.chain.mine(request.time + offset)
        await net.next(Answered)
        assert [report.time for _, report in cartel.posts].count(request.time) == 1


@virtual
async def test_observations_are_private_only_while_a_report_is_due_and_for_30_seconds(tmp_path):
    async with panel_network(tmp_path, 4, oracle=MAIN) as net:
        member = net.members[0]
        own_rpc = PanelView(net.access, member.transport, member.reporter, net.now)

        async def shown(question, time):
            return [row["value"] for row in await own_rpc.observations(question, time)]

        feed = await net.open(10)
        time = leap_to_next_round(net, 10)
        await asyncio.sleep(PRIVATE_SECONDS - 2)  # No block comes.
        assert await shown(feed.question, time) == [None] * 4
        await asyncio.sleep(4)
        assert (await net.view.report(feed.address))["time"] == time
        await net.next(Reported)
        await net.blocks(4)
        time = leap_to_next_round(net, 10)
        await asyncio.sleep(2)
        assert await shown(feed.question, time) == ["3000"] * 4


@virtual
async def test_strangers_that_download_records_delay_no_statement(tmp_path):
    async with panel_network(tmp_path, 4) as net:
        request = await net.ask()
        await net.next(Answered)
        member, record = net.members[0], random.Random(0).randbytes(1 << 19)
        member.records.add(record, of_request=True)
        query = encode_request(GetRecord(blob_id(record)))
        strangers = [net.wire.connect(f"stranger {number}") for number in range(4)]
        downloads = [each.request(member.peer, net.protocol.name, query) for each in strangers * 16]
        flood = asyncio.gather(*downloads, return_exceptions=True)
        await asyncio.sleep(0.1)
        links = Links(net.access, net.outsider)
        async with asyncio.timeout(0.5):
            await links.statement(member.key.address, (request.question, request.time))
        with pytest.raises(NoAnswer, match="did not answer"):  # Other records do wait.
            await links.record(member.key.address, blob_id(record))
        await flood


def test_ten_liars_keep_a_value_among_the_honest_ones_and_eleven_shift_it_within_the_spread(world):
    feed, dice = world.named(31), random.Random(0)
    for _ in range(5 * CASES):
        honest = sorted(dice.randint(10_000, 10_200) for _ in range(21))
        for liars in (10, 11):
            # The liars see the honest values, and pick those on their side and the furthest lie that fits.
            is_high = dice.random() < 0.5
            picked = honest[liars:] if is_high else honest[:-liars]
            lie = picked[0] * 105 // 100 if is_high else -(-picked[-1] * 100 // 105)
            value = world.post(feed, sorted(picked + [lie] * liars)).value
            assert value in honest if liars == 10 else value == lie
            with refused("spread"):
                world.post(feed, sorted(picked + [lie + (1 if is_high else -1)] * liars))
