"""The units of a story. An input says how long its unit runs, so that any machine can work out the truth."""

from noria.primitives.hashes import blake3
from noria.work.units.receipts import Status
from noria.work.workers import Outcome

FIRST_LIMIT = 100_000_000
COURT_LIMIT = 1_000_000_000
LONG_LIMIT = 1_000_000_000_000
FUEL_PER_SECOND = 500_000
"""A unit that is not heavy thus fits the first limit."""
HEAVY_FUEL = 400_000_000


def input_of(number: int, seconds: float, *, is_heavy: bool) -> bytes:
    return f"{number} {seconds} {'heavy' if is_heavy else 'light'}".encode()


def seconds_of(data: bytes) -> float:
    return float(data.split()[1])


def fuel_of(data: bytes) -> int:
    return int(FUEL_PER_SECOND * (1 + seconds_of(data))) + HEAVY_FUEL * data.endswith(b"heavy")


def true_outcome(data: bytes, fuel_limit: int) -> Outcome:
    if fuel_of(data) > fuel_limit:
        return Outcome(Status.OUT_OF_FUEL, b"", b"", fuel_limit, seconds_of(data))
    return Outcome(Status.OK, blake3(data), b"", fuel_of(data), seconds_of(data))


def is_true(data: bytes, fuel_limit: int, result) -> bool:
    """Return whether an `Outcome` or a `VerifiedResult` is the unit's own."""
    true = true_outcome(data, fuel_limit)
    return (result.status, result.output, result.fuel) == (true.status, true.output, true.fuel)
