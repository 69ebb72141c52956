"""Upgrades: the forks that a chain adopts together after genesis, and changes of their schedule."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import groupby, zip_longest
from typing import Final

import msgspec

from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.checks import SpecError
from noria.execution.spec.forks import CHILDREN, ENCLAVES, FORKS, ORACLE, REPAIRS, Schedule
from noria.execution.spec.hub_parameters import GROUP_HUB, LOCAL_HUB, MAIN_HUB
from noria.execution.spec.oracle_parameters import GROUP_ORACLE, LOCAL_ORACLE, MAIN_ORACLE
from noria.primitives.hashes import blake3
from noria.primitives.times import format_time
from noria.primitives.types import ZERO_HASH, Hash32

UPGRADE_TAG: Final = b"noria/upgrade/1"
LOCAL_KINDS: Final = (b"noria-devnet", b"noria-dev")
"""The ``extra_data`` in the genesis of a local network and of a development chain."""
_SETTINGS: Final = {
    b"noria-group": (GROUP_HUB, GROUP_ORACLE),
    **dict.fromkeys(LOCAL_KINDS, (LOCAL_HUB, LOCAL_ORACLE)),
}
"""The settings that a new chain of each kind has, by the ``extra_data`` of its genesis."""


@dataclass(frozen=True, slots=True)
class Upgrade:
    """The forks `names`, which begin at the Unix time `seconds`.

    `digest` covers their time, contracts and settings, and those of all earlier upgrades.
    """

    seconds: int
    names: tuple[str, ...]
    digest: Hash32

    def __str__(self) -> str:
        *others, last = self.names
        names = f"forks {', '.join(others)} and {last}" if others else f"fork {last}"
        return f"the {names} at {format_time(self.seconds)}"


def has_strangers(spec: ChainSpec, timestamp: int) -> bool:
    """Return whether hosts distrust each other in a block with this time.

    They do from the fork ``repairs`` on, except in a group and on a local or development network.
    """
    return spec.extra_data not in _SETTINGS and spec.is_active(REPAIRS, timestamp)


def upgrades_of(spec: ChainSpec) -> tuple[Upgrade, ...]:
    """Return a chain's upgrades, oldest first (protocol 8)."""
    later = [fork for fork in spec.engine_forks() if fork["time"] > spec.timestamp]
    found = []
    digest = ZERO_HASH
    for seconds, group in groupby(later, key=lambda fork: fork["time"]):
        forks = list(group)
        digest = blake3(UPGRADE_TAG + digest + msgspec.json.encode(forks, order="sorted"))
        found.append(Upgrade(seconds, tuple(fork["name"] for fork in forks), digest))
    return tuple(found)


def first_difference(one: Sequence[Upgrade], other: Sequence[Upgrade]) -> int | None:
    """Return the time from which two schedules give different rules, or None if they are equal."""
    for pair in zip_longest(one, other):
        if pair[0] != pair[1]:
            return min(upgrade.seconds for upgrade in pair if upgrade is not None)
    return None


def missing_forks(spec: ChainSpec) -> tuple[str, ...]:
    """Return the forks that this version knows and the specification does not name."""
    return tuple(FORKS)[len(spec.forks) :]


def scheduled(spec: ChainSpec, seconds: int, after_seconds: int) -> ChainSpec:
    """Return a specification in which all missing forks, and all after `after_seconds`, begin at `seconds`.

    A missing fork gets the settings that a new chain of the same kind has.

    Raises
    ------
    SpecError
        If the time is not after genesis and the earlier forks, or the chain's parameters rule a fork out.
    """
    if seconds <= spec.timestamp:
        raise SpecError(
            f"{format_time(seconds)} is not after the chain's start at {format_time(spec.timestamp)}:"
            " choose a later time"
        )
    kept = _until(spec, after_seconds)
    missing = missing_forks(spec)
    hub, oracle = _SETTINGS.get(spec.extra_data, (MAIN_HUB, MAIN_ORACLE))
    return replace(
        spec,
        forks=(*kept, *((name, seconds) for name in tuple(FORKS)[len(kept) :])),
        hub=hub if CHILDREN in missing else spec.hub,
        oracle=oracle if ORACLE in missing else spec.oracle,
    )


def cancelled(spec: ChainSpec, after_seconds: int) -> ChainSpec:
    """Return a specification without the forks after a time, and without their settings."""
    kept = _until(spec, after_seconds)
    names = dict(kept)
    return replace(
        spec,
        forks=kept,
        hub=spec.hub if CHILDREN in names else MAIN_HUB,
        oracle=spec.oracle if ORACLE in names else MAIN_ORACLE,
        enclave_root=spec.enclave_root if ENCLAVES in names else None,
        simulated_enclaves=spec.simulated_enclaves and ENCLAVES in names,
    )


def _until(spec: ChainSpec, seconds: int) -> Schedule:
    return tuple(fork for fork in spec.forks if fork[1] <= max(seconds, spec.timestamp))
