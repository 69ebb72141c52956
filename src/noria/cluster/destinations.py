"""How an offer's features say which destinations a machine's jails may reach."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from noria.jail.connections.destinations import (
    ENTRIES_MAX,
    AllowList,
    InvalidDestination,
    parse_destinations,
)

PREFIX: Final = "connect:"


def connect_features(allowed: AllowList) -> frozenset[str]:
    """Return the features for the destinations that a machine's owner allows.

    The owner may *pin* a destination to an address, as in ``db.lab.example:5432=10.0.0.5``. The features hold
    only the names and ports, so the miner does not learn such addresses.
    """
    return frozenset(f"{PREFIX}{entry}" for entry in allowed.entries)


def allowed_by(features: Iterable[str]) -> AllowList:
    """Return the list in untrusted features. A malformed or overlong one allows nothing."""
    entries = [each.removeprefix(PREFIX) for each in features if each.startswith(PREFIX)]
    # An offer may have thousands of features, and parsing them all would hold up the fleet's loop.
    if len(entries) > ENTRIES_MAX:
        return AllowList()
    try:
        return AllowList(parse_destinations(entries))
    except InvalidDestination:
        return AllowList()
