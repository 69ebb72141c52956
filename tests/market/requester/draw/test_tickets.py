"""The client's draw, over a market in memory and in virtual time."""

import asyncio
import bisect
import itertools
import math
import random
from collections import Counter
from dataclasses import dataclass, replace

import pytest

from noria.bindings.access import MinerContact
from noria.bindings.market.values import DrawnMiner
from noria.market.requester.assignment.connection import NotReachable
from noria.market.requester.lifecycle.tickets import DrawRules, draw_tickets, without_withdrawn
from tests.virtual_time import run_virtually

FLOOR = 10
LOT = DrawRules(is_lot=True, miners=4, replicas=2, max_price=8 * FLOOR, floor=FLOOR)
BEST = replace(LOT, is_lot=False, floor=None)
both_rules = pytest.mark.parametrize("rules", [LOT, BEST], ids=["lot", "best"])


@dataclass(frozen=True)
class Miner:
    """A miner that answers after `seconds`. Without `workers`, it refuses the connection."""

    capacity: int = 1
    price: int = FLOOR
    seconds: float = 0.0
    workers: int | None = 1
    is_eligible: bool = True


SWITCHED_OFF = Miner(seconds=math.inf)
REFUSING = Miner(workers=None)


class Market:
    """A `MinerMarket`. A miner's address is its number plus one."""

    def __init__(self, miners):
        self.miners = list(miners)
        self.ends = list(itertools.accumulate(each.capacity for each in self.miners))
        self.drawn = []
        self.seeds = set()
        self.asked = []

    async def count(self):
        return len(self.miners)

    async def draw(self, seed):
        number = bisect.bisect(self.ends, int.from_bytes(seed) % self.ends[-1])
        if seed not in self.seeds:
            self.seeds.add(seed)
            self.drawn.append(number)
        return DrawnMiner(address(number), self.miners[number].price, self.miners[number].is_eligible)

    async def price(self, miner):
        found = self.miners[number_of(miner)]
        return found.price if found.is_eligible else None

    async def capacity(self, miner):
        return self.miners[number_of(miner)].capacity

    async def contact(self, miner):
        return MinerContact("peer", ("/ip4/127.0.0.1/tcp/9/p2p/peer",))

    async def ask(self, miner, contact):
        self.asked.append(number_of(miner))
        found = self.miners[number_of(miner)]
        if found.seconds:
            await asyncio.sleep(min(found.seconds, 1_000))
        if found.workers is None:
            raise NotReachable("connection refused")
        return found.workers


def address(number):
    return (number + 1).to_bytes(20)


def number_of(miner):
    return int.from_bytes(miner) - 1


def numbers(tickets):
    return [number_of(each.miner) for each in tickets]


def draw(market, rules=LOT, seed=0, banned=()):
    """Return a draw's outcome and its seconds."""

    async def timed():
        began = asyncio.get_running_loop().time()
        outcome = await draw_tickets(market, rules, banned, random.Random(seed))
        return outcome, asyncio.get_running_loop().time() - began

    return run_virtually(timed())


def draws(market, rules, count):
    """Return the outcomes of many draws, each with the miners that it has drawn."""

    async def repeat():
        dice = random.Random(1)
        found = []
        for _ in range(count):
            market.drawn = []
            found.append((await draw_tickets(market, rules, (), dice), market.drawn))
        return found

    return run_virtually(repeat())


def test_the_first_draws_of_miners_that_offer_workers_are_the_tickets():
    kinds = [Miner(), REFUSING, Miner(workers=0), Miner(is_eligible=False), Miner(price=81), Miner()]
    market = Market(kinds * 5)
    outcome, seconds = draw(market, banned={address(number) for number in range(5, 30, 6)}, seed=1)
    assert numbers(outcome.tickets) == [each for each in market.drawn[:96] if each % 6 == 0]
    assert (len(outcome.tickets), seconds, outcome.has_resting) == (18, 0, True)
    assert sorted(market.asked) == sorted({each for each in market.drawn if each % 6 < 3})


def test_the_tickets_end_before_a_seventeenth_holder():
    market = Market([Miner()] * 20)
    outcome, _ = draw(market)
    further = list(dict.fromkeys(market.drawn))[16]
    assert numbers(outcome.tickets) == market.drawn[: market.drawn.index(further)]


def test_a_miner_that_raises_its_capacity_just_after_its_draw_gains_no_share():
    """Attack: a cartel gets several chances at one call, or gains from the sizes of its miners.

    All units that hold a call share one order. A unit redraws the tickets so that each order stays as likely
    as in a fresh draw, and a miner that raises its capacity after its draw gains nothing. Claimed running
    times do not change how many miners a job uses.
    """

    class Warned(Market):
        async def capacity(self, miner):
            self.miners[0] = Miner(capacity=1_000, is_eligible=False)
            return await super().capacity(miner)

    outcome, _ = draw(Warned([Miner(capacity=2), Miner(capacity=3)]))
    assert {(number_of(each.miner), each.capacity) for each in outcome.tickets} == {(0, 0), (1, 3)}


@pytest.mark.parametrize(
    "miners",
    [
        [Miner(), REFUSING, REFUSING] * 3,
        [Miner(), SWITCHED_OFF, SWITCHED_OFF] * 3,
        [Miner(), Miner(), Miner(0)],
    ],
    ids=["refusing", "switched off", "no spare"],
)
def test_a_small_market_does_not_use_up_a_light_clients_burst_of_queries(miners):
    market = Market(miners)
    outcome, _ = draw(market)
    assert len(outcome.tickets) >= 16
    assert len(market.drawn) <= 96


def test_a_miner_that_raises_its_capacity_when_it_is_asked_keeps_the_drawn_one():
    class Growing(Market):
        async def ask(self, miner, contact):
            self.miners[number_of(miner)] = Miner(capacity=1_000)
            return 1

    outcome, _ = draw(Growing([Miner(capacity=2), Miner(capacity=3)]))
    assert {(number_of(each.miner), each.capacity) for each in outcome.tickets} == {(0, 2), (1, 3)}


@both_rules
@pytest.mark.parametrize("seed", range(5))
def test_a_quick_answer_gains_no_ticket(rules, seed):
    """Attack: a cartel wins tickets by answering first, or forces new draws by making openings revert.

    Tickets count in the order of their draws. If a job under `"best"` stops waiting early, slow miners keep
    their places. After a revert, the client removes only the miners that have changed their terms.
    """
    dice = random.Random(seed)
    even = [dice.choice([Miner(), REFUSING]) for _ in range(200)]
    uneven = [replace(each, seconds=dice.choice([0, 0.1, 2, 4.9])) for each in even]
    expected = draw(Market(even), rules, seed)[0]
    outcome = draw(Market(uneven), rules, seed)[0]
    if rules.is_lot:
        assert outcome == expected
    else:
        # A miner whose refusal comes late may keep a place, but no other miner gains one.
        answering = tuple(each for each in outcome.tickets if even[number_of(each.miner)].workers)
        assert answering == expected.tickets[: len(answering)]
        assert len(answering) >= rules.replicas


@pytest.mark.parametrize("running", [1, 2, 3, 4, 9])
def test_best_does_not_wait_for_a_machine_that_is_switched_off(running):
    market = Market([SWITCHED_OFF, *[Miner(seconds=0.01)] * running])
    for seed in range(10):
        market.drawn = []
        outcome, seconds = draw(market, BEST, seed)
        assert seconds < 0.6
        assert numbers(outcome.tickets) == list(dict.fromkeys(market.drawn))[:4]


@both_rules
def test_a_draw_does_not_wait_for_miners_behind_its_last_ticket(rules):
    market = Market([Miner(seconds=0.1)] * 1_000)
    outcome, _ = draw(market, rules)
    for number in market.drawn[len(outcome.tickets) + rules.is_lot :]:
        market.miners[number] = SWITCHED_OFF
    assert draw(market, rules) == (outcome, pytest.approx(0.1))


@both_rules
@pytest.mark.parametrize("others", [Miner(), REFUSING, Miner(workers=0)])
def test_a_draw_among_three_miners_stops_when_it_has_met_them_all(rules, others):
    market = Market([Miner(), others, others])
    outcome, seconds = draw(market, rules)
    # Only the lot needs to know the miners' shares.
    assert len(market.drawn) == (96 if rules.is_lot and others.workers else 24)
    assert (seconds, len(market.asked)) == (0, 3)
    assert len(set(outcome.tickets)) == (3 if others.workers else 1)


@both_rules
def test_the_waits_for_absent_miners_overlap_and_end_with_a_warning(rules):
    outcome, seconds = draw(Market([Miner(), *[SWITCHED_OFF] * 9] * 10), rules)
    assert len(outcome.tickets) >= 16 if rules.is_lot else len(outcome.tickets) == 4
    assert seconds <= 12
    assert outcome.is_thin
    assert outcome.problems == {"the miner at /ip4/127.0.0.1/tcp/9 gave no answer within 5 s"}
    assert not draw(Market([Miner()] * 9 + [SWITCHED_OFF]), rules)[0].is_thin


@both_rules
def test_the_draws_are_bounded(rules):
    market = Market([SWITCHED_OFF] * 5_000)
    outcome, seconds = draw(market, rules)
    assert (outcome.tickets, len(market.drawn)) == ((), 384)
    assert seconds <= 32


def test_few_holders_get_a_spare_and_a_fixed_number_of_miners_cuts_the_tickets():
    outcome, _ = draw(Market([Miner(capacity=500)] * 2 + [Miner(capacity=2)] * 10), seed=12)
    assert set(numbers(outcome.tickets)) == {0, 1}
    assert [each > 1 for each in numbers(outcome.spares)] == [True]

    market = Market([Miner()] * 6)
    outcome, _ = draw(market, replace(LOT, miners=3, may_grow=False))
    fourth = list(dict.fromkeys(market.drawn))[3]
    assert numbers(outcome.tickets) == market.drawn[: market.drawn.index(fourth)]
    assert outcome.spares == ()


def test_best_takes_the_first_miners_that_answer_and_fills_up_with_silent_ones():
    market = Market([Miner(price=8 * FLOOR), REFUSING] * 10)
    outcome, _ = draw(market, BEST)
    assert numbers(outcome.tickets) == [each for each in dict.fromkeys(market.drawn) if each % 2 == 0][:4]
    assert outcome.spares == ()
    outcome, _ = draw(Market([Miner(), Miner(), REFUSING]), BEST)
    assert (sorted(numbers(outcome.tickets)), numbers(outcome.spares)) == ([0, 1], [2])


@pytest.mark.long
def test_among_fifty_miners_one_at_eight_times_the_floor_gets_under_a_twentieth_of_its_share():
    """Attack: a miner asks eight times the floor, or raises its price after the draw.

    The lot discards the dearest eighth of the tickets, so one such miner among 50 gets under 5 % of its
    share. A miner above its drawn price gets no units.
    """
    outcomes = draws(Market([Miner(price=8 * FLOOR), *[Miner()] * 49]), LOT, 500)
    shares = [numbers(outcome.tickets).count(0) / len(outcome.tickets) for outcome, _ in outcomes]
    assert sum(0 in order[:16] for _, order in outcomes) > 100
    assert sum(shares) / len(shares) < 0.05 / 50
    # No ticket at the floor is discarded.
    assert all(len(outcome.tickets) >= 16 - order[:16].count(0) for outcome, order in outcomes)


def chance_of_all_seats(holders, cartel, replicas):
    """Return the chance that a shuffle of small miners' tickets begins with colluders only."""
    return math.perm(sum(each < cartel for each in holders), replicas) / math.perm(len(holders), replicas)


@pytest.mark.long
@pytest.mark.parametrize(
    ("honest_price", "rules", "factors"),
    [
        (3 * FLOOR, LOT, (1.14, 1.32, 1.54)),
        (3 * FLOOR, replace(LOT, floor=None), (1, 1, 1)),
        (FLOOR, LOT, (1, 1, 1)),
    ],
    ids=["cheap cartel", "with confidence", "equal prices"],
)
def test_a_cartel_that_undercuts_everybody_gains_the_stated_factor(honest_price, rules, factors):
    """Attack: a cartel undercuts everybody.

    Its chance to get one, two or three replicas rises by at most 1.14, 1.32 and 1.54 times. With
    `confidence`, the lot discards nothing.
    """
    outcomes = draws(Market([Miner()] * 3_000 + [Miner(price=honest_price)] * 7_000), rules, 200)
    for replicas, factor in enumerate(factors, 1):
        # Dividing by the same draws without a discard removes the noise.
        plain = sum(chance_of_all_seats(order[:16], 3_000, replicas) for _, order in outcomes)
        found = sum(chance_of_all_seats(numbers(each.tickets), 3_000, replicas) for each, _ in outcomes)
        assert plain / len(outcomes) == pytest.approx(0.3**replicas, rel=0.1 * replicas)
        assert found / plain == pytest.approx(factor, abs=0.005)


def test_ties_among_the_dearest_are_broken_by_lot():
    places = Counter()
    for outcome, order in draws(Market([Miner(price=2 * FLOOR)] * 100_000), LOT, 80):
        places.update(place for place in range(16) if order[place] not in numbers(outcome.tickets))
    assert len(places) == 16
    assert max(places.values()) < 25


@both_rules
def test_a_cartel_that_makes_openings_revert_only_loses_tickets(rules):
    dice = random.Random(2)
    honest = [Miner()] * 70
    gone = 0
    for outcome, _ in draws(Market([Miner()] * 30 + honest), rules, 40):
        ways = [Miner(), Miner(price=FLOOR - 1), Miner(price=FLOOR + 1), Miner(is_eligible=False)]
        market = Market([dice.choice(ways) for _ in range(30)] + honest)
        left = run_virtually(without_withdrawn(market, outcome))
        assert numbers(left.tickets) == [
            each for each in numbers(outcome.tickets) if market.miners[each] in ways[:2]
        ]
        assert market.drawn == []
        gone += len(outcome.tickets) - len(left.tickets)
    assert gone > 10
