"""Fuel estimates, and the limits and reservations derived from them."""

from noria.market.requester.fuel_estimation import KINDS_MAX, FuelEstimates
from noria.market.requester.units import WorkUnit, make_part
from noria.work.units.ids import program_id

LIMIT, LONG = 1_000, 100_000


def unit(kind: str = "f", calls: int = 1, *, long_limit: int | None = LONG) -> WorkUnit:
    return WorkUnit(
        program_id(b"program"),
        (make_part(b"input"),),
        LIMIT,
        on_result=lambda _: None,
        on_error=lambda _: None,
        long_limit=long_limit,
        kind=kind,
        calls=calls,
    )


def test_short_calls_keep_the_limit_that_carries_weight() -> None:
    estimates = FuelEstimates()
    assert (estimates.limit(unit()), estimates.expected(unit()), estimates.guess(unit(), 0)) == (
        LIMIT,
        None,
        LIMIT,
    )
    assert estimates.learn("f", 400)
    assert not estimates.learn("f", 300)
    assert (estimates.limit(unit()), estimates.expected(unit()), estimates.least(unit())) == (LIMIT, 400, 300)
    assert estimates.limit(unit("g")) == LIMIT


def test_calls_that_need_more_get_more_from_the_first_sign_on() -> None:
    tried, estimated = FuelEstimates(), FuelEstimates()
    tried.exceeded("f", LIMIT)
    estimated.learn("f", LIMIT + 1)
    for estimates in (tried, estimated):
        assert estimates.limit(unit()) == LONG
        # An explicit fuel limit is kept.
        assert estimates.limit(unit(long_limit=None)) == LIMIT


def test_how_much_more_is_guessed_until_one_has_ended() -> None:
    estimates = FuelEstimates()
    estimates.learn("f", 10)
    estimates.exceeded("f", LIMIT)
    assert estimates.expected(unit()) is None
    assert estimates.guess(unit(), 0) == 2 * LIMIT
    assert estimates.guess(unit(), 60) == LONG
    estimates.learn("f", 5_000)
    assert estimates.expected(unit()) == 5_000


def test_joined_calls_need_what_such_units_needed() -> None:
    estimates = FuelEstimates()
    estimates.learn("f", 100)
    assert estimates.expected(unit(calls=5)) == 500
    assert estimates.expected(unit(calls=500)) == LIMIT
    estimates.learn("f", 600, calls=40)
    assert estimates.expected(unit(calls=500)) == 600
    assert estimates.expected(unit()) == 100
    assert estimates.least(unit()) == 15


def test_only_so_many_functions_are_remembered() -> None:
    estimates = FuelEstimates()
    for number in range(KINDS_MAX + 1):
        estimates.learn(str(number), 5)
    assert estimates.expected(unit("0")) is None
    assert estimates.expected(unit("1")) == 5
