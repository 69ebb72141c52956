"""The next step of a dispute that has a case."""

from __future__ import annotations

from dataclasses import dataclass, field

from noria.bindings.court import calls
from noria.bindings.court.values import DRAW_GAS, Stage
from noria.client.disputes.report import stage_text
from noria.client.disputes.values import Dispute, State


@dataclass(frozen=True, slots=True)
class Send:
    """A transaction to the court."""

    text: str
    data: bytes = field(repr=False)
    value: int = 0
    gas: int | None = None


@dataclass(frozen=True, slots=True)
class Wait:
    """A wait for a block; None if its number is not known."""

    text: str
    block: int | None = None


def next_step(dispute: Dispute, head: int) -> Send | Wait | None:
    """Return what advances a dispute at block `head`, apart from opening a case."""
    receipt = dispute.evidence.receipt
    stakes = dispute.stakes
    case = dispute.case
    if stakes is None or case is None:
        return None
    name = f"case {case.number}"
    if dispute.state is State.OPEN:
        if case.stage is Stage.ASKED and head >= case.seed_block:
            return Send(f"{name}: drawing the jury", calls.draw_call(case.unit_id), gas=DRAW_GAS)
        ends = {Stage.ASKED: case.seed_block, Stage.SEALING: case.last_seal_block + 1}
        return Wait(f"{name}: {stage_text(case)}", ends.get(case.stage, case.last_reveal_block + 1))
    if dispute.state is State.PROVEN and stakes.can_convict:
        # This also settles the case.
        return Send(f"{name}: convicting the miner", calls.convict_call(receipt, dispute.evidence.signature))
    # Settling a case without a result would only burn its deposit.
    if case.stage is Stage.OVER and case.asker == stakes.requester and case != dispute.failed:
        return Send(f"{name}: recovering the rest of the deposit", calls.settle_call(case.unit_id))
    if dispute.conviction is None:
        return None
    if dispute.conviction.due and stakes.available // 2:
        return Send(f"{name}: collecting the refund", calls.collect_call(receipt.job, receipt.k))
    if (last := stakes.last_commit_block) is not None and head < last:
        return Wait(f"{name}: the miner can charge more until block {last}, which is refunded too", last)
    return None
