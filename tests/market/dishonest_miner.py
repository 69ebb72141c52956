"""A node with a dishonest miner: ``python -m tests.market.dishonest_miner FAULT node --config FILE``.

The node votes, proposes blocks and pays like any other. Faults are deterministic, so dishonest miners agree
with each other.
"""

from __future__ import annotations

import dataclasses
import sys
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from noria.cli.main import main
from noria.functions.capture.values import encode
from noria.functions.results.decode import decode_result
from noria.market.miner import self_check
from noria.market.miner.assignment import Assignment
from noria.market.miner.storage.journal_records import ReceiptRecord
from noria.node.services import market
from noria.work.pool.unit_future import UnitFuture
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Status
from noria.work.workers import Outcome, WorkerPool

VALUE_BYTES = 9
"""Length of the prefix before the value in an output."""
LATE_SECONDS = 6.0
PHANTOM = 1 << 40
"""Far above the number of any unit that was ordered."""


def random_bit(outcome: Outcome) -> Outcome:
    """Flip one bit of the output."""
    if not outcome.output:
        return outcome
    output = bytearray(outcome.output)
    output[-1] ^= 1
    return dataclasses.replace(outcome, output=bytes(output))


def plausible(outcome: Outcome) -> Outcome:
    """Return an off-by-one result that looks valid."""
    try:
        value = decode_result(outcome.output)
    except Exception:
        return random_bit(outcome)
    if not isinstance(value, int):
        return random_bit(outcome)
    return dataclasses.replace(outcome, output=outcome.output[:VALUE_BYTES] + encode(value + 1))


def fuel(outcome: Outcome) -> Outcome:
    """Return the correct result, but overstate the fuel."""
    return dataclasses.replace(outcome, fuel=outcome.fuel + outcome.fuel // 4)


def late(outcome: Outcome) -> Outcome:
    """Return the correct result after the requester has stopped waiting."""
    time.sleep(LATE_SECONDS)
    return outcome


def one_in(period: int, outcome: Outcome) -> Outcome:
    """Falsify only the integers that are 3 modulo `period`."""
    return plausible(outcome) if int(decode_result(outcome.output)) % period == 3 else outcome


OUTCOMES: dict[str, Callable[[Outcome], Outcome]] = {
    "random-bit": random_bit,
    "plausible": plausible,
    "fuel": fuel,
    "late": late,
    "twentieth": partial(one_in, 20),
    "hundredth": partial(one_in, 100),
}


class DishonestPool(WorkerPool):
    """A pool that alters the outcomes of its workers."""

    change: Callable[[Outcome], Outcome]

    def put(self, unit: Any, **settings: Any) -> Any:
        """Queue a unit and alter its outcome."""

        def settle(outcome: Outcome) -> None:
            is_ok = outcome.status is Status.OK
            UnitFuture.settle(unit, self.change(outcome) if is_ok else outcome)

        unit.settle = settle
        return super().put(unit, **settings)


def falsify_outcomes(change: Callable[[Outcome], Outcome]) -> None:
    """Apply `change` to the outcome of every successful market unit."""
    DishonestPool.change = staticmethod(change)
    market.WorkerPool = DishonestPool  # type: ignore[attr-defined]


def reveal_another_result() -> None:
    """Reveal a result that differs from the commitment, as a miner that copies results would have to."""
    reveal_units = Assignment.reveal

    def opened(self: Assignment, numbers: Any) -> None:
        for number in numbers:
            unit = self.units.get(number)
            if unit is not None and unit.finished is not None and unit.commit_first:
                output = b"a copied result"
                unit.finished = dataclasses.replace(
                    unit.finished, output=output, output_id=blob_id(output), output_bytes=len(output)
                )
            reveal_units(self, [number])

    Assignment.reveal = opened  # type: ignore[method-assign]


def bill_for_phantom_units() -> None:
    """Issue receipts for units that were never ordered, up to the voucher total."""
    release = Assignment.release

    def released(self: Assignment) -> list[ReceiptRecord]:
        made = release(self)
        if not made:
            return made
        true = made[-1]
        while self.record.earned + true.fuel * self.price <= self.budget and len(made) < 64:
            number = PHANTOM + self.record.next_index
            receipt = dataclasses.replace(true, index=self.record.next_index, number=number)
            self.record.next_index += 1
            self.record.earned += true.fuel * self.price
            self.record.fuel += true.fuel
            self.record.weight += true.weight
            made.append(receipt)
        return made

    Assignment.release = released  # type: ignore[method-assign]


if __name__ == "__main__":
    fault = sys.argv.pop(1)
    self_check.SHARE = 0
    if fault in OUTCOMES:
        falsify_outcomes(OUTCOMES[fault])
    elif fault == "copies":
        reveal_another_result()
    elif fault == "phantoms":
        bill_for_phantom_units()
    else:
        raise SystemExit(f"unknown fault: {fault}")
    main()
