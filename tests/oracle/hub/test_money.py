"""What feeds pay, what members earn, and the limit on served feeds."""

from dataclasses import replace

import pytest

from noria.bindings.market.calls import call_data
from noria.execution.system_contracts import BURNED, ORACLE_HUB, REWARD_POOL
from noria.oracle.hub import calls, views
from noria.primitives.types import NOR, ZERO_ADDRESS
from tests.oracle.chain import MINERS, SIGNERS
from tests.oracle.events import Served
from tests.oracle.hub.gas import measure_gas
from tests.oracle.hub.world import (
    ALICE,
    GROSS_FEE,
    KEY_OF,
    OWNER,
    PAGE,
    PARAMETERS,
    ROUND_FEE,
    STRANGER,
    World,
    refused,
)

ROUND = 3 * GROSS_FEE


def test_only_due_reports_are_paid(world):
    feed = world.feed()
    for rounds, value, paid in [
        (1, 1000, True),
        (3, 1009, False),
        (1, 1010, True),  # The deviation counts from the last paid report.
        (2, 2000, False),  # Within the gap.
        (1, 1010, True),  # The unpaid spike must not stand.
        (9, 1010, False),
        (1, 1010, True),  # The heartbeat.
    ]:
        report = world.observe(feed, value, rounds)
        assert world.state(feed).is_due(report.time, value, PARAMETERS) == paid
        assert world.submit(feed, report)[0].paid == paid


def test_every_round_is_charged_and_members_earn_at_most_a_heartbeat(world):
    feed = world.feed(source=world.publish(replace(PAGE, pages=2, fuel=2 * 10**7 + 1)))
    world.post(feed, 5, rounds=25, positions=(0, 1, 3))
    assert world.read(views.read_panel).counts == (40, 40, 0, 40)
    assert world.balance(BURNED) == 15 * 4 * ROUND
    assert world.state(feed).money == NOR - 25 * 4 * ROUND - world.credit(world.member)
    world.at_term(3)
    world.send(STRANGER, calls.collect_call(1))
    for signer, count in zip(world.panel.signers, (40, 40, 0, 40), strict=True):
        assert world.credit(MINERS[SIGNERS.index(KEY_OF[signer])]) == count * ROUND_FEE
    assert world.view(REWARD_POOL, "uint256", "fees()") == [6 * ROUND_FEE]
    assert world.balance(REWARD_POOL) == 3 * ROUND_FEE


@pytest.mark.parametrize(("tip", "factor"), [(0, 1), (10**12, 2)])
def test_the_gas_refund_matches_the_cost_but_not_a_high_tip(world, tip, factor):
    feed = world.feed()
    world.post(feed, 5)
    before = world.credit(world.member)
    world.submit(feed, world.observe(feed, 5, 10), tip)
    cost = world.engine.head.gas_used * world.base_fee * factor
    assert world.credit(world.member) - before == pytest.approx(cost, rel=0.05)


def test_a_feed_runs_dry_without_reports_and_restarts_without_debt(world):
    feed = world.feed(5 * ROUND)
    assert world.state(feed).seconds_left == 50
    assert not world.post(feed, 5, rounds=6).paid
    assert world.read(views.read_served_feeds) == []
    world.send(ALICE, calls.fund_call(feed.address), ROUND + 7)
    assert (world.state(feed).money, world.balance(BURNED)) == (ROUND + 7, 5 * ROUND)
    assert world.post(feed, 5).paid
    assert world.credit(world.member) == 7


def test_a_source_fee_cannot_take_money_out_of_a_feed(world):
    feed = world.feed(source=world.publish(replace(PAGE, owner=OWNER.address, fee=NOR // 2)))
    assert world.post(feed, 5).paid
    assert world.credit(OWNER) == 0


def test_a_richer_feed_replaces_the_poorest_of_64(world):
    slow = {"every": 86_400, "heartbeat": 86_400, "max_age": 10**6}
    assert not world.state(world.feed(ROUND - 1)).served
    feeds = [world.feed(NOR, b"%d" % i, **slow) for i in range(63)]
    poorest, opened = world.feed(NOR + ROUND, b"fast"), world.now
    world.at((opened // 10 + 3) * 10)
    left = NOR - 2 * ROUND
    newcomer = world.feed(left, b"new", **slow)
    assert not world.state(newcomer).served
    assert world.send(ALICE, calls.fund_call(newcomer.address), 1)[1] == Served(
        newcomer.address, poorest.address
    )
    assert [each.definition for each in world.read(views.read_served_feeds)] == [*feeds, newcomer]
    assert not world.post(poorest, 5, rounds=20).paid
    assert (world.state(poorest).money, world.balance(BURNED)) == (left, 3 * ROUND)
    assert world.send(ALICE, calls.fund_call(poorest.address), 2)[1] == Served(
        poorest.address, newcomer.address
    )
    assert world.state(poorest).money == left + 2


def test_a_full_count_stays_full_and_spares_its_neighbours(tmp_path):
    with World(tmp_path, oracle=replace(PARAMETERS, round_fee_wei=10**6)) as world:
        feed = world.feed(source=world.publish(replace(PAGE, fuel=10**9 - 1)))
        world.post(feed, 1, 3, (0, 1, 2))
        world.post(feed, 2, 3, (0, 2, 3))
        assert world.read(views.read_panel).counts == (2**32 - 1, 3 * 10**9) * 2
        world.post(feed, 3, 9, (0, 1, 2))
        panel = world.read(views.read_panel)
        assert (panel.paid_reports, *panel.counts) == (3, *[2**32 - 1] * 3, 3 * 10**9)
        owed = world.state(feed).money + world.credit(world.member) + sum(panel.counts) * 1_050_000
        assert world.balance(ORACLE_HUB) == owed


def test_credit_is_claimed_once_and_money_goes_to_no_dead_end(world):
    world.send(ALICE, calls.fund_call(OWNER.address), 5)
    for data, value, reason in [
        (calls.fund_call(world.named().address), 1, "takes no money"),
        (calls.fund_call(ZERO_ADDRESS), 1, "zero"),
        (calls.claim_call(ZERO_ADDRESS), 0, "zero"),
        (calls.claim_call(ORACLE_HUB), 0, "revert"),
    ]:
        with refused(reason):
            world.send(OWNER, data, value)
    world.send(OWNER, calls.claim_call(b"\x42" * 20))
    assert world.balance(b"\x42" * 20) == 5
    with refused("no credit"):
        world.send(OWNER, calls.claim_call(OWNER.address))
    with refused("pays fees"):
        world.send(OWNER, call_data("feed()"), 1, REWARD_POOL)


@pytest.mark.long
def test_the_calls_meet_their_gas_targets(tmp_path):
    gas = measure_gas(tmp_path)
    targets = {
        "report, 21 of 31": 230_000,
        "read": 8_000,
        "first request": 150_000,
        "answer, 21 of 31": 220_000,
    }
    assert {name: gas[name] for name, target in targets.items() if gas[name] > target} == {}
