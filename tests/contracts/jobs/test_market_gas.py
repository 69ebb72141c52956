"""Gas costs of the market and per unit, compared with ``tests/contracts/gas.md``."""

import dataclasses
import re
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from noria.bindings.market import calls
from noria.bindings.market.calls import LIST_MAX
from noria.execution.system_contracts import PROGRAM_REGISTRY, SETTLEMENT
from noria.market.miner.payment.batching import COMMIT_GAS
from noria.primitives.types import GWEI, NOR
from tests.contracts.gas_counting import DOCUMENT, committed
from tests.contracts.hostile import HOSTILE, forward, reply, with_hostile
from tests.contracts.market import (
    CHALLENGE,
    CLOSE,
    DEVELOPER,
    PROGRAM,
    STRANGER,
    Made,
    Market,
    made,
    market_spec,
)
from tests.contracts.network import SMALL, Network, address, up_to_wages

MINERS = 6
SHARE = 10**9
UNITS = (1, 100, 4096)


def start(path: Path, wages: bool) -> Market:
    """Accounts that mine, in epochs that are longer than the measurement."""
    spec = market_spec(MINERS, parameters=dataclasses.replace(SMALL, epoch_slots=512))
    network = Network.start(path, up_to_wages(spec) if wages else spec, market=True, court=wages)
    network.extend()
    return Market(network)


def measure(market: Market) -> dict[str, int]:
    """Every row of the table: whole transactions, in the steady state of contracts that are in use."""
    found: dict[str, int] = {}

    def note(name: str, batches: int = 1) -> None:
        found[name] = -(-market.gas["last"] // batches)

    market.publish(3)
    note("publish a program")
    warm_up(market)
    wages = market.network.has_wages()
    market.open(
        program_id=PROGRAM, value=10 * SHARE, share=SHARE, developer=address(DEVELOPER) if wages else None
    )
    note("open a job, with royalty")
    job = market.open(value=10 * SHARE, share=SHARE)
    note("open a job")
    market.pass_blocks(1)
    miner = market.assign(job)[0]
    note("assign 3 miners")
    market.request(calls.extend_call(job, SHARE))
    note("extend by a miner")
    market.request(calls.raise_cap_call(job, 1, 5))
    note("raise a cap")

    (measure_commits if wages else measure_old_batches)(market, job, miner, note)
    market.request(calls.close_call(job))
    note("close")
    market.pass_blocks(CLOSE)
    market.request(calls.refund_call(job), sender=STRANGER)
    note("refund, 4 assignments")
    return found


def measure_commits(market: Market, job: int, miner: int, note: Callable[..., None]) -> None:
    """The ledger stores two entries in a word, so every second one is cheaper. These rows start a word."""
    batches = (made(number, count=4096, first_index=4096 * number) for number in range(6))
    assert not market.network.state().credits(address(miner))
    market.commit_approved(job, 0, miner, next(batches))
    note("commit approved, first batch of a miner")
    market.commit(job, 0, miner, next(batches), SHARE)
    market.commit(job, 0, miner, next(batches), SHARE)
    note("commit")
    market.commit(job, 0, miner, next(batches), SHARE)
    market.commit_approved(job, 0, miner, next(batches))
    note("commit approved and paid")


def measure_old_batches(market: Market, job: int, miner: int, note: Callable[..., None]) -> None:
    batches = [made(number, count=4096, first_index=4096 * number) for number in range(2 * LIST_MAX + 3)]
    alone, many = batches[:3], batches[3:]
    market.commit(job, 0, miner, alone[0], SHARE)
    note("commit, first batch of an assignment")
    market.commit(job, 0, miner, alone[1], SHARE)
    note("commit")
    market.commit_approved(job, 0, miner, alone[2])
    note("commit approved and paid")
    market.approve(job, 0, [alone[0]])
    note("approve")
    for batch in many:
        market.commit(job, 0, miner, batch, SHARE)
    market.approve(job, 0, many[:LIST_MAX])
    note("approve, per batch of 64", LIST_MAX)
    market.pass_blocks(CHALLENGE)
    market.finalize(job, 0, [alone[1]])
    note("finalize")
    market.finalize(job, 0, many[LIST_MAX:])
    note("finalize, per batch of 64", LIST_MAX)
    market.credit(job, 0, [alone[0]])
    market.credit(job, 0, [alone[1]])
    note("credit")
    market.credit(job, 0, many[:LIST_MAX])
    note("credit, per batch of 64", LIST_MAX)


def warm_up(market: Market) -> None:
    """Use every contract once, so that its counters are initialised."""
    if market.network.has_wages():
        # A miner that no draw selects, so that the measured one has an empty ledger.
        market.network.register(MINERS, capacity=0)
        market.commit_approved(market.open(named=[MINERS], replicas=1), 0, MINERS, Made(b"\x01" * 32))
        return
    job, miners = market.running(value=10 * SHARE, share=SHARE)
    batch = Made(b"\x01" * 32)
    market.commit_approved(job, 0, miners[0], batch)
    market.pass_blocks(CHALLENGE)
    market.credit(job, 0, [batch])


def costliest_commit(path: Path) -> int:
    """The chain's first batch, with an approval and a royalty that its developer refuses."""
    spec = up_to_wages(with_hostile(market_spec(ask_price=10**6)))
    market = Market(Network.start(path, spec, court=True))
    with closing(market.network.engine):
        forward(market, PROGRAM_REGISTRY, calls.publish_call(PROGRAM, 10**6, b""))
        reply(market, to=SETTLEMENT)
        job = market.open(
            program_id=PROGRAM,
            developer=HOSTILE,
            named=[0],
            replicas=1,
            max_price=10**7,
            value=NOR,
            share=NOR,
        )
        market.commit_approved(job, 0, 0, made(1, fuel=10**11, count=4096))
        assert market.network.ask(SETTLEMENT, "owed(address)", "uint256", HOSTILE) > 0
        return market.gas["last"]


def per_unit(batch: int) -> dict[int, tuple[int, str]]:
    """Gas and NOR of a unit, by units in a batch of this gas."""
    costs = {}
    for units in UNITS:
        gas = -(-batch // units)
        costs[units] = (gas, f"{gas * GWEI / NOR:.10f}")
    return costs


@pytest.mark.long
@pytest.mark.parametrize("has_wages", [False, True])
def test_gas_is_as_the_table_says(tmp_path: Path, has_wages: bool) -> None:
    market = start(tmp_path / "usual", has_wages)
    with closing(market.network.engine):
        found = measure(market)
    if has_wages:
        found["commit, costliest case"] = costliest_commit(tmp_path / "costliest")
    assert found == committed("market gas", has_wages)


def test_what_was_promised_is_kept() -> None:
    rows = committed("market gas", wages=False)
    assert rows["open a job"] + rows["assign 3 miners"] <= 300_000
    assert rows["commit, first batch of an assignment"] <= 120_000
    assert rows["finalize, per batch of 64"] + rows["credit, per batch of 64"] <= 60_000
    assert rows["approve, per batch of 64"] + rows["credit, per batch of 64"] <= 60_000
    assert committed("market gas", wages=True)["commit approved and paid"] <= COMMIT_GAS


def test_a_units_cost_follows_from_the_table() -> None:
    text = DOCUMENT.read_text(encoding="utf-8")
    table = text[text.index("<!-- unit cost -->") : text.index("<!-- /unit cost -->")]
    rows = re.findall(r"^\| ([\d,]+) +\| +([\d,]+) \| +([\d.]+) \|$", table, flags=re.M)
    found = {int(units.replace(",", "")): (int(gas.replace(",", "")), nor) for units, gas, nor in rows}
    assert found == per_unit(committed("market gas", wages=True)["commit approved and paid"])
