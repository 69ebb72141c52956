"""Opening a job: its timing, and the errors for refused and pending transactions."""

from dataclasses import replace
from typing import Any

import pytest

from noria.bindings.access import CallReverted, ChainAccessError, TransactionRefused
from noria.bindings.sending import TransactionOverdue
from noria.market.requester.errors import JobNotOpened, OpeningOverdue
from noria.market.requester.job_contract import JobContract, JobPlan, slots_to_wait
from noria.primitives.types import NOR, Address, Wei
from noria.work.units.ids import ProgramId
from tests.market.requester.fakes import PRICE, PROGRAM, key_of

PLAN = JobPlan(
    program=ProgramId(PROGRAM),
    details=b"",
    budget=Wei(NOR),
    share=Wei(NOR // 4),
    max_price=PRICE,
    miners=2,
    replicas=2,
    public=True,
)


class Access:
    async def balance(self, account: Address) -> Wei:
        return Wei(2 * NOR)


class Sender:
    def __init__(self, error: ChainAccessError) -> None:
        self.address, self.error = key_of(1).address, error

    async def send_call(self, *_: Any, **__: Any) -> Any:
        raise self.error


@pytest.mark.parametrize(
    ("error", "may_come"),
    [
        (CallReverted("no"), False),
        (TransactionRefused("no money"), False),
        (TransactionOverdue("transaction 0x12 (nonce 5) is in no block in time"), True),
    ],
)
async def test_an_opening_that_may_still_come_differs_from_one_that_was_refused(
    error: ChainAccessError, may_come: bool
) -> None:
    access: Any = Access()
    with pytest.raises(JobNotOpened) as caught:
        await JobContract(access, Sender(error)).open(PLAN, key_of(2).address)
    assert isinstance(caught.value, OpeningOverdue) is may_come
    assert ("may still come" in str(caught.value)) is may_come
    assert str(error) in str(caught.value)


@pytest.mark.parametrize(
    ("slot", "epoch_slots", "waits"),
    [
        (0, 1024, 0),
        (1007, 1024, 0),
        (1008, 1024, 16),
        (1023, 1024, 1),
        (2047, 1024, 1),
        (2048, 1024, 0),
        (15, 16, 0),
    ],
)
def test_no_job_is_opened_that_would_wait_for_its_draw_while_an_epoch_begins(
    slot: int, epoch_slots: int, waits: int
) -> None:
    assert slots_to_wait(slot, epoch_slots) == waits


async def test_only_a_job_whose_miners_are_drawn_waits() -> None:
    access: Any = Access()
    waited: list[bool] = []

    async def wait() -> None:
        waited.append(True)

    chain = JobContract(access, Sender(CallReverted("no")), wait)
    for plan in (PLAN, replace(PLAN, named=(key_of(3).address,))):
        with pytest.raises(JobNotOpened):
            await chain.open(plan, key_of(2).address)
    assert waited == [True]
