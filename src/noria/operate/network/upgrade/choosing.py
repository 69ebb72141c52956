"""Chooses a node's new schedule from the user's wish and the other nodes' schedules."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.forks import MAX_TIMESTAMP_SECONDS
from noria.execution.spec.upgrades import cancelled, missing_forks, scheduled, upgrades_of
from noria.operate.reports import Report
from noria.primitives.errors import OperationError
from noria.primitives.times import format_duration, format_iso_time


@dataclass(frozen=True, slots=True)
class ScheduleChange:
    """A chain's specification before and after an upgrade. They are equal if nothing had to change."""

    before: ChainSpec
    after: ChainSpec


def with_time(
    own: ChainSpec, newest_seconds: int, others: Mapping[str, ChainSpec], seconds: int
) -> ChainSpec:
    """Return the schedule for ``--at``: the commonest one that ends at that time, or else a new one.

    `newest_seconds` is the time of the node's newest block.
    """
    complete = [spec for spec in (*others.values(), own) if not missing_forks(spec)]
    if named := Counter(spec for spec in complete if spec.forks[-1][1] == seconds):
        return named.most_common(1)[0][0]
    if missing_forks(own):
        return scheduled(own, seconds, newest_seconds)
    upgrades = upgrades_of(own)
    # The last upgrade moves even if it has begun: this node may have been the only one with its time.
    return scheduled(own, seconds, min(newest_seconds, upgrades[-1].seconds - 1)) if upgrades else own


def agreed(own: ChainSpec, others: Mapping[str, ChainSpec], default_seconds: int) -> ChainSpec:
    """Return the schedule that contains all others, with any missing forks at the default time.

    Raises
    ------
    OperationError
        If the schedules contradict each other. The message lists them.
    """
    specs = {"this machine": own, **others}
    upgrades = {name: upgrades_of(spec) for name, spec in specs.items()}
    longest = max(specs, key=lambda name: len(specs[name].forks))
    if any(each != upgrades[longest][: len(each)] for each in upgrades.values()):
        listed = "; ".join(
            f"{name} has {'+'.join(each[-1].names)} at {format_iso_time(each[-1].seconds)}"
            for name, each in upgrades.items()
            if each
        )
        raise OperationError(
            f"the schedules differ ({listed}): agree on one time, and pass it with --at on each machine"
        )
    spec = specs[longest]
    if not missing_forks(spec):
        return spec
    return scheduled(spec, max([default_seconds, *dict(spec.forks).values()]), MAX_TIMESTAMP_SECONDS)


def without_coming(own: ChainSpec, newest_seconds: int) -> ChainSpec:
    """Return the schedule for ``--cancel``, or raise `OperationError` if the last upgrade has begun."""
    upgrades = upgrades_of(own)
    if upgrades and upgrades[-1].seconds <= newest_seconds:
        raise OperationError(
            f"there is nothing to cancel: the chain has blocks since {upgrades[-1]}. If the other nodes chose"
            " another time, pass that with --at"
        )
    return cancelled(own, newest_seconds)


def report_outcome(before: ChainSpec, after: ChainSpec, report: Report, *, cancel: bool) -> None:
    """Report what a command has achieved, and what a newly scheduled fork asks of other programs."""
    report("info", _outcome(before, after, cancel=cancel))
    if set(missing_forks(before)) - set(missing_forks(after)):
        report(
            "warning",
            "update Noria before that time on all laptops and child chains' nodes too: an operator that does"
            " not know a fork can lose its bond",
        )


def _outcome(before: ChainSpec, after: ChainSpec, *, cancel: bool) -> str:
    """Say in one sentence what a command has achieved."""
    old = upgrades_of(before)
    new = upgrades_of(after)
    if cancel:
        gone = " and ".join(map(str, old[len(new) :]))
        return f"{after.name} no longer has {gone}." if gone else f"{after.name} has no fork to cancel."
    if not new:
        return f"{after.name} has had all forks of this version since its start."
    left = new[-1].seconds - time.time()
    return f"{after.name} has {new[-1]}, {f'in {format_duration(left)}' if left > 0 else 'which has passed'}."
