"""What a host does about a service, as functions of what it knows. They use no clock and no I/O."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import Annotated, Final

from msgspec import Meta, Struct

from noria.hosting.heads import Roots, Word
from noria.hosting.services.host.intervals import ServiceIntervals
from noria.hosting.services.messages import Copied
from noria.hosting.services.settings import Visitors
from noria.hosting.version import Update

PORTS_NAMED_MAX: Final = 8


class HoldAction(Enum):
    """What the supervisor does to the jail while a hold applies.

    `CLOSE` ends the jail. `PAUSE` suspends all its processes. `STOP` ends only the server and the schedules,
    so that the owner's commands can still run.
    """

    CLOSE = auto()
    PAUSE = auto()
    STOP = auto()


@dataclass(frozen=True, slots=True)
class ServiceHold:
    """A reason why the leader must not serve now, with its effect on the jail and its HTTP status.

    If it `is_brief`, it normally ends within seconds, so visitors wait for that and are not refused at once.
    """

    action: HoldAction
    status: int
    reason: str
    is_brief: bool = False


FROZEN: Final = ServiceHold(HoldAction.CLOSE, 402, "the service's budget is used up: its owner can top it up")
HALTED: Final = ServiceHold(
    HoldAction.CLOSE, 503, "the owner is restarting, closing or restoring the service"
)
SPENT: Final = ServiceHold(
    HoldAction.PAUSE, 429, "the service has used its allowance, and pauses for about 15 minutes"
)
FENCED: Final = ServiceHold(
    HoldAction.PAUSE, 503, "the running host has no word from the other hosts", is_brief=True
)
UNCONFIRMED: Final = ServiceHold(
    HoldAction.PAUSE, 503, "the other hosts have not confirmed the use", is_brief=True
)


@dataclass(frozen=True, slots=True)
class HoldConditions:
    """The facts from which `holds_of` derives a service's holds.

    Attributes
    ----------
    may_serve
        Whether the leader holds a promise, so that no other host can have taken over.
    is_frozen, is_halted
        Whether the escrow is too low, and whether the owner has ordered a stop.
    is_spent, is_unconfirmed
        Whether the allowance is used up, and whether over 2 % of a day's allowance has been used that no
        confirmed head records. A new leader would not know of that use, and would grant it again.
    refusal, copy_problem
        Why this machine will not run the version, and why copies have failed for too long.
    """

    may_serve: bool = True
    is_frozen: bool = False
    is_halted: bool = False
    is_spent: bool = False
    is_unconfirmed: bool = False
    refusal: str = ""
    copy_problem: str = ""


def holds_of(facts: HoldConditions) -> list[ServiceHold]:
    """Return all holds that apply. Visitors are told the first, so lasting ones precede brief ones."""
    uncopied = f"the server is stopped until its data can be copied: {facts.copy_problem}"
    candidates = (
        (facts.is_frozen, FROZEN),
        (facts.refusal, ServiceHold(HoldAction.CLOSE, 503, facts.refusal)),
        (facts.is_halted, HALTED),
        (facts.is_spent, SPENT),
        (facts.copy_problem, ServiceHold(HoldAction.STOP, 503, uncopied)),
        (not facts.may_serve, FENCED),
        (facts.is_unconfirmed, UNCONFIRMED),
    )
    return [hold for applies, hold in candidates if applies]


class DataOrigin(Struct, frozen=True):
    """The stored record of the lease, the version and the states from which a host's ``/data`` descends.

    Attributes
    ----------
    update
        The encoded update from whose version it was laid out.
    states
        The last confirmed state that it descends from, and then the copies that were proposed since.
    """

    lease: Word
    update: bytes
    states: Annotated[tuple[Word, ...], Meta(min_length=1)]


class DataFit(Enum):
    """How a host's ``/data`` relates to the confirmed head.

    `CURRENT` data continues the confirmed state on the confirmed version, so a server may use it. `OUTDATED`
    data continues that state on an older version, and must be copied and laid out again. `FOREIGN` data
    belongs to a history that a takeover or a restore has replaced, and must be set aside.
    """

    CURRENT = auto()
    OUTDATED = auto()
    FOREIGN = auto()


def is_replaced(origin: DataOrigin, lease: bytes, updates: Sequence[Update]) -> bool:
    """Return whether the owner has restored a state since the layout, even the very same one."""
    number = Update.decode(origin.update).number
    return origin.lease != lease or any(each.state and each.number > number for each in updates)


def fit_of(origin: DataOrigin, lease: bytes, roots: Roots, updates: Sequence[Update]) -> DataFit:
    """Compare ``/data`` with the confirmed roots and the latest updates."""
    if roots.state not in origin.states or is_replaced(origin, lease, updates):
        return DataFit.FOREIGN
    return DataFit.CURRENT if origin.update == roots.update else DataFit.OUTDATED


def may_propose(
    answers: Sequence[Copied], waited: float, failing: float, intervals: ServiceIntervals
) -> bool:
    """Return whether the leader proposes a copy, given the followers' answers to `Prepare`.

    The copy has `waited` so many seconds, and the first follower reported a problem `failing` seconds ago.
    A follower that then does not sign within a minute is dropped, so the leader normally waits for all. But
    one that cannot take the copy, as with a full disk, would stop the server after `copy_failure`, although
    its death would be harmless. The leader goes on without it early enough, if the other follower remains.
    """
    lacking = [each for each in answers if not each.is_done]
    if not lacking:
        return True
    if len(lacking) == len(answers):
        return False
    has_failed = bool(lacking[0].problem) and failing >= intervals.standby_failure
    return has_failed or waited >= intervals.copy_failure / 2


def choose_port(wanted: int, ports: Sequence[int]) -> tuple[int, str]:
    """Return the server's port among those that are open, or 0 and the reason."""
    ports = sorted(set(ports))
    names = ", ".join(map(str, ports[:PORTS_NAMED_MAX]))
    if not ports:
        return 0, "the server has opened no TCP port yet: it may be slow, or its command starts no server"
    if wanted and wanted not in ports:
        return 0, f"the server listens on {names}, but not on {wanted}: correct --port"
    if not wanted and len(ports) > 1:
        return 0, f"the server listens on several ports ({names}): choose one with --port"
    return wanted or ports[0], ""


def may_visit(visitors: Visitors, *, is_owner: bool, is_member: bool) -> bool:
    """Return whether an account's login is accepted. A public service also takes visitors without one."""
    return is_member and (is_owner or visitors != "owner")


def is_due(seconds: int, since: float, now: float) -> bool:
    """Return whether the Unix time has reached a multiple of `seconds` after `since`."""
    return now // seconds > since // seconds
