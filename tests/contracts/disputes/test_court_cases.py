"""A case from `ask` to `claim`: each rule, and where the deposit goes."""

from dataclasses import replace
from itertools import combinations

import pytest

from noria.bindings.court import calls, views
from noria.bindings.court.values import ASK_BYTES_MAX, Juror, Stage
from noria.bindings.market.calls import call_data
from noria.execution.system_contracts import COURT, MINER_REGISTRY
from noria.primitives.hashes import keccak256
from noria.primitives.types import NOR
from tests.contracts.conftest import both_rules
from tests.contracts.court import BOND, FALSE, FUEL_LIMIT, NONCE, TRUE, court_spec, refused, seat_fee
from tests.contracts.market import PROGRAM, REQUESTER, STRANGER
from tests.contracts.network import Reverted, address

pytestmark = [pytest.mark.slow, both_rules]


def expected_jury(court, case, block):
    """The jury of four miners with a capacity of 100 each."""
    engine = court.network.engine
    seed = engine.header(engine.canonical_hash(block)).prev_randao + b"noria/jury/1" + case.to_bytes(32)
    return [address(int.from_bytes(keccak256(seed + i.to_bytes(32))) % 400 // 100) for i in range(127)]


def test_ask_takes_exactly_the_deposit_and_publishes_the_largest_input(court):
    before, data = court.network.balance(address(REQUESTER)), b"x" * ASK_BYTES_MAX
    case = court.case(court.ask(data))
    base_fee = court.network.engine.head.base_fee_per_gas
    deposit = 127 * (4 * FUEL_LIMIT * 10**6 + 600_000 * base_fee) + 2 * 10**7 * base_fee
    assert case.deposit == court.read(views.read_deposit, FUEL_LIMIT, base_fee) == deposit
    assert court.network.balance(address(REQUESTER)) == before - deposit - court.gas_fee
    assert (case.number, case.stage, case.asker) == (1, Stage.ASKED, address(REQUESTER))
    assert court.read(views.read_input, case) == data
    assert court.read(views.read_input, replace(case, fuel_limit=1)) is None
    assert court.read(views.read_case, 2) is None


@pytest.mark.long
def test_ask_refuses_what_no_jury_should_run(court, wages):
    with refused("not pinned"):
        court.ask(program=PROGRAM)
    court.market.publish(0)
    with refused("not pinned"):
        court.ask(program=PROGRAM)
    with refused("fuel limit is too high"):
        court.ask(fuel_limit=(16 if wages else 1) * FUEL_LIMIT + 1)
    with pytest.raises(Reverted):
        court.ask(bytes(ASK_BYTES_MAX + 1))
    court.grow_to(20)
    deposit = court.read(views.read_deposit, FUEL_LIMIT, 0)
    assert deposit == 20_801 * NOR // 10_000
    with refused("below the deposit"):
        court.ask(value=deposit - 1)
    court.ask(value=deposit)
    with refused("still open"):
        court.ask()
    court.decide(input=b"")
    with refused("has a result"):
        court.ask(b"")


def test_the_jury_follows_from_a_later_block(court):
    with refused("no case waits"):
        court.send(STRANGER, calls.draw_call(bytes(32)))
    unit = court.ask()
    with refused("too early"):
        court.send(STRANGER, calls.draw_call(unit))
    case, before = court.case(unit), court.network.balance(address(STRANGER))
    [drawn] = court.send(STRANGER, calls.draw_call(unit))
    assert drawn.seats == expected_jury(court, 1, case.asked_block + 2)
    assert court.network.balance(address(STRANGER)) == before + 10**7 * case.gas_price - court.gas_fee
    with refused("no case waits"):
        court.send(STRANGER, calls.draw_call(unit))


@pytest.mark.long
def test_each_epoch_restarts_the_wait_and_a_missing_draw_burns_the_deposit(court):
    unit = court.ask()
    case = court.case(unit)
    while court.market.block < case.asked_block + 128:
        court.network.extend()
        assert court.case(unit).seed_block == max(case.asked_block, court.market.block // 16 * 16) + 2
    assert court.read(views.read_next_jury, unit) == expected_jury(court, 1, 130)
    with refused("no case waits"):
        court.send(STRANGER, calls.draw_call(unit))
    court.send(STRANGER, calls.settle_call(unit))
    assert (court.network.burned(), court.network.balance(COURT)) == (case.deposit, 0)


def test_a_miner_that_knows_the_seed_can_only_vacate_its_own_seats(court):
    unit = court.ask()
    court.await_seed(unit)
    jury = court.read(views.read_next_jury, unit)
    court.network.send(0, MINER_REGISTRY, "update(bytes,uint256,uint256)", b"peer", 10**9, 1)
    court.network.send(1, MINER_REGISTRY, "unbond(uint256)", BOND)
    court.network.register(5, bond=BOND, capacity=10**9)
    [drawn] = court.send(STRANGER, calls.draw_call(unit))
    assert drawn.seats == [bytes(20) if each in (address(0), address(1)) else each for each in jury]


def test_jurors_seal_and_reveal_once_and_in_their_phases(court):
    unit = court.ask()
    with refused("no commitments now"):
        court.seal(unit, 0)
    seats, case = court.draw(unit), court.case(unit)
    assert (case.last_seal_block, case.last_reveal_block) == (case.drawn_block + 32, case.drawn_block + 64)
    with refused("no seat"):
        court.seal(unit, STRANGER)
    with refused("is empty"):
        court.send(0, calls.seal_call(unit, bytes(32)))
    court.seal(unit, 0)
    with refused("sealed already"):
        court.seal(unit, 0, FALSE)
    with refused("no answers now"):
        court.reveal(unit, 0)
    court.send(1, calls.seal_call(unit, court.commitment(unit, 0, TRUE)))
    court.grow_to(case.last_seal_block - 1)
    court.seal(unit, 2)
    with refused("no commitments now"):
        court.seal(unit, 3)
    for juror, answer in (0, FALSE), (1, TRUE), (3, TRUE):
        with refused("not the sealed answer"):
            court.reveal(unit, juror, answer)
    with refused("no seat"):
        court.reveal(unit, STRANGER)
    [revealed] = court.reveal(unit, 0)
    assert (revealed.juror, revealed.seats, revealed.fuel) == (address(0), seats[0], TRUE.fuel)
    with refused("revealed already"):
        court.reveal(unit, 0)
    for data in calls.settle_call(unit), calls.claim_call([1]):
        with refused("still open"):
            court.send(0, data)
    court.grow_to(case.last_reveal_block - 1)
    court.reveal(unit, 2)
    assert court.read(views.read_juror, 1, address(2)) == Juror(
        seats[2], court.commitment(unit, 2, TRUE), True, 0
    )
    with refused("no answers now"):
        court.reveal(unit, 1)


def test_an_impossible_answer_is_refused(court):
    unit = court.ask()
    court.draw(unit)
    answers = {
        "above the limit": replace(TRUE, fuel=FUEL_LIMIT + 1),
        "no such status": replace(TRUE, status=6),
    }
    for juror, answer in enumerate(answers.values()):
        court.seal(unit, juror, answer)
    court.grow_to(court.case(unit).last_seal_block)
    for juror, (reason, answer) in enumerate(answers.items()):
        with refused(reason):
            court.send(juror, calls.reveal_call(unit, answer, NONCE))


@pytest.mark.long
@pytest.mark.parametrize("court", [lambda: court_spec(10)], indirect=True)
@pytest.mark.parametrize("agreeing", [63, 64])
def test_a_result_needs_64_seats_and_only_the_leading_answer_is_paid(court, agreeing, wages):
    group = None
    while group is None:
        unit = court.ask(b"%d" % court.market.block)
        seats = court.draw(unit)
        group = next((each for each in combinations(seats, 5) if sum(map(seats.get, each)) == agreeing), None)
    dissenter, silent, *_ = set(seats) - set(group)
    court.vote(unit, {dissenter: FALSE, **dict.fromkeys(group, TRUE)})
    case, before = court.case(unit), court.network.balance(address(REQUESTER))
    assert list(court.read(views.read_answers, case.number).items()) == [
        (TRUE, agreeing),
        (FALSE, seats[dissenter]),
    ]
    assert court.read(views.read_result, unit) == (TRUE if agreeing == 64 else None)

    [settled] = court.send(STRANGER, calls.settle_call(unit))
    assert court.send(STRANGER, calls.settle_call(unit)) == []
    fee = seat_fee(case, FUEL_LIMIT if wages else TRUE.fuel)
    rest = case.deposit - agreeing * fee - 10**7 * case.gas_price
    moved = court.network.balance(address(REQUESTER)) - before, court.network.burned()
    assert moved == (settled.returned, settled.burned) == ((rest, 0) if agreeing == 64 else (0, rest))
    if agreeing == 63:
        assert court.case(court.ask(court.read(views.read_input, case))).number == case.number + 1
    for juror in group:
        before = court.network.balance(address(juror))
        court.send(juror, calls.claim_call([case.number] * 2))
        assert court.network.balance(address(juror)) - before + court.gas_fee == seats[juror] * fee
    for juror in dissenter, silent, group[0]:
        with refused("nothing is owed"):
            court.send(juror, calls.claim_call([case.number]))
        assert court.network.miner(juror)["bond"] == BOND


def test_the_deposit_covers_a_full_jury_at_the_fuel_limit(court):
    court.decide(replace(TRUE, fuel=FUEL_LIMIT))
    for juror in range(4):
        court.send(juror, calls.claim_call([1]))
    assert court.network.balance(COURT) == court.network.burned() == 0


def test_unknown_cases_and_foreign_reports_are_refused(court):
    for data in calls.settle_call(bytes(32)), calls.claim_call([1]):
        with refused("no such case"):
            court.send(0, data)
    with refused("only JobMarket"):
        court.send(0, call_data("note_job(uint256)", 9))
