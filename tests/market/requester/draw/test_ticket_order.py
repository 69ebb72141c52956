"""A unit's order is as likely as a fresh draw by capacity, and shares the work evenly."""

import random
from collections import Counter
from itertools import permutations
from math import sqrt

import pytest

from noria.market.requester.job_contract import DrawTicket
from noria.market.requester.scheduling.ticket_order import order_of_holders


def miners(capacities, prices=()):
    prices = prices or [1] * len(capacities)
    return [DrawTicket(number, *terms) for number, terms in enumerate(zip(prices, capacities, strict=True))]


def drawn(market, count, dice):
    return dice.choices(market, [each.capacity for each in market], k=count)


@pytest.mark.parametrize("prices", [(), (1, 2, 1, 2, 1)], ids=["one price", "two prices"])
def test_no_size_of_a_miner_makes_a_pair_likelier_than_in_a_fresh_draw(prices):
    market = miners([12, 4, 2, 1, 1], prices)
    dice = random.Random(1)
    jobs = 12_000
    orders = [order_of_holders(drawn(market, 30, dice), 3, dice) for _ in range(jobs)]
    pairs = Counter(tuple(order[:2]) for order in orders)
    for first, second in permutations(market, 2):
        chance = first.capacity / 20 * second.capacity / (20 - first.capacity)
        assert abs(pairs[first.miner, second.miner] - jobs * chance) < 4 * sqrt(jobs * chance)


def test_equal_miners_get_nearly_equal_shares_however_their_tickets_fell():
    market = miners([5] * 4)
    tickets = [market[0]] * 34 + [market[1]] * 20 + [market[2]] * 9 + [market[3]]
    dice = random.Random(1)
    firsts = Counter(order_of_holders(tickets, 4, dice)[0] for _ in range(2_000))
    assert all(430 < count < 570 for count in firsts.values())


def test_the_dearest_miner_does_not_get_its_discarded_tickets_back():
    cheap, other, dear = miners([1, 1, 10], [1, 1, 8])
    dice = random.Random(1)
    firsts = Counter(order_of_holders([cheap] * 18 + [other, dear], 3, dice)[0] for _ in range(2_000))
    assert firsts[dear.miner] == pytest.approx(100, abs=35)
    assert firsts[other.miner] == pytest.approx(950, abs=90)


def test_later_holders_follow_in_the_order_of_the_draw():
    a, b, c, d = miners([1] * 4)
    assert order_of_holders([a, b, a, d, c, a], 2, random.Random(1))[2:] == [d.miner, c.miner]
