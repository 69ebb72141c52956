"""What the hosts' answers tell an owner, and how an update names the version on which it was decided."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

import msgspec

from noria.hosting.heads import Certificate, Roots
from noria.hosting.hub.views import App
from noria.hosting.messages import Status
from noria.hosting.version import Update
from noria.primitives.types import Address, Hash32


@dataclass(frozen=True, slots=True)
class Survey:
    """The hosts' answers to one request for their status, and what the owner may conclude from them.

    `faults` says for each other host why it gave no answer.

    Attributes
    ----------
    confirmed, shown
        The newest confirmed head among the answers, and its update. A lone host may have been dropped long
        ago, so these prove only that such a version has existed. Decisions use `update`.
    is_updating
        Whether an answering host has signed a later update, and has not seen it confirmed.
    forgetful
        How many of the term's members answer without any head although one is confirmed, as after the loss
        of a disk.
    """

    answers: dict[Address, Status]
    faults: dict[Address, str]
    confirmed: Certificate | None
    shown: Update | None
    is_updating: bool = False
    forgetful: int = 0

    @property
    def witnesses(self) -> int:
        """How many hosts answer, and still know what they have signed."""
        return len(self.answers) - self.forgetful

    @property
    def is_known(self) -> bool:
        """Whether the answers tell the present version, or that there is none.

        Every head has at least two of the three hosts as members, so one of any two hosts has signed the
        newest. If that head is an unconfirmed update there, the silent host may have confirmed it.
        """
        return not self.faults or (self.witnesses > 1 and not self.is_updating)

    @property
    def update(self) -> Update | None:
        """The present version. It is None if there is none, and also unless it `is_known`."""
        return self.shown if self.is_known else None

    @property
    def is_blank(self) -> bool:
        """Whether no host can hold a version or a state."""
        return not self.faults and self.shown is None

    @property
    def tells_kind(self) -> bool:
        """Whether `is_native` can be relied on. A lease keeps its kind, so any signed update tells it."""
        return self.shown is not None or self.is_known

    @property
    def is_native(self) -> bool:
        """Whether the application is known to be a native service."""
        return self.shown is not None and self.shown.is_native

    @property
    def latest(self) -> Certificate | None:
        """The newest head that may be confirmed."""
        return self.confirmed and _signed_by_all(self.answers, self.confirmed)

    @property
    def roots(self) -> Roots | None:
        """The folders of the `latest` head."""
        return latest.head.roots if (latest := self.latest) else None

    @property
    def problem(self) -> str:
        """The distinct reasons why hosts gave no answer."""
        return "; ".join(sorted(set(self.faults.values()))) or "it has no version yet"


@dataclass(frozen=True, slots=True)
class BaseVersion:
    """The version on which an update was decided: its `number` in a `lease`. By default there is none.

    The update gets the next number, and the owner's signature covers the lease. Hosts obey
    only a number above their present one, so they refuse the update after any other. The owner must
    therefore never give it a higher number when it learns of another version.

    A restore names the lease that it has `dismissed`, which a reorganisation can show again for some blocks.
    """

    lease: Hash32 | None = None
    number: int = 0
    dismissed: Hash32 | None = None

    @classmethod
    def of(cls, app: App, survey: Survey) -> BaseVersion:
        """Return the present version of a survey that `is_known`."""
        return cls(app.lease, survey.update.number) if survey.update else cls()

    def next_number(self, app: App, survey: Survey) -> int | None:
        """Return the update's number, or None if another version or a restore has come first."""
        is_overtaken = survey.shown is not None and survey.shown.number > self.number
        return None if is_overtaken or self.lease not in (None, app.lease) else self.number + 1


def pending_head(status: Status) -> Certificate | None:
    """Return the unchecked head that a host says it has signed after its confirmed one."""
    with suppress(msgspec.DecodeError, RecursionError):
        return msgspec.msgpack.decode(status.pending, type=Certificate)
    return None


def _signed_by_all(answers: Mapping[Address, Status], confirmed: Certificate) -> Certificate:
    """Return a later head that all answering members have signed or continued, or else `confirmed`.

    The silent members may have confirmed that head, and released its response, without their knowledge.
    """
    members = [host for host in confirmed.head.members if host in answers]
    signed = []
    for host in members:
        found = pending_head(answers[host])
        is_in_lease = found is not None and found.head.lease == confirmed.head.lease
        if found and is_in_lease and found.has(host) and found.has(found.head.members[0]):
            signed.append(found)
    first = min(signed, key=lambda each: each.head.counter, default=confirmed)
    agree = sum(first.head.hash in (each.head.hash, each.head.parent) for each in signed)
    return first if agree == len(members) and first.head.counter > confirmed.head.counter else confirmed
