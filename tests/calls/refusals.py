"""The cases in which Noria may say what stayed behind, instead of giving a forked process's result."""

import re

from tests.calls.cases import Case

REFUSALS: dict[str, dict[str, str]] = {
    "native": {},
    "sandbox": {},
}
"""For each tier, patterns for the names of cases, each with its reason."""


def may_be_told(tier: str, case: Case) -> bool:
    return any(re.search(pattern, case.name) for pattern in REFUSALS[tier])
