"""Random histories, compared with a model that predicts every refusal and accounts for every wei."""

from collections import Counter
from dataclasses import dataclass, field, replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from noria.bindings.access import CallReverted
from noria.execution.system_contracts import ORACLE_HUB, REPORTER_REGISTRY
from noria.oracle.hub import calls, views
from noria.oracle.hub.state import Round
from noria.oracle.observation import error_value
from noria.oracle.terms import FeedDefinition
from noria.primitives.types import NOR
from tests.cases import CASES
from tests.oracle.chain import MINERS, SIGNERS
from tests.oracle.hub.world import ALICE, BOND, GROSS_FEE, OWNER, PAGE, PARAMETERS, ROUND_FEE, STRANGER, World

ORACLE = replace(PARAMETERS, term_epochs=20, silence_seconds=30)
FEE = 12_345
miners, picks = st.integers(0, 6), st.integers(0, 99)


@dataclass
class FeedBooks:
    definition: FeedDefinition
    money: int
    charged: int
    paid: tuple[int, int] = (0, 0)
    latest: Round | None = None


@dataclass
class PanelBooks:
    drawn: object
    until: int
    counts: Counter = field(default_factory=Counter)
    collected: bool = False


class Hub(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.folder = TemporaryDirectory()
        self.world = world = World(Path(self.folder.name), 6, ORACLE)
        self.source = world.publish(replace(PAGE, owner=OWNER.address, fee=FEE))
        self.feeds = [
            FeedBooks(world.feed(money, b"%d" % money), money, world.now) for money in (NOR, 99 * GROSS_FEE)
        ]
        self.panels = [PanelBooks(world.panel, world.calendar.term_start(3))]
        self.bonded = dict(enumerate(SIGNERS[:6]))
        self.miner_of = {key.address: MINERS[number] for number, key in self.bonded.items()}
        self.lists = {0: set(self.miner_of)}
        self.free_terms, self.requests, self.credit = {}, {}, Counter()
        self.ask(0)

    def attempt(self, allowed, action, *arguments):
        if allowed:
            return action(*arguments)
        with pytest.raises(CallReverted):
            action(*arguments)
        return None

    @property
    def soon(self):
        return self.world.next.timestamp

    @property
    def round_price(self):
        return self.panels[-1].drawn.quorum * GROSS_FEE

    def term(self, time):
        return self.world.calendar.term(time)

    def listed(self, term):
        return self.lists[max(first for first in self.lists if first <= term)]

    def relist(self):
        staying = {key.address for number, key in self.bonded.items() if number not in self.free_terms}
        self.lists[self.term(self.world.now) + 1] = staying

    def left(self, feed, time):
        return max(0, feed.money - (time // 10 - feed.charged // 10) * self.round_price)

    def quorum_of(self, pick):
        """Let one of the two newest panels sign."""
        panel = self.panels[-2:][0 if pick % 4 == 3 else -1]
        self.world.panel = drawn = panel.drawn
        return panel, [(pick + i) % len(drawn.signers) for i in range(drawn.quorum)]

    def refund(self, key, gas, budget):
        amount = min(gas * self.world.base_fee, budget)
        self.credit[key] += amount
        return budget - amount

    @rule(seconds=st.sampled_from([16, 70, 320]), pick=picks)
    def wait_and_draw(self, seconds, pick):
        world, last, feed = self.world, self.panels[-1], self.feeds[pick % 2]
        world.mine(seconds)
        term = self.term(self.soon)
        overdue = (
            self.left(feed, self.soon) >= self.round_price and self.soon >= (feed.charged + 139) // 10 * 10
        )
        possible = world.calendar.allows_draw(self.soon) and len(self.listed(term)) >= 4
        if self.attempt(
            possible and (term > last.drawn.term or overdue), world.draw, feed.definition.address
        ):
            assert sorted(world.panel.signers) == sorted(self.listed(term))
            last.until = min(last.until, world.now + 61)
            self.panels.append(PanelBooks(world.panel, world.calendar.term_start(term + 2)))

    @rule(number=miners)
    def enlist(self, number):
        bond = 0 if number in self.bonded else BOND
        key = self.bonded.get(number) or SIGNERS[len(self.miner_of)]
        if self.world.balance(MINERS[number].address) < bond + NOR:
            return
        if self.attempt(bond or number in self.free_terms, self.world.enlist, number, key, bond):
            self.bonded[number], self.miner_of[key.address] = key, MINERS[number]
            self.free_terms.pop(number, None)
            self.relist()

    @rule(number=miners)
    def leave(self, number):
        if number not in self.free_terms:
            if self.attempt(number in self.bonded, self.world.retire, number):
                self.free_terms[number] = self.term(self.world.now) + 2
                self.relist()
        elif self.attempt(self.term(self.soon) >= self.free_terms[number], self.world.withdraw, number):
            signer = self.bonded.pop(number).address
            assert all(each.until <= self.world.now for each in self.panels if signer in each.drawn.signers)
            del self.free_terms[number]
            self.credit[MINERS[number]] += BOND

    @rule(number=st.integers(0, 2))
    def accuse(self, number):
        if self.attempt(self.bonded.get(number) == SIGNERS[number], self.world.accuse, SIGNERS[number]):
            del self.bonded[number]
            self.free_terms.pop(number, None)
            self.credit[STRANGER] += BOND // 2
            self.relist()

    @rule(pick=picks, amount=st.sampled_from([0, 1, 50 * GROSS_FEE]))
    def fund(self, pick, amount):
        feed = self.feeds[pick % 2]
        if not self.left(feed, self.soon):
            feed.money, feed.charged = 0, self.soon
        self.world.send(ALICE, calls.fund_call(feed.definition.address), amount)
        feed.money += amount

    @rule(which=st.integers(0, 1), pick=picks, value=st.integers(995, 1015), rounds=st.integers(1, 12))
    def report(self, which, pick, value, rounds):
        world, feed = self.world, self.feeds[which]
        panel, positions = self.quorum_of(pick)
        report = world.observe(feed.definition, value, rounds, positions)
        if not (events := self.attempt(self.soon < panel.until, world.submit, feed.definition, report)):
            return
        shown, waited = feed.latest or Round(0, 0, 0), report.time - feed.paid[0]
        moved = any(100 * abs(value - old) >= old for old in (shown.value, feed.paid[1]))
        rounds = report.time // 10 - feed.charged // 10
        cost = rounds * len(positions) * GROSS_FEE
        assert events[0].paid == (waited >= (30 if moved else 100) and cost <= feed.money)
        feed.latest = Round(shown.number + 1, value, report.time)
        if events[0].paid:
            panel.counts.update(positions * min(rounds, 10))
            feed.money = self.refund(world.member, 92_000 + 6_500 * len(positions), feed.money - cost)
            feed.charged, feed.paid = report.time, (report.time, value)

    @precondition(lambda self: len(self.requests) < 32)
    @rule(gas=st.sampled_from([0, 50_000]))
    def ask(self, gas):
        if request := self.attempt(self.soon < self.panels[-1].until, self.world.ask, self.source, gas):
            reserve = 4 * self.world.base_fee * (110_960 + 6_500 * self.panels[-1].drawn.quorum + gas)
            assert request.gas_reserve == reserve
            self.requests[request] = (self.round_price, reserve, FEE)

    @precondition(lambda self: self.requests)
    @rule(pick=picks, error=st.sampled_from([b"", b"down"]))
    def answer(self, pick, error):
        world, request = self.world, list(self.requests)[pick % len(self.requests)]
        panel, positions = self.quorum_of(pick)
        value, delay = (error_value(error), 60) if error else (5, 0)
        valid = max(self.soon, request.time + delay) < panel.until
        if self.attempt(valid, world.answer, request, value, error, delay, positions):
            fetching, reserve, fee = self.requests.pop(request)
            if fetching >= len(positions) * GROSS_FEE:
                panel.counts.update(positions)
            gas = 70_000 + 6_500 * len(positions) + 40 * len(error) + request.callback_gas
            self.credit[ALICE] += self.refund(world.member, gas, reserve)
            self.credit[ALICE if error else OWNER] += fee

    @precondition(lambda self: self.requests)
    @rule()
    def expire(self):
        request, (_, reserve, fee) = self.requests.popitem()
        self.world.expire(request)
        self.credit[ALICE] += self.refund(STRANGER, 80_000 + request.callback_gas, reserve) + fee

    @rule(pick=picks)
    def collect(self, pick):
        panel = self.panels[pick % len(self.panels)]
        data = calls.collect_call(panel.drawn.number)
        if self.attempt(self.soon >= panel.until and not panel.collected, self.world.send, STRANGER, data):
            for position, count in panel.counts.items():
                self.credit[self.miner_of[panel.drawn.signers[position]]] += count * ROUND_FEE
            panel.counts, panel.collected = Counter(), True

    @invariant()
    def the_contracts_match_the_books(self):
        world = self.world
        assert world.balance(REPORTER_REGISTRY) == BOND * len(self.bonded)
        assert world.balance(ORACLE_HUB) == (
            sum(feed.money for feed in self.feeds)
            + sum(map(sum, self.requests.values()))
            + sum(panel.counts.total() for panel in self.panels) * GROSS_FEE
            + self.credit.total()
        )
        assert {key: world.credit(key) for key in self.credit} == dict(self.credit)
        assert world.read(views.read_open_requests) == list(self.requests)
        for feed in self.feeds:
            state = world.state(feed.definition)
            assert (state.money, state.latest) == (self.left(feed, world.now), feed.latest)
            assert (state.paid_time, state.paid_value) == feed.paid
        for upcoming in (False, True):
            signers = [seat.signer for seat in world.read(views.read_seats, upcoming)]
            assert sorted(signers) == sorted(self.listed(self.term(world.now) + upcoming))

    def teardown(self):
        """Everything but the feeds' money can leave the hub."""
        with self.folder, self.world:
            self.world.mine(1_000)
            while self.requests:
                self.expire()
            for pick in range(len(self.panels)):
                self.collect(pick)
            for key in +self.credit:
                self.world.send(key, calls.claim_call(key.address))
            assert self.world.balance(ORACLE_HUB) == sum(feed.money for feed in self.feeds)


Hub.TestCase.settings = settings(
    max_examples=12 * CASES, stateful_step_count=40, suppress_health_check=list(HealthCheck)
)
TestHub = pytest.mark.long(Hub.TestCase)
