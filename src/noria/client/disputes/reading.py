"""Derives the state of a job's disputes from its evidence and the chain.

Nothing else records their progress, so a crash or a reorganisation cannot leave a stale record.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from noria.account.providers.network_access import RequesterAccess
from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.court import views
from noria.bindings.court.calls import COURT
from noria.bindings.court.events import CONVICTED_TOPIC, Convicted, decode_event
from noria.bindings.court.values import (
    CONVICTIONS_MAX,
    DRAW_GAS,
    MAJORITY,
    Answer,
    Case,
    Conviction,
    CourtRules,
    Stage,
)
from noria.bindings.logs import logs_are_hints
from noria.bindings.market.events import address_topic, job_topic
from noria.bindings.market.job_on_chain import block_seconds
from noria.bindings.market.views import read_assignment, read_job, read_program, read_rules
from noria.client.disputes.coverage import bond_problem, unit_problem
from noria.client.disputes.values import Dispute, OwnCase, Stakes, State
from noria.market.requester.journal import StoredJob
from noria.market.requester.verification.evidence import UNDECIDED, Evidence
from noria.primitives.keys import PrivateKey
from noria.work.units.receipts import Receipt

REWARD_BLOCKS: Final = 1_000
"""Blocks after a case that are searched for the event of a conviction."""
OTHER_CHAIN: Final = "the node follows another chain: select the job's network with --node"


async def read_disputes(
    access: RequesterAccess, stored: StoredJob, evidence: Sequence[Evidence]
) -> list[Dispute]:
    """Return one dispute for each accused assignment of a job, or raise `ChainAccessError`."""
    if access.genesis_root != stored.chain:
        return unread_disputes(evidence, OTHER_CHAIN)
    if (rules := await views.read_court_rules(access)) is None:
        return unread_disputes(evidence, "this network has no court", State.UNCOVERED)
    found = [await _read_dispute(access, rules, stored, pieces) for pieces in _by_assignment(evidence)]
    return [dispute for dispute in found if not _is_redundant(dispute, found, evidence)]


def unread_disputes(evidence: Sequence[Evidence], reason: str, state: State = State.UNKNOWN) -> list[Dispute]:
    """Return a job's disputes without the court's part."""
    return [Dispute(evidence=pieces[0], state=state, reason=reason) for pieces in _by_assignment(evidence)]


def _by_assignment(evidence: Sequence[Evidence]) -> list[list[Evidence]]:
    groups: dict[tuple[int, int, bytes], list[Evidence]] = {}
    for piece in evidence:
        groups.setdefault((piece.receipt.job, piece.receipt.k, piece.receipt.miner), []).append(piece)
    return list(groups.values())


def _is_redundant(dispute: Dispute, found: list[Dispute], evidence: Sequence[Evidence]) -> bool:
    """Return whether a miner only contradicts another one that has a case of its own.

    One dishonest miner can differ from all others, and only one case against it repays its fees.
    """
    if dispute.state is not State.READY or dispute.evidence.basis != UNDECIDED:
        return False
    unit = dispute.evidence.receipt.unit_id
    signers = {piece.receipt.miner for piece in evidence if piece.receipt.unit_id == unit}
    return any(
        other.evidence.receipt.miner in signers
        and other.evidence.receipt.unit_id != unit
        and other.state not in (State.ACQUITTED, State.UNCOVERED)
        for other in found
    )


async def _read_dispute(
    access: RequesterAccess, rules: CourtRules, stored: StoredJob, pieces: list[Evidence]
) -> Dispute:
    receipt = pieces[0].receipt
    if (stakes := await _read_stakes(access, rules, stored, receipt)) is None:
        reason = "the chain does not have the assignment (the node is behind, or a reorganisation removed it)"
        return Dispute(evidence=pieces[0], state=State.UNCOVERED, reason=reason)
    if conviction := await views.read_conviction(access, receipt.job, receipt.k):
        return await _read_convicted(access, stakes, pieces, conviction)
    pinned = set()
    for program_id in {piece.program for piece in pieces if not piece.has_folder}:
        if (program := await read_program(access, program_id)) is not None and program.pinned:
            pinned.add(program_id)
    options = [await _read_option(access, stakes, each, is_pinned=each.program in pinned) for each in pieces]
    # If a jury has refuted one accusation, others from the same source are not worth a deposit.
    refuted = {each.evidence.basis for each in options if each.state is State.ACQUITTED}
    best = min(
        (each for each in options if each.state is not State.READY or each.evidence.basis not in refuted),
        key=lambda each: (list(State).index(each.state), each.case.number if each.case else 0),
    )
    failed = max((each.failed for each in options if each.failed), key=lambda case: case.number, default=None)
    deposit = await views.read_deposit(access, best.evidence.fuel_limit, (await access.head()).base_fee)
    return replace(best, failed=failed, deposit=deposit)


async def _read_stakes(
    access: RequesterAccess, rules: CourtRules, stored: StoredJob, receipt: Receipt
) -> Stakes | None:
    job = await read_job(access, receipt.job)
    if job is None or (job.requester, job.session_key) != (
        stored.requester,
        PrivateKey(stored.session_key).address,
    ):
        return None
    assignment = await read_assignment(access, receipt.job, receipt.k)
    if assignment is None or assignment.miner != receipt.miner:
        return None
    available = await views.read_available(access, receipt.miner)
    closed = job.closing_block or None
    backlog_blocks = max(0, await views.read_busy_until(access) - (await access.head()).number)
    return Stakes(
        rules=rules,
        requester=job.requester,
        committed=assignment.committed,
        available=available,
        is_limited=available + await views.read_taken(access, receipt.miner) >= rules.limit,
        closing_block=closed,
        last_commit_block=closed and closed + (await read_rules(access)).close_blocks,
        phase_seconds=rules.phase_blocks * block_seconds(access.facts.parameters),
        backlog_seconds=backlog_blocks * block_seconds(access.facts.parameters),
    )


async def _read_option(access: ChainAccess, stakes: Stakes, piece: Evidence, *, is_pinned: bool) -> Dispute:
    """Return the dispute that this receipt alone would give."""
    case = await views.read_latest_case(access, piece.receipt.unit_id)
    dispute = Dispute(evidence=piece, state=State.READY, stakes=stakes, case=case)
    if problem := unit_problem(piece, stakes.rules, is_pinned=is_pinned):
        return replace(dispute, state=State.UNCOVERED, reason=problem)
    if case is not None and not case.is_void:
        if case.stage < Stage.OVER:
            return replace(dispute, state=State.OPEN)
        dispute = await _with_answer(access, dispute, case)
        if dispute.seats < MAJORITY:
            dispute = replace(dispute, failed=case)
        elif dispute.leading == Answer.of(piece.receipt):
            return replace(dispute, state=State.ACQUITTED)
        elif case.convictions < CONVICTIONS_MAX:
            return replace(dispute, state=State.PROVEN)
    if not stakes.can_convict:
        return replace(dispute, state=State.UNCOVERED, reason=bond_problem(stakes))
    return dispute


async def _read_convicted(
    access: ChainAccess, stakes: Stakes, pieces: list[Evidence], conviction: Conviction
) -> Dispute:
    if (case := await views.read_case(access, conviction.case)) is None:
        raise ChainAccessError("the chain reorganised while a conviction was read: try again")
    piece = next((each for each in pieces if each.receipt.unit_id == case.unit_id), pieces[0])
    is_own = case.asker == stakes.requester
    rules = stakes.rules
    reward = await _read_reward(access, rules, piece.receipt, case) if is_own else rules.fixed // 2
    dispute = Dispute(
        evidence=piece, state=State.CONVICTED, stakes=stakes, case=case, conviction=conviction, reward=reward
    )
    for each in {each.receipt.unit_id: each for each in pieces}.values():
        dispute = await _with_own_case(access, dispute, stakes, each)
    return await _with_answer(access, dispute, case)


async def _with_own_case(access: ChainAccess, dispute: Dispute, stakes: Stakes, piece: Evidence) -> Dispute:
    """Add the requester's case about a unit, if the assignment's conviction has not made good its deposit."""
    receipt = piece.receipt
    case = await views.read_latest_case(access, receipt.unit_id)
    if case is None or case.asker != stakes.requester:
        return dispute
    own = OwnCase(evidence=piece, case=case)
    if case.stage >= Stage.OVER and not case.is_void:
        verdict = await _with_answer(access, Dispute(evidence=piece, state=State.OPEN), case)
        if verdict.leading is None or verdict.seats < MAJORITY:
            return replace(dispute, failed=case)
        if (unpaid := await views.read_unpaid_costs(access, case.number)) is None:
            costs = verdict.seats * case.seat_fee(verdict.leading.fuel) + DRAW_GAS * case.gas_price
            own = replace(own, unpaid=0 if case.convictions else costs)
        elif unpaid:
            is_repayable = (
                verdict.leading != Answer.of(receipt)
                and receipt.job >= stakes.rules.since
                and case.convictions < CONVICTIONS_MAX
                and await views.read_chosen_case(access, receipt.job, receipt.k) in (0, case.number)
            )
            own = replace(own, unpaid=unpaid, is_repayable=is_repayable)
    return replace(dispute, own_cases=(*dispute.own_cases, own)) if own.unpaid or own.is_pending else dispute


async def _with_answer(access: ChainAccess, dispute: Dispute, case: Case) -> Dispute:
    for answer, seats in (await views.read_answers(access, case.number)).items():
        return replace(dispute, leading=answer, seats=seats)
    return dispute


async def _read_reward(access: ChainAccess, rules: CourtRules, receipt: Receipt, case: Case) -> int | None:
    if logs_are_hints(access):
        return None
    topics = [[CONVICTED_TOPIC], [address_topic(receipt.miner)], [job_topic(receipt.job)]]
    last = min((await access.head()).number, case.last_reveal_block + REWARD_BLOCKS)
    with suppress(ChainAccessError):  # Old events may be pruned.
        for log in await access.logs([COURT], topics, case.last_reveal_block, last):
            if isinstance(event := decode_event(log), Convicted) and event.k == receipt.k:
                return event.reward if 0 <= event.reward - rules.fixed // 2 <= case.deposit else None
    return None
