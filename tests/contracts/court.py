"""Helpers that run cases against the real court. Participants are identified by account number."""

from collections import Counter
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from noria._core import Engine
from noria.bindings.court import calls, views
from noria.bindings.court.values import DRAW_GAS, Answer
from noria.bindings.market.views import read_assignment
from noria.execution.spec.forks import FORKS_AT_GENESIS
from noria.execution.spec.parameters import DEVNET
from noria.execution.system_contracts import COURT
from noria.primitives.types import NOR
from noria.work.units.ids import blob_id, unit_id
from noria.work.units.receipts import Receipt, Status
from tests.contracts.events import decode_court_event
from tests.contracts.market import PINNED, REQUESTER, STRANGER, Market, event_log, key_of, made, number_of
from tests.contracts.network import Network, Reverted, address, network_spec
from tests.market.chains import EngineAccess

FUEL_LIMIT = DEVNET.unit_fuel_max
TRUE = Answer(Status.OK, blob_id(b"true"), 10**9)
FALSE = replace(TRUE, output_id=blob_id(b"false"))
NONCE = b"\x05" * 32
PRICE = 10**9
BOND, FIXED, COVER, LIMIT = 8_000 * NOR, 40 * NOR, 400 * NOR, 1_000 * NOR


def refused(reason):
    return pytest.raises(Reverted, match=f"^Court: .*{reason}")


def seat_fee(case, fuel):
    return 4 * fuel * DEVNET.floor_min_wei + 300_000 * case.gas_price


def court_spec(miners=4, programs=(PINNED,), **fields):
    """A network with all forks and the parameters of a development network."""
    spec = network_spec(miners, **{"parameters": DEVNET, "bond": BOND, "ask_price": PRICE, **fields})
    return replace(spec, programs=tuple(programs), forks=FORKS_AT_GENESIS)


@dataclass
class Court:
    market: Market
    network: Network
    access: EngineAccess
    gas: int = 0
    """Gas used by the last call."""
    gas_fee: int = 0

    @classmethod
    def start(cls, path: Path, spec=None, genesis: bytes | None = None) -> "Court":
        spec = spec or court_spec()
        if genesis:
            network = Network(Engine(str(path), genesis, sync=False), spec)
        else:
            network = Network.start(path, spec, court=True)
        network.extend()
        market = Market(network)
        return cls(market, network, EngineAccess(market))

    def close(self):
        self.network.engine.close()

    def read(self, view, *arguments):
        """Run a reader. `EngineAccess` never suspends, so this needs no event loop."""
        try:
            view(self.access, *arguments).send(None)
        except StopIteration as returned:
            return returned.value
        raise AssertionError("the reader suspended")

    def send(self, sender, data, value=0):
        """Send a call in its own block; return the court's events or raise `Reverted`."""
        self.network.nonces[address(sender)] = self.read(EngineAccess.nonce, address(sender))
        receipt = self.network.send_data(sender, COURT, data, value=value, gas=DRAW_GAS)
        self.gas = int(receipt["gasUsed"], 16)
        self.gas_fee = self.gas * int(receipt["effectiveGasPrice"], 16)
        return [event for log in receipt["logs"] if (event := decode_court_event(event_log(log)))]

    def case(self, unit):
        return self.read(views.read_latest_case, unit)

    def grow_to(self, block):
        self.market.pass_blocks(block - self.market.block)

    def ask(
        self, input=b"input", *, fuel_limit=FUEL_LIMIT, program=PINNED, sender=REQUESTER, value=100 * NOR
    ):
        self.send(sender, calls.ask_call(program, fuel_limit, input), value)
        return unit_id(program, blob_id(input), fuel_limit)

    def await_seed(self, unit):
        """Make blocks until both the head and the next block allow the draw."""
        slots = self.network.spec.parameters.epoch_slots
        while self.market.block < self.case(unit).seed_block or (self.network.slot + 1) % slots == 0:
            self.network.extend()

    def draw(self, unit, sender=STRANGER):
        """Draw the jury as soon as possible, and return each juror's seats."""
        self.await_seed(unit)
        [drawn] = self.send(sender, calls.draw_call(unit))
        return Counter(number_of(holder) for holder in drawn.seats if any(holder))

    def commitment(self, unit, juror, answer):
        return calls.answer_commitment(self.network.genesis_root(), unit, address(juror), answer, NONCE)

    def seal(self, unit, juror, answer=TRUE):
        self.send(juror, calls.seal_call(unit, self.commitment(unit, juror, answer)))

    def reveal(self, unit, juror, answer=TRUE):
        return self.send(juror, calls.reveal_call(unit, answer, NONCE))

    def vote(self, unit, answers):
        """Seal and reveal each juror's answer, and wait until the case is over."""
        case = self.case(unit)
        for juror, answer in answers.items():
            self.seal(unit, juror, answer)
        self.grow_to(case.last_seal_block)
        for juror, answer in answers.items():
            self.reveal(unit, juror, answer)
        self.grow_to(case.last_reveal_block + 1)

    def decide(self, answer=TRUE, input=b"input", **fields):
        """Run a case with a unanimous jury, and return its unit."""
        unit = self.ask(input, **fields)
        self.vote(unit, dict.fromkeys(self.draw(unit), answer))
        return unit

    def hire(self, miner, committed=0, *, cap=500 * NOR, **fields):
        """Open a job whose assignment 0 is this miner's."""
        job = self.market.open(named=[miner], replicas=1, value=cap, share=cap, max_price=PRICE, **fields)
        if committed:
            self.commit(job, miner, committed)
        return job

    def commit(self, job, miner, wei):
        assignment = self.read(read_assignment, job, 0)
        batch = made(self.market.block, fuel=wei // assignment.price, weight=0)
        self.market.commit(job, 0, miner, batch, assignment.cap)

    def signed(self, job, miner, unit, answer=FALSE, **fields):
        root = self.network.genesis_root()
        receipt = Receipt(
            root, job, 0, address(miner), 0, unit, answer.output_id, answer.status, answer.fuel, 0
        )
        receipt = replace(receipt, **fields)
        return receipt, key_of(miner).sign(receipt.leaf().hash)

    def convict(self, job, miner, unit, answer=FALSE, *, sender=STRANGER, **fields):
        """Convict a miner, and return the event."""
        return self.send(sender, calls.convict_call(*self.signed(job, miner, unit, answer, **fields)))[-1]
