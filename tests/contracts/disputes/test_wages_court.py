"""With the fork `wages`, the court takes longer units and pays jurors for the time that a unit may take."""

from dataclasses import replace

import pytest

from noria.bindings.court import calls, views
from noria.bindings.court.values import DRAW_GAS, SEATS
from noria.execution.spec.court_parameters import court_fuel_max
from noria.execution.spec.parameters import DEVNET
from noria.execution.system_contracts import COURT
from noria.node.group.genesis import PARAMETERS as GROUP
from noria.primitives.types import NOR
from tests.contracts.court import COVER, FUEL_LIMIT, TRUE, court_spec, refused, seat_fee
from tests.contracts.market import STRANGER
from tests.contracts.network import address, up_to_wages

U_COURT = 16 * FUEL_LIMIT
LEAST_BOND = replace(DEVNET, bond_min_wei=400 * NOR)
"""The smallest bond that a chain with a court can have."""
FORK_SLOT = 1_000


def claim_all(court, numbers):
    for juror in range(4):
        court.send(juror, calls.claim_call(numbers))


@pytest.mark.parametrize(
    ("parameters", "expected"), [(DEVNET, U_COURT), (GROUP, U_COURT), (LEAST_BOND, 128 * 10**8)]
)
def test_the_bond_bounds_the_longest_unit(parameters, expected):
    assert court_fuel_max(parameters) == expected


@pytest.mark.parametrize(
    "court",
    [court_spec, lambda: court_spec(parameters=LEAST_BOND)],
    indirect=True,
    ids=["usual", "least bond"],
)
def test_one_period_repays_the_requester_and_the_asker_of_the_longest_unit(court):
    rules, asker = court.read(views.read_court_rules), 7
    assert rules.fuel_limit_max == court_fuel_max(court.network.spec.parameters)
    with refused("fuel limit is too high"):
        court.ask(fuel_limit=rules.fuel_limit_max + 1)
    job, unit = court.hire(0, COVER), court.decide(fuel_limit=rules.fuel_limit_max, sender=asker)
    before = court.network.balance(address(asker))
    assert court.convict(job, 0, unit).refund == rules.cover
    assert court.network.balance(address(asker)) - before == court.case(unit).deposit


@pytest.mark.long
@pytest.mark.parametrize(
    ("fuel_limit", "paid"),
    [(0, FUEL_LIMIT), (FUEL_LIMIT - 1, FUEL_LIMIT), (FUEL_LIMIT + 1, FUEL_LIMIT + 1), (U_COURT, U_COURT)],
)
def test_a_seat_is_paid_for_the_fuel_limit_and_for_at_least_u_max(court, fuel_limit, paid):
    """Attack: jurors copy answers, or an asker wastes their time.

    A commitment covers its juror. The fee follows the fuel limit, and a case without a result burns its
    deposit.
    """
    court.grow_to(20)
    price = court.read(views.read_deposit, fuel_limit, 0)
    with refused("below the deposit"):
        court.ask(fuel_limit=fuel_limit, value=price - 1)
    unit = court.decide(replace(TRUE, fuel=fuel_limit // 30), fuel_limit=fuel_limit, value=price)
    case = court.case(unit)
    assert case.deposit == price == SEATS * seat_fee(case, paid) + DRAW_GAS * case.gas_price
    [settled] = court.send(STRANGER, calls.settle_call(unit))
    assert (settled.fees, settled.returned) == (SEATS * seat_fee(case, paid), 0)
    claim_all(court, [1])
    assert court.network.balance(COURT) == 0


@pytest.mark.long
@pytest.mark.parametrize("court", [lambda: up_to_wages(court_spec(), FORK_SLOT)], indirect=True)
def test_older_cases_keep_their_fee_and_their_results(court):
    job, short = court.hire(0, NOR), {"fuel_limit": 2 * TRUE.fuel}
    settled, over = court.decide(input=b"settled", **short), court.decide(input=b"over")
    court.send(STRANGER, calls.settle_call(settled))
    with refused("fuel limit is too high"):
        court.ask(fuel_limit=FUEL_LIMIT + 1)
    running = court.ask(b"running", **short)
    jurors, units = court.draw(running), (settled, over, running)
    before = [court.case(unit) for unit in units]

    court.network.extend(slot=FORK_SLOT)
    assert [court.case(unit) for unit in units] == before
    court.vote(running, dict.fromkeys(jurors, TRUE))
    new = court.decide(input=b"new", **short)
    for unit, fuel in *((each, TRUE.fuel) for each in units), (new, FUEL_LIMIT):
        juror = court.read(views.read_juror, court.case(unit).number, address(1))
        assert juror.fee == juror.seats * seat_fee(court.case(unit), fuel)
    assert court.convict(job, 0, settled).refund == NOR
    claim_all(court, [1, 2, 3, 4])
    assert court.network.balance(COURT) == 0
