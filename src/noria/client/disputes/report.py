"""A dispute in plain words, and as JSON."""

from __future__ import annotations

from typing import Any, Final

from noria.bindings.court.run_time import run_seconds_max
from noria.bindings.court.values import MAJORITY, SEATS, Case, Stage
from noria.client.disputes.coverage import bond_problem
from noria.client.disputes.values import Dispute, OwnCase, Stakes, State
from noria.market.requester.machine_names import machine_name
from noria.market.requester.verification import evidence as basis
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import short_amount
from noria.primitives.hexes import format_data
from noria.primitives.times import format_duration
from noria.work.runtimes import SCIENCE, pinned

_FINDINGS: Final = {
    basis.LOCAL: "a run on this machine contradicts",
    basis.MAJORITY: "a majority of miners contradicts",
}


def story(dispute: Dispute) -> list[str]:
    """Return sentences that say what happened, what it has cost or paid, and what is possible now."""
    receipt = dispute.evidence.receipt
    stakes = dispute.stakes
    case = dispute.case
    finding = _FINDINGS.get(dispute.evidence.basis, "differs from another miner's")
    lines = [
        f"Miner {machine_name(receipt.miner)} signed a result for unit {receipt.unit_id.hex()[:8]} "
        f"that {finding}."
    ]
    if dispute.state is State.UNKNOWN:
        return [*lines, f"The court's state is unknown: {dispute.reason.rstrip('.')}."]
    if stakes and (failed := dispute.failed):
        lost = f", and your deposit of {short_amount(failed.deposit)} is lost"
        lines.append(
            f"Case {failed.number} ended without a result: fewer than {MAJORITY} of {SEATS} seats agreed"
            f"{lost if failed.asker == stakes.requester else ''}."
        )
    if stakes is None or dispute.state is State.UNCOVERED:
        return [*lines, f"The court does not cover this unit: {dispute.reason}."]
    if case is None or dispute.state is State.READY:
        return lines + _offer(dispute, stakes)
    if dispute.state is State.OPEN:
        return [*lines, f"Case {case.number} is open: {stage_text(case)}."]
    return lines + _outcome(dispute, stakes, case) + [_own_text(own, stakes) for own in dispute.own_cases]


def stage_text(case: Case) -> str:
    """Say what a case waits for."""
    return {
        Stage.ASKED: f"the jury is drawn after block {case.seed_block}",
        Stage.SEALING: f"jurors run the unit and commit to their answers until block {case.last_seal_block}",
        Stage.REVEALING: f"jurors reveal their answers until block {case.last_reveal_block}",
        Stage.OVER: "it takes no more answers",
        Stage.SETTLED: "its deposit is divided",
    }[case.stage]


def advice(dispute: Dispute) -> list[str]:
    """Return the sentence with the user's next command, if there is one."""
    command = f"`noria job dispute {dispute.evidence.receipt.job}`"
    if dispute.state is State.READY:
        return [f"{command} opens a case. Run it soon: the miner can withdraw its bond."]
    if dispute.is_finished or dispute.state in (State.UNCOVERED, State.UNKNOWN):
        return []
    return [f"{command} continues the dispute and collects the refund."]


def dispute_values(dispute: Dispute) -> dict[str, Any]:
    """Return a dispute as JSON values, without its input."""
    receipt = dispute.evidence.receipt
    stakes = dispute.stakes
    amounts = {
        "refund_wei": stakes.refund if stakes else None,
        "refunded_wei": dispute.conviction.refunded if dispute.conviction else None,
        "reward_wei": dispute.reward,
        "deposit_wei": dispute.deposit if dispute.state is State.READY else None,
        "available_wei": stakes.available if stakes else None,
    }
    return {
        "job": receipt.job,
        "k": receipt.k,
        "miner": checksum_address(receipt.miner),
        "unit": format_data(receipt.unit_id),
        "state": dispute.state.value,
        "reason": dispute.reason,
        "case": dispute.case.number if dispute.case else None,
        **{name: None if wei is None else str(wei) for name, wei in amounts.items()},
        "story": story(dispute),
        "advice": advice(dispute),
    }


def _offer(dispute: Dispute, stakes: Stakes) -> list[str]:
    evidence = dispute.evidence
    rules = stakes.rules
    lines = [
        f"A case publishes this unit's input ({evidence.input_bytes:,} bytes of your code and data) "
        f"for ever, and needs a deposit of {short_amount(dispute.deposit)} outside the job's budget.",
        f"If the miner is convicted, you get a refund of {short_amount(stakes.refund)}, the deposit "
        f"and a reward of {short_amount(rules.fixed // 2)}.",
        *_beyond_cover(stakes),
        f"The court can take {short_amount(stakes.available)} of its bond.",
        "If the miner is right, you pay the jury. If the jury finds no result, you lose the deposit.",
    ]
    if evidence.basis != basis.LOCAL:
        lines.append("Warning: only other miners contradict this miner, and they may be the ones that lie.")
    if not evidence.is_public:
        lines.append("Warning: this job was private.")
    if stakes.available < rules.fixed + 2 * (stakes.refund + dispute.deposit):
        lines.append("Warning: the miner may be unable to pay all of this now.")
    # A juror may be slower than the machine that measured this time.
    limit = min(run_seconds_max(evidence.fuel_limit), stakes.phase_seconds / 2)
    if 2 * (seconds := evidence.milliseconds / 1000) > limit:
        lines.append(f"Warning: the unit took {seconds:.1f} s, and jurors give up after {limit:.1f} s.")
    # A shorter wait is usual while other cases are open.
    if stakes.backlog_seconds > 4 * stakes.phase_seconds:
        lines.append(
            f"Warning: earlier cases delay the verdict by about {format_duration(stakes.backlog_seconds)}, "
            "and the miner may withdraw its bond meanwhile."
        )
    if evidence.program == pinned(SCIENCE).program_id:
        lines.append(f"Warning: jurors answer only if they have compiled {SCIENCE} for both engines.")
    return lines


def _own_text(own: OwnCase, stakes: Stakes) -> str:
    name = f"Your case {own.case.number}"
    if own.case.stage < Stage.OVER:
        return f"{name} is still open: {stage_text(own.case)}."
    if not own.unpaid:
        return f"{name} is over, and holds the rest of your deposit."
    costs = f"{name} has cost you {short_amount(own.unpaid)} in fees"
    if not own.is_repayable:
        return f"{costs}, which the court cannot take from this miner."
    why = "" if stakes.available // 2 else f": {bond_problem(stakes)}"
    return f"{costs}, which the miner has yet to repay{why}."


def _beyond_cover(stakes: Stakes) -> list[str]:
    if stakes.committed <= stakes.refund:
        return []
    return [
        f"The court refunds at most {short_amount(stakes.refund)} per miner and job, so you cannot get back "
        f"the other {short_amount(stakes.committed - stakes.refund)} that this miner charged."
    ]


def _outcome(dispute: Dispute, stakes: Stakes, case: Case) -> list[str]:
    jury = f"In case {case.number}, a jury ran the unit again, and {dispute.seats} of {SEATS} seats"
    is_own = case.asker == stakes.requester
    if dispute.state is State.ACQUITTED:
        fees = short_amount(dispute.seats * case.seat_fee(dispute.evidence.receipt.fuel))
        cost = (
            [f"The jury's fees of {fees} come from your deposit."] if is_own and not case.convictions else []
        )
        return [f"{jury} confirmed this miner's result.", *cost]
    lines = [f"{jury} agreed on another result."]
    if (conviction := dispute.conviction) is None:
        return lines if stakes.can_convict else [*lines, f"A conviction must wait: {bond_problem(stakes)}."]
    if stakes.committed:
        lines.append(
            f"The court convicted the miner. Your wallet got back {short_amount(conviction.refunded)} of the "
            f"{short_amount(stakes.committed)} that it charged."
        )
        lines += _beyond_cover(stakes)
    else:
        lines.append("The court convicted the miner. It has charged you nothing, so no refund is due.")
    if is_own:
        reward = short_amount(dispute.reward or stakes.rules.fixed // 2)
        amount = (
            f"{reward} as a reward and for the jury's fees" if dispute.reward else f"a reward of {reward}"
        )
        lines.append(f"Your wallet received the unspent deposit, and {amount}.")
    else:
        lines.append(f"Your wallet also received a reward of {short_amount(stakes.rules.fixed // 2)}.")
    if conviction.due:
        why = "" if stakes.available // 2 else f": {bond_problem(stakes)}"
        lines.append(f"A refund of {short_amount(conviction.due)} is outstanding{why}.")
    return lines
