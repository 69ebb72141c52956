"""Whether a miner's offer shows that its owner allows the destinations of a call."""

from __future__ import annotations

from collections.abc import Sequence

from noria.jail.connections.destinations import AllowList, parse_destinations
from noria.market.messages import NativeOffer


def consent_lack(machine: NativeOffer, connect: Sequence[str]) -> str:
    """Say which of a user's entries an offer does not allow; empty if it allows all.

    Silence is no consent: an offer allows only what it repeats from the request and does not call missing.
    """
    if not connect:
        return ""
    unconfirmed = _granted(machine).missing(connect)
    if not unconfirmed:
        return ""
    names = ", ".join(map(str, unconfirmed))
    if machine.missing:
        return f"does not allow {names} (its owner allows destinations with --native-connect)"
    return (
        f"has not agreed to {names} (a detached job has hired it for another list: run the script again "
        "while the miner is online)"
    )


def _granted(machine: NativeOffer) -> AllowList:
    return AllowList(parse_destinations(set(machine.connect) - set(machine.missing)))
