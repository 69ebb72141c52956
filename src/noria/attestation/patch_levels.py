"""Whether a valid quote's machine is patched well enough to be trusted.

A status alone does not say so. It refers to one *TCB evaluation*, a numbered set of Intel's requirements,
and it may depend on defences in the enclave's own code, which its advisories name.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

from noria.attestation.quotes import ACCEPTED_STATUSES, Claims
from noria.primitives.text import mask_unprintable

SIMULATED_ADVISORY: Final = "SIMULATED-SA-00001"
MITIGATED_ADVISORIES: Final = frozenset({"INTEL-SA-00615", "INTEL-SA-00657", SIMULATED_ADVISORY})
"""Gramine defends against the first two when it accesses the host's memory. Intel never names the third."""
EVALUATIONS: Final = ((1_788_220_800, 22),)
"""A Unix time from which Intel's early collateral has had at least this number: 22 since 2026-09-01."""


@dataclass(frozen=True, slots=True)
class Shortfall:
    """The reason why a machine is not acceptable.

    `setting` is the key of a rule that could accept it, and `value` the number that would, if it takes one.
    """

    setting: str
    reason: str
    value: int | None = None

    def __str__(self) -> str:
        if self.value is None:
            return self.reason
        return f"{self.reason} (a rule with `{self.setting} = {self.value}` accepts it)"


def newest_evaluation(claims: Claims) -> int:
    """Return the newest evaluation that this release knows to have existed when the collateral was issued."""
    if claims.simulated:
        return 0
    return max((number for since, number in EVALUATIONS if since <= claims.issued), default=0)


def find_shortfall(
    claims: Claims,
    *,
    statuses: Collection[str] = ACCEPTED_STATUSES,
    advisories: Collection[str] | None = None,
    min_evaluation: int | None = None,
) -> Shortfall | None:
    """Return the first reason to refuse a machine, if any. The parameters are those of `EnclaveRule`."""
    if claims.status not in statuses:
        return Shortfall("statuses", f"the machine has the status {claims.status}")
    needs_hardening = "SWHardeningNeeded" in claims.status
    if needs_hardening and not claims.advisories:
        return Shortfall("statuses", f"the machine has the status {claims.status}, but no advisory says why")
    # Whoever accepts one of the other statuses accepts that advisories apply.
    if needs_hardening or claims.status == "UpToDate" or advisories is not None:
        exposed = sorted(set(claims.advisories) - MITIGATED_ADVISORIES - set(advisories or ()))
        if exposed:
            names = mask_unprintable(", ".join(exposed)[:300])
            return Shortfall("advisories", f"the enclave has no defence against {names}")
    required = newest_evaluation(claims) if min_evaluation is None else min_evaluation
    if claims.evaluation < required:
        return Shortfall(
            "min_evaluation",
            f"the status comes from Intel's TCB evaluation {claims.evaluation}, not {required} or later, "
            "so the machine may lack newer patches",
            claims.evaluation,
        )
    return None


def describe_level(claims: Claims) -> str:
    """Return a machine's status with its evaluation, and the reason if a default rule refuses it."""
    text = f"{claims.status} in TCB evaluation {claims.evaluation}"
    shortfall = find_shortfall(claims)
    return f"{text} (confidential jobs refuse this by default: {shortfall})" if shortfall else text
