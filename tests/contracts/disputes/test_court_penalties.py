"""Which receipts convict a miner, and what it pays to whom."""

from dataclasses import replace

import pytest

from noria.bindings.court import calls, views
from noria.bindings.court.values import Conviction
from noria.bindings.market.calls import call_data
from noria.bindings.market.views import read_eligible_price
from noria.execution.system_contracts import MINER_REGISTRY
from noria.primitives.hashes import keccak256
from noria.primitives.types import NOR
from noria.work.units.receipts import Status
from tests.contracts.conftest import both_rules
from tests.contracts.court import (
    BOND,
    COVER,
    FALSE,
    FIXED,
    FUEL_LIMIT,
    LIMIT,
    TRUE,
    court_spec,
    refused,
    seat_fee,
)
from tests.contracts.market import REQUESTER, STRANGER, key_of
from tests.contracts.network import address

pytestmark = [pytest.mark.slow, both_rules]

ASKER = 7


def money(court):
    """The balances of the requester and the asker, the burned wei, and the bond of miner 0."""
    network = court.network
    return [
        *map(network.balance, map(address, (REQUESTER, ASKER))),
        network.burned(),
        network.miner(0)["bond"],
    ]


def changes(court, before):
    return [now - then for now, then in zip(money(court), before, strict=True)]


@pytest.mark.long
@pytest.mark.parametrize(
    "claimed", [FALSE, replace(TRUE, status=Status.FAILED), replace(TRUE, fuel=TRUE.fuel - 1)]
)
def test_a_conviction_refunds_the_requester_and_repays_the_asker(court, claimed, wages):
    """Attack: a miner sells an invalid result, and never commits its receipt.

    The signed receipt suffices for the court. The requester gets the refund and the reward, whoever opens the
    case.
    """
    job, second = court.hire(0, 12 * NOR, public=False), court.hire(0)
    unit = court.decide(sender=ASKER)
    case, before = court.case(unit), money(court)
    convicted = court.convict(job, 0, unit, claimed)
    costs = 127 * seat_fee(case, FUEL_LIMIT if wages else TRUE.fuel) + 10**7 * case.gas_price
    penalty = FIXED + 2 * (12 * NOR + costs)
    assert changes(court, before) == [12 * NOR + FIXED // 2, case.deposit, penalty // 2, -penalty]
    assert (convicted.refund, convicted.reward, convicted.penalty) == (12 * NOR, FIXED // 2 + costs, penalty)
    with refused("convicted already"):
        court.convict(job, 0, unit, index=1)
    assert court.convict(second, 0, unit).penalty == FIXED


@pytest.mark.long
def test_a_liar_that_convicts_itself_first_still_rewards_its_victim(court, wages):
    job = court.hire(0)
    before = money(court)
    old, unit = court.decide(input=b"old", sender=ASKER), court.decide()
    court.convict(job, 0, old)
    with refused("convicted already"):
        court.convict(job, 0, unit)
    court.send(REQUESTER, calls.settle_call(unit))
    victim, accomplice, *_ = changes(court, before)
    assert accomplice < 0 < (17 if wages else 19) * NOR < victim


def test_only_a_contradicting_receipt_of_the_assigned_miner_convicts(court):
    job, unit = court.hire(0), court.decide()
    with refused("is correct"):
        court.convict(job, 0, unit, TRUE, weight=TRUE.fuel, index=7)
    with refused("another chain"):
        court.convict(job, 0, unit, genesis_root=court.network.spec.origin)
    with refused("no result"):
        court.convict(job, 0, bytes(32))
    for other_job, miner, k in (job, 1, 0), (job, 0, 1), (job + 1, 0, 0), (job + 2**244, 0, 0), (0, 0, 4096):
        with refused("not the miner of this assignment"):
            court.convict(other_job, miner, unit, k=k)
    receipt, signature = court.signed(job, 0, unit)
    for forged in key_of(1).sign(receipt.leaf().hash), court.signed(job, 0, unit, TRUE)[1], signature[:64]:
        with refused("not the miner's signature"):
            court.send(STRANGER, calls.convict_call(receipt, forged))
    with refused("not the miner's signature"):
        court.send(STRANGER, calls.convict_call(replace(receipt, miner=bytes(20), k=1), bytes(65)))
    for data in b"N" + receipt.encode()[1:], receipt.encode()[:-1]:
        with refused("not a receipt"):
            court.send(STRANGER, call_data("convict(bytes,bytes)", data, key_of(0).sign(keccak256(data))))
    assert court.network.miner(0)["bond"] == BOND


def test_a_majority_convicts_only_after_the_last_reveal_block(court):
    job, unit = court.hire(0), court.ask()
    jurors = court.draw(unit)
    for juror in jurors:
        court.seal(unit, juror)
    court.grow_to(court.case(unit).last_seal_block)
    for juror in jurors:
        court.reveal(unit, juror)
    court.grow_to(court.case(unit).last_reveal_block - 1)
    with refused("no result"):
        court.convict(job, 0, unit)
    assert court.convict(job, 0, unit).case == 1


@pytest.mark.long
def test_a_result_expires_after_four_convictions(court):
    unit = court.decide()
    for miner in range(4):
        court.convict(court.hire(miner), miner, unit)
    job = court.hire(0)
    with refused("no result"):
        court.convict(job, 0, unit)
    assert court.convict(job, 0, court.decide()).case == 2


def test_later_batches_are_refunded_up_to_the_cover(court):
    job = court.hire(0, NOR)
    with refused("not convicted"):
        court.send(STRANGER, calls.collect_call(job, 0))
    court.convict(job, 0, court.decide())
    court.commit(job, 0, 450 * NOR)
    due, before = COVER - NOR, money(court)
    assert court.read(views.read_conviction, job, 0) == Conviction(1, NOR, due)
    assert court.send(STRANGER, calls.collect_call(job, 0))[0].refund == due
    assert changes(court, before) == [due, 0, due, -2 * due]
    with refused("nothing to collect"):
        court.send(STRANGER, calls.collect_call(job, 0))


def test_the_limit_defers_penalties_to_the_next_period(court):
    first, second, third = (court.hire(0, 450 * NOR) for _ in range(3))
    unit = court.decide()
    assert court.convict(first, 0, unit).refund == COVER
    partial = court.convict(second, 0, unit).refund
    assert court.read(views.read_taken, address(0)) == BOND - court.network.miner(0)["bond"] == LIMIT
    court.network.extend(
        slot=court.read(views.read_court_rules).period_end - court.network.spec.timestamp - 3
    )
    with refused("cannot pay"):
        court.convict(third, 0, unit)
    with refused("nothing to collect"):
        court.send(STRANGER, calls.collect_call(second, 0))
    assert court.send(STRANGER, calls.collect_call(second, 0))[0].refund == COVER - partial


def test_a_bond_is_liable_until_its_withdrawal(court):
    first, second, unit = court.hire(0), court.hire(0), court.decide()
    court.network.send(0, MINER_REGISTRY, "unbond(uint256)", BOND)
    assert court.convict(first, 0, unit).penalty == BOND - court.network.miner(0)["unbonding"]
    court.network.extend(slot=16 * court.network.miner(0)["free_epoch"])
    court.network.send(0, MINER_REGISTRY, "withdraw(address)", address(0))
    with refused("cannot pay"):
        court.convict(second, 0, unit)
    assert court.case(unit).convictions == 1


@pytest.mark.parametrize("court", [lambda: court_spec(bond=4_000 * NOR)], indirect=True)
def test_a_convicted_miner_with_the_minimum_bond_cannot_be_hired(court):
    court.convict(court.hire(0), 0, court.decide())
    assert (court.read(read_eligible_price, address(0)), court.network.miner(0)["capacity"]) == (None, 0)
