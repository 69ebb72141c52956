"""`AssignmentState` driven message by message, without an event loop."""

from typing import Any
from unittest.mock import Mock

import msgspec
import pytest
from msgspec.structs import replace

from noria.bindings.typed_data import signer_of, voucher_digest
from noria.market.messages import (
    INLINE_BYTES_MAX,
    BatchOffer,
    Collect,
    Collected,
    Failure,
    Order,
    Ordered,
    Refused,
    Result,
    ResultCommitment,
    Welcome,
)
from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.assignment.orders import PROGRAM_REUPLOADS, REORDER_SECONDS
from noria.market.requester.assignment.pace import ORDER_UNITS
from noria.market.requester.assignment.state import (
    FUEL_PER_SECOND_MAX,
    WORK_SECONDS,
    AssignmentState,
)
from noria.market.requester.budget import AssignmentBudget
from noria.market.requester.fuel_estimation import LONG_FUEL_MIN
from noria.market.requester.job_config import JobTerms
from noria.market.requester.scheduling.links import AssignmentEvents
from noria.market.requester.units import Replica, UnitState, WorkUnit, make_part
from noria.market.requester.verification.claim_checks import Claimant, InvalidClaim
from noria.primitives.types import FUEL_MAX, ZERO_HASH
from noria.work.units.batches import build_batch
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Receipt, Status
from tests.market.requester.fakes import DOMAIN, PROGRAM, ROOT, RULES, key_of

MINER, SESSION = key_of(1), key_of(2)
JOB, KEY, FUEL, FUEL_LIMIT, CAP = 7, 5, 10, 1_000, 800
OUTPUT = b"output"
WELCOME = Welcome(MINER.address, 2, 16, 0, "0", "0", [])
NO_NEWS = Collected([], [], [], 0, 0, 0, "0", "0", [], "0", "0")


class Driver:
    """Plays the scheduler and the miner for a ready assignment that costs 1 wei per fuel."""

    def __init__(self, module: bytes | None = None) -> None:
        self.now, self.number = 1.0, 0
        self.bans: list[str] = []
        self.events = Mock(AssignmentEvents, expected_fuel=None)
        self.events.is_in_dispute.return_value = False
        self.events.is_covered.return_value = True
        self.events.believed_fuel.return_value = FUEL_MAX
        terms = JobTerms(
            domain=DOMAIN,
            job=JOB,
            session_key=SESSION,
            program=PROGRAM,
            details=b"",
            rules=RULES,
            peer="peer",
            module=module,
        )
        self.channel = MinerChannel(
            Claimant(ROOT, JOB, 0, MINER.address),
            terms,
            AssignmentBudget(price=1, cap=CAP),
            on_ban=self.bans.append,
            clock=lambda: self.now,
        )
        self.assignment = AssignmentState(self.channel, self.events, index=KEY)
        self.channel.on_welcome(WELCOME)
        self.channel.has_orders.clear()
        self.channel.has_news.clear()

    def add(self, data: bytes = b"input", *, shared: bool = False, commits: bool = False) -> Replica:
        unit = WorkUnit(
            PROGRAM, (make_part(data, is_shared=shared),), FUEL_LIMIT, on_result=Mock(), on_error=Mock()
        )
        state = UnitState(unit, unit.unit_id, FUEL_LIMIT, len(data), required=1, wants_local_run=False)
        self.number += 1
        replica = Replica(state, KEY, self.number, self.now, needs_commitment=commits)
        state.replicas.append(replica)
        self.assignment.order(replica)
        return replica

    def send(self, *refused: Refused) -> Order:
        order = self.assignment.orders.next_order(self.assignment.orders.next_replicas())
        assert order is not None
        self.assignment.orders.on_ordered(order, Ordered(list(refused)))
        return order

    def poll(self, **news: Any) -> Collect:
        poll = self.assignment.next_poll()
        self.downloads = self.assignment.on_collected(poll, replace(NO_NEWS, **news))
        return poll


def result_of(replica: Replica) -> Result:
    receipt = Receipt(
        genesis_root=ROOT,
        job=JOB,
        k=0,
        miner=MINER.address,
        index=0,
        unit_id=replica.state.unit_id,
        output_id=blob_id(OUTPUT),
        status=Status.OK,
        fuel=FUEL,
        weight=0,
    )
    signature = MINER.sign(receipt.leaf().hash)
    return Result(
        replica.number, 0, 0, FUEL, 0, receipt.output_id, ZERO_HASH, OUTPUT, len(OUTPUT), b"", 1, signature
    )


@pytest.fixture
def driver() -> Driver:
    return Driver()


def test_an_order_has_the_queued_replicas_and_a_signed_voucher(driver: Driver) -> None:
    driver.add()
    driver.add(commits=True)
    assert driver.channel.has_orders.is_set()
    order = driver.send()
    assert [(unit.number, unit.sealed) for unit in order.units] == [(1, False), (2, True)]
    assert order.allow is not None
    digest = voucher_digest(DOMAIN, JOB, 0, int(order.allow.total))
    assert signer_of(digest, order.allow.signature) == SESSION.address
    assert driver.assignment.orders.order_delay() is None
    assert driver.poll().allow is None


def test_large_inputs_are_spread_over_several_orders(driver: Driver) -> None:
    replicas = [driver.add(bytes(INLINE_BYTES_MAX)) for _ in range(40)]
    sent = len(driver.send().units)
    assert driver.assignment.orders.next_replicas()[0] is replicas[sent]


def test_a_unit_that_ends_during_an_upload_is_left_out(driver: Driver) -> None:
    assignment = driver.assignment
    _, second, _ = (driver.add(letter * 2_000, shared=True) for letter in (b"a", b"b", b"a"))
    replicas = assignment.orders.next_replicas()
    uploads = (each for replica in replicas for each in assignment.orders.missing_blobs(replica))
    blob, _data = next(uploads)
    second.state.unit = None
    assignment.cancel(second)
    assignment.orders.on_uploaded(blob)
    assert list(uploads) == []
    order = assignment.orders.next_order(replicas)
    assert order is not None
    assert [unit.number for unit in order.units] == [1, 3]
    assert driver.poll().cancel == []


def test_a_replica_cancelled_during_its_order_is_cancelled_at_the_miner(driver: Driver) -> None:
    replica = driver.add()
    order = driver.assignment.orders.next_order([replica])
    assert order is not None
    driver.assignment.cancel(replica)
    driver.assignment.orders.on_ordered(order, Ordered([]))
    assert driver.poll().cancel == [1]


@pytest.mark.parametrize("end", ["cancelled", "finished", "refused", "lost"])
def test_a_cancellation_during_an_order_always_ends(driver: Driver, end: str) -> None:
    assignment, replica = driver.assignment, driver.add()
    order = assignment.orders.next_order([replica])
    assert order is not None
    assignment.cancel(replica)
    if end == "lost":
        assignment.channel.on_welcome(WELCOME)
    else:
        assignment.orders.on_ordered(order, Ordered([Refused(1, "full")] if end == "refused" else []))
    driver.poll(
        failures=[Failure(1, "cancelled")] if end == "cancelled" else [],
        results=[result_of(replica)] if end == "finished" else [],
    )
    assert not assignment.is_cancelling
    assert assignment.orders.order_delay() is None
    assert assignment.budget.received == (FUEL if end == "finished" else 0)


def test_a_confirmed_cancellation_is_not_a_failure(driver: Driver) -> None:
    replica = driver.add()
    driver.send()
    driver.assignment.cancel(replica)
    assert driver.poll(failures=[Failure(1, "cancelled")]).cancel == [1]
    assert not driver.assignment.is_cancelling
    driver.events.on_failed.assert_not_called()


@pytest.mark.parametrize("reason", ["full", "unpaid", "blob-missing"])
def test_a_temporary_refusal_is_retried_after_a_delay(driver: Driver, reason: str) -> None:
    replica = driver.add()
    driver.send(Refused(1, reason))
    assert driver.assignment.orders.order_delay() == REORDER_SECONDS
    assert driver.assignment.orders.next_replicas() == [replica]


@pytest.mark.parametrize(("reason", "refused"), [("too-large", True), ("number-taken", False)])
def test_other_refusals_fail_the_replica(driver: Driver, reason: str, refused: bool) -> None:
    replica = driver.add()
    driver.send(Refused(1, reason))
    driver.events.on_failed.assert_called_once_with(replica, reason, "", refused=refused)
    assert driver.assignment.view().ordered == 0


def test_the_program_is_uploaded_a_limited_number_of_times() -> None:
    driver = Driver(b"module")
    driver.add()
    for _ in range(1 + PROGRAM_REUPLOADS):
        assert driver.assignment.orders.missing_module() == b"module"
        driver.assignment.orders.on_uploaded(PROGRAM)
        driver.send(Refused(1, "program"))
    assert driver.channel.state == "closed"
    driver.events.assignment_lost.assert_called_once_with(KEY)


def test_a_repeated_result_counts_once_and_is_acknowledged_until_confirmed(driver: Driver) -> None:
    result = result_of(driver.add())
    driver.send()
    driver.poll(results=[result])
    driver.poll(results=[result])
    assert (driver.events.on_claim.call_count, driver.assignment.budget.received) == (1, FUEL)
    assert driver.assignment.next_poll().taken == [1]  # This poll is lost.
    assert driver.poll().taken == [1]
    assert driver.poll().taken == []


def test_a_download_restarts_only_after_it_has_failed(driver: Driver) -> None:
    result = replace(result_of(driver.add()), output=None)
    driver.send()
    for expected in ([result], []):
        driver.poll(results=[result])
        assert driver.downloads == expected
    driver.assignment.end_download(result)
    driver.poll(results=[result])
    assert driver.downloads == [result]
    driver.assignment.on_output(result, OUTPUT)
    assert driver.events.on_claim.call_args.args[1].output == OUTPUT


def test_unsolicited_messages_are_invalid(driver: Driver) -> None:
    driver.add()
    committed = driver.add(commits=True)
    driver.send()
    with pytest.raises(InvalidClaim, match="ordered without"):
        driver.poll(seals=[ResultCommitment(1, ZERO_HASH)])
    with pytest.raises(InvalidClaim, match="before it was asked for"):
        driver.poll(results=[result_of(committed)])
    with pytest.raises(InvalidClaim, match="never ordered"):
        driver.poll(failures=[Failure(3, "machine")])
    with pytest.raises(InvalidClaim, match="another miner"):
        driver.channel.on_welcome(replace(WELCOME, miner=SESSION.address))


def test_a_batch_is_approved_only_after_verification(driver: Driver) -> None:
    replica = driver.add()
    driver.send()
    driver.poll(results=[result_of(replica)])
    replica.claim = claim = driver.events.on_claim.call_args.args[1]
    root = build_batch([claim.signed.receipt]).commitment.root
    offers = [BatchOffer(root, 0, 1, FUEL, 0)]
    driver.poll(offers=offers)
    assert driver.poll().approvals == []
    driver.assignment.verified(replica)
    driver.poll(offers=offers)
    assert [approval.root for approval in driver.poll().approvals] == [root]
    assert driver.assignment.is_settled


def test_a_voucher_waits_for_a_dispute_and_stops_at_the_cap(driver: Driver) -> None:
    driver.add()
    driver.send()
    driver.events.is_in_dispute.return_value = True
    driver.poll(needed=str(FUEL_LIMIT))
    assert driver.assignment.next_poll().allow is None
    driver.events.is_in_dispute.return_value = False
    assert not driver.channel.has_news.is_set()
    driver.assignment.refresh_voucher()
    assert driver.channel.has_news.is_set()
    voucher = driver.assignment.next_poll().allow
    assert voucher is not None
    assert int(voucher.total) == CAP


@pytest.mark.parametrize(
    ("limit", "seconds", "most"),
    [
        (FUEL_MAX, 0, LONG_FUEL_MIN),
        (FUEL_MAX, 60, 60 * FUEL_PER_SECOND_MAX),
        (FUEL_MAX, 3_600, FUEL_MAX),
        (FUEL_LIMIT, 3_600, FUEL_LIMIT),
    ],
)
def test_a_voucher_covers_only_the_fuel_that_can_have_been_burned(
    driver: Driver, limit: int, seconds: int, most: int
) -> None:
    driver.channel.set_cap(100 * FUEL_MAX)
    driver.add().state.fuel_limit = limit
    driver.send()
    driver.now += seconds
    for _ in range(3):
        driver.poll(needed=str(10 * FUEL_MAX))
    assert driver.assignment.budget.allowed == most


def test_a_miner_that_is_faster_than_expected_gets_its_voucher_later(driver: Driver) -> None:
    driver.channel.set_cap(100 * FUEL_MAX)
    driver.add().state.fuel_limit = FUEL_MAX
    driver.send()
    needed = 10 * FUEL_PER_SECOND_MAX
    driver.poll(needed=str(needed))
    assert driver.assignment.budget.allowed < needed
    driver.now += 20
    voucher = driver.poll().allow
    assert voucher is not None
    assert int(voucher.total) >= needed


def test_reconnecting_repeats_lost_orders_reveals_and_the_voucher(driver: Driver) -> None:
    kept, lost = driver.add(commits=True), driver.add()
    voucher = driver.send().allow
    kept.reveal_requested = True
    driver.assignment.reveal(kept)
    assert (driver.poll().open, driver.poll().open) == ([1], [])
    driver.channel.on_disconnected("timeout")
    driver.events.assignment_lost.assert_called_once_with(KEY)
    driver.channel.on_welcome(replace(WELCOME, known=[1]))
    driver.events.assignment_back.assert_called_with([kept, lost])
    assert driver.assignment.orders.next_replicas() == [lost]
    poll = driver.poll()
    assert (poll.open, poll.allow) == ([1], voucher)


def test_a_reveal_that_overtakes_a_repeated_order_is_requested_again(driver: Driver) -> None:
    replica = driver.add(commits=True)
    driver.send()
    replica.reveal_requested = True
    driver.channel.on_disconnected("killed")
    driver.channel.on_welcome(WELCOME)
    driver.poll()
    driver.channel.has_news.clear()
    driver.send()
    assert driver.channel.has_news.is_set()
    assert (driver.poll().open, driver.poll().open) == ([1], [])


@pytest.mark.parametrize(("name", "state"), [("no-session", "greeting"), ("wrong-terms", "closed")])
def test_only_a_final_refusal_closes_the_assignment(driver: Driver, name: str, state: str) -> None:
    driver.channel.on_refused(name, "reason")
    assert driver.channel.state == state


def test_late_answers_do_not_lift_a_ban(driver: Driver) -> None:
    driver.add()
    driver.assignment.on_invalid_claim("wrong signature")
    driver.channel.on_welcome(WELCOME)
    driver.channel.on_refused("busy", "")
    driver.channel.on_refused("closed", "")
    driver.channel.on_disconnected("timeout")
    assert (driver.channel.state, driver.bans) == ("banned", ["wrong signature"])
    assert driver.assignment.next_poll().allow is None
    assert driver.channel.ended.is_set()


@pytest.mark.parametrize("steps", ["ban suspend", "suspend ban", "close suspend"])
def test_a_branch_that_returns_revives_no_channel_that_had_ended(driver: Driver, steps: str) -> None:
    for step in steps.split():
        getattr(driver.channel, step)(*([] if step == "suspend" else ["a reason"]))
    driver.channel.resume()
    assert (driver.channel.is_over, driver.channel.reason) == (True, "a reason")


def test_a_repeated_voucher_stays_within_a_cap_that_has_fallen(driver: Driver) -> None:
    driver.add()
    voucher = driver.send().allow
    driver.channel.set_cap(1)
    driver.channel.on_welcome(replace(WELCOME, known=[1]))
    assert driver.poll().allow.total == "1"
    driver.channel.set_cap(CAP)
    assert driver.poll().allow == voucher


def test_a_report_of_work_expires(driver: Driver) -> None:
    driver.poll(running=1)
    assert driver.assignment.is_at_work
    driver.now += WORK_SECONDS
    assert not driver.assignment.is_at_work


def test_only_a_small_order_waits_for_more_units(driver: Driver) -> None:
    for _ in range(8):
        driver.add()
    driver.send()
    for _ in range(ORDER_UNITS - 1):
        driver.add()
    assert driver.assignment.orders.order_delay()
    driver.add()
    assert driver.assignment.orders.order_delay() == 0


def test_a_longer_queue_batches_more_messages(driver: Driver) -> None:
    driver.channel.on_welcome(msgspec.structs.replace(WELCOME, workers=1))
    delays = []
    for _ in range(60):
        driver.add()
        delays.append(driver.assignment.poll_delay())
    assert delays == sorted(delays)
    assert 0 == delays[1] < delays[2] < delays[-1] < 0.03


def test_a_closing_miner_gets_no_units_and_stays_until_its_results_are_fetched(driver: Driver) -> None:
    finished, ended = driver.add(), driver.add()
    driver.send()
    late = driver.add()
    driver.send(Refused(late.number, "closing", "a demo"))
    driver.poll(failures=[Failure(ended.number, "owner-ended")], held=1)
    result = replace(result_of(finished), output=None)
    driver.poll(results=[result])
    assert (driver.assignment.is_over, driver.assignment.room()) == (False, 0)
    driver.assignment.on_output(result, OUTPUT)
    assert driver.assignment.is_over
