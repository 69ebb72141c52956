"""Which patch levels a rule accepts, and which collateral a miner offers."""

import time
from dataclasses import replace
from types import SimpleNamespace

import pytest

from noria import EnclaveRule
from noria.attestation.download import CollateralUnavailable
from noria.attestation.patch_levels import EVALUATIONS, describe_level
from noria.attestation.quotes import TEST_ROOT, verify_quote
from noria.attestation.simulator import SimulatedMachine
from noria.enclave.collateral_cache import OLD_COLLATERAL, CollateralCache
from noria.market.enclaves.evidence import EnclaveRejected, Objection, apply_rule

SINCE, NEWEST = EVALUATIONS[-1]
LVI, MMIO, PLUNDERVOLT = "INTEL-SA-00334", "INTEL-SA-00615", "INTEL-SA-00289"
HARDENING, BOTH = "SWHardeningNeeded", "ConfigurationAndSWHardeningNeeded"


def claims_of(status="UpToDate", advisories=None, evaluation=NEWEST, issued=SINCE):
    """The claims of a genuine machine."""
    machine = SimulatedMachine(status=status, advisories=advisories)
    collateral = machine.collateral(issued, evaluation=evaluation)
    claims = verify_quote(machine.quote(bytes(64)), collateral, issued, root=TEST_ROOT)
    return replace(claims, simulated=False)


def objection(claims, at=SINCE, **settings):
    enclave = SimpleNamespace(claims=claims, verified_at=at)
    try:
        apply_rule(EnclaveRule(anybody=True, codes=[claims.code], **settings), enclave)
    except EnclaveRejected as rejection:
        return rejection.objection
    return None


@pytest.mark.parametrize(
    ("status", "advisories", "settings", "expected"),
    [
        (HARDENING, (MMIO, "INTEL-SA-00657"), {}, None),
        (HARDENING, (LVI, MMIO), {}, Objection.EXPOSED),
        (HARDENING, (LVI, MMIO), {"advisories": [LVI.lower()]}, None),
        (HARDENING, (), {}, Objection.OTHER_STATUS),
        ("UpToDate", ("INTEL-DOC-10001",), {}, Objection.EXPOSED),
        (BOTH, (PLUNDERVOLT, LVI), {"statuses": [BOTH], "advisories": [PLUNDERVOLT]}, Objection.EXPOSED),
        (BOTH, (PLUNDERVOLT, MMIO), {"statuses": [BOTH], "advisories": [PLUNDERVOLT]}, None),
        ("OutOfDate", (LVI,), {"statuses": ["OutOfDate"]}, None),
        ("OutOfDate", (LVI,), {"statuses": ["OutOfDate"], "advisories": []}, Objection.EXPOSED),
    ],
)
def test_a_status_counts_only_with_mitigated_or_accepted_advisories(status, advisories, settings, expected):
    assert objection(claims_of(status, advisories), **settings) is expected


def test_a_status_counts_only_in_a_recent_evaluation():
    old = claims_of(evaluation=NEWEST - 1)
    assert objection(claims_of()) is None
    assert objection(old) is objection(claims_of(), min_evaluation=NEWEST + 1) is Objection.OUT_OF_DATE
    assert objection(old, min_evaluation=NEWEST - 1) is None
    assert (
        f"may lack newer patches (a rule with `min_evaluation = {NEWEST - 1}` accepts it)"
        in describe_level(old)
    )
    # An old receipt is judged by the evaluations of its own time.
    assert describe_level(claims_of(evaluation=17, issued=1_750_000_000)) == "UpToDate in TCB evaluation 17"


def test_only_a_rule_that_says_so_limits_the_age_of_collateral():
    claims, week = claims_of(), 7 * 86_400
    assert objection(claims, SINCE + 4 * week) is None
    assert objection(claims, SINCE + week, max_collateral_days=7) is None
    assert objection(claims, SINCE + week + 1, max_collateral_days=7) is Objection.OLD_COLLATERAL


class Source:
    """A host whose early collateral gives the status `early`, or is unavailable."""

    root = TEST_ROOT

    def __init__(self, early, standard="UpToDate"):
        self.early, self.standard = early, standard

    def collateral(self, quote, *, early):
        if (status := self.early if early else self.standard) is None:
            raise CollateralUnavailable("HTTP 404")
        return SimulatedMachine(status=status).collateral(evaluation=22 if early else 20)


async def offered(cache):
    quote = SimulatedMachine().quote(bytes(64))
    assert await cache.refresh(quote)
    return cache.verify(quote, cache.data).evaluation


@pytest.mark.parametrize(
    ("source", "evaluation", "problem"),
    [
        (Source("UpToDate"), 22, ""),
        (Source("UpToDate", None), 22, ""),
        (Source(None), 20, ""),
        (Source("OutOfDate"), 20, "only rules with `min_evaluation = 20`"),
        (Source("Revoked"), 20, "early collateral"),
        (Source("OutOfDate", "OutOfDate"), 22, "most requesters refuse"),
    ],
)
async def test_a_miner_offers_early_collateral_unless_only_the_standard_one_helps(
    source, evaluation, problem
):
    cache = CollateralCache(source, time.time)
    assert await offered(cache) == evaluation
    assert problem in cache.problem if problem else not cache.problem


async def test_an_outage_does_not_replace_early_collateral_with_older_requirements():
    source, now = Source("UpToDate"), time.time()
    cache = CollateralCache(source, lambda: now)
    await offered(cache)
    source.early, now = None, now + 86_400
    assert await offered(cache) == 22
    assert "will retry" in cache.problem


async def test_a_miner_offers_old_collateral_and_says_who_refuses_it():
    cache = CollateralCache(Source("UpToDate"), lambda: time.time() + 8 * 86_400)
    assert await offered(cache) == 22
    assert cache.problem == OLD_COLLATERAL
