"""The reasons why the court cannot judge a receipt. They are checked before a deposit is at risk."""

from __future__ import annotations

from noria.bindings.court.values import ASK_BYTES_MAX, CourtRules
from noria.client.disputes.values import Stakes
from noria.market.requester.verification.claim_checks import is_signed_by
from noria.market.requester.verification.evidence import Evidence
from noria.primitives.times import format_time
from noria.work.units.ids import blob_id, unit_id


def unit_problem(evidence: Evidence, rules: CourtRules, *, is_pinned: bool) -> str:
    """Return why no jury can judge this evidence; empty if one can."""
    if evidence.receipt.job < rules.since:
        return "the job is older than the court's current rules"
    if evidence.has_folder:
        return "jurors do not have the files that it reads"
    if not is_pinned:
        return "jurors run only the programs that the network pins"
    if evidence.input_bytes > ASK_BYTES_MAX:
        return f"its input has {evidence.input_bytes:,} bytes, and the court takes at most {ASK_BYTES_MAX:,}"
    if evidence.input is None:
        return "jurors cannot read the input of a confidential job"
    if evidence.fuel_limit > rules.fuel_limit_max:
        return f"its fuel limit is {evidence.fuel_limit:,}, and jurors run at most {rules.fuel_limit_max:,}"
    return "" if _is_intact(evidence, evidence.input) else "the evidence in the journal is damaged"


def bond_problem(stakes: Stakes) -> str:
    """Return why the miner cannot pay now."""
    if stakes.is_limited:
        return f"the miner has reached its limit of penalties until {format_time(stakes.rules.period_end)}"
    return "the miner has too little bond"


def _is_intact(evidence: Evidence, unit_input: bytes) -> bool:
    receipt = evidence.receipt
    unit = unit_id(evidence.program, blob_id(unit_input), evidence.fuel_limit)
    return is_signed_by(receipt, evidence.signature, receipt.miner) and unit == receipt.unit_id
