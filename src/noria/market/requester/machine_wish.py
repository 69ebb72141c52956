"""The machines on which the user wants a native call to run."""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from noria.primitives.types import Address


class MachineWish(msgspec.Struct, frozen=True):
    """The machines that a call may use. It stays with the requester, so it is no part of a unit's id.

    Attributes
    ----------
    miners
        The call runs only on these; on any if there are none. Names have been bound to addresses before.
    labels
        The machine must have all of these. Labels are read from its latest offer, because they may change.
    """

    miners: frozenset[Address] = frozenset()
    labels: frozenset[str] = frozenset()

    def lack(self, miner: Address, labels: Collection[str] | None) -> str:
        """Say why a machine is not wanted; empty if it may be. Its `labels` are None if they are unknown."""
        if self.miners and miner not in self.miners:
            return "is not among the call's miners"
        if labels is not None and (missing := self.labels.difference(labels)):
            return f"lacks the label {min(missing)} (it has {', '.join(labels) or 'none'})"
        return ""
