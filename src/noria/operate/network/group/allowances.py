"""What is left of the invitation that a machine uses, and of those that it has issued."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from noria.account.providers.saved_network import GroupNetwork
from noria.market.sponsorship import Sponsor
from noria.node.group.errors import GroupError, NoAnswer
from noria.node.group.invitation import GroupKeys, Invitation
from noria.node.group.inviter import Inviter
from noria.node.group.issued import FILE, IssuedInvitations, id_of
from noria.operate.network.group.folder import command_for
from noria.primitives.amounts import short_amount
from noria.primitives.text import one_line
from noria.primitives.times import format_time

NOTICE_SECONDS: Final = 21 * 86_400
"""Status advises an extension this long before an expiry, which outlasts a holiday, and as long after it."""
NOTICE_PART: Final = 10
"""It also does so for the last tenth of an allowance. By default, that pays 64 cores for six weeks."""
ANSWER_SECONDS: Final = 3.0
"""An issuer is often off, and must not hold up a status."""
SHOWN_MAX: Final = 3
"""A status stays short, because `noria network invite --list` shows all invitations."""


@dataclass(frozen=True, slots=True)
class Remainder:
    """An invitation's expiry in Unix seconds, and the wei that it can still pay and has paid."""

    expires: int
    left: int
    used: int

    @property
    def is_ending(self) -> bool:
        """Whether it is time for an extension."""
        return self.expires < time.time() + NOTICE_SECONDS or NOTICE_PART * self.left <= self.left + self.used

    def describe(self, name: str, advice: str) -> str:
        """Return a sentence about the invitation `name`, and the advice if it is ending."""
        state = "expired at" if self.expires <= time.time() else f"has {short_amount(self.left)} left until"
        text = f"{name} {state} {format_time(self.expires)}."
        return f"{text} {advice}" if self.is_ending else text


async def held_lines(sponsor: Sponsor | None, *, is_member: bool) -> list[str]:
    """Ask the issuer of this machine's invitation, and describe its answer."""
    if sponsor is None:
        return []
    name = id_of(sponsor.key)
    try:
        async with asyncio.timeout(ANSWER_SECONDS):
            remainder = await _ask(sponsor)
    except (NoAnswer, TimeoutError):
        problem = f"The rest of your invitation {name} is unknown, because its issuer does not answer."
    except GroupError as error:
        problem = one_line(f"Your invitation {name} does not pay: {error}.")
    else:
        advice = f"Ask its issuer to run `noria network invite --extend {name}`."
        return [remainder.describe(f"Your invitation {name}", advice)]
    # A member's own account pays first, and it keeps the line with which it joined for ever.
    return [] if is_member else [problem]


async def allowance_left(network: GroupNetwork) -> int | None:
    """Return the wei that this machine's invitation can pay now; None on a member that pays for itself."""
    if network.sponsor is not None:
        with suppress(GroupError, TimeoutError):
            async with asyncio.timeout(ANSWER_SECONDS):
                remainder = await _ask(network.sponsor)
            if remainder.expires > time.time():
                return remainder.left
    return 0 if network.own_sponsor is None else None


async def _ask(sponsor: Sponsor) -> Remainder:
    url = urlsplit(sponsor.urls[0])
    async with Inviter(Invitation(url.hostname or "", url.port or 0, ""), GroupKeys(sponsor.key)) as issuer:
        if (found := issuer.welcome.admission) is None:
            raise NoAnswer("the issuer names no terms")
    return Remainder(found.expires, int(found.left_wei), int(found.used_wei))


def issued_lines(folder: Path) -> list[str]:
    """Describe those of a member's invitations that have paid, the most urgent first."""
    try:
        issued = IssuedInvitations(folder).all() if (folder / FILE).exists() else []
    except GroupError as error:
        return [f"This member's invitations are unknown: {error}."]
    found = [
        (each, Remainder(each.expires, each.left or 0, each.used))
        for each in issued
        if each.used and each.expires is not None and time.time() < each.expires + NOTICE_SECONDS
    ]
    found.sort(key=lambda pair: (pair[0].has_expired, not pair[1].is_ending, pair[1].expires))
    lines = []
    for each, remainder in found[:SHOWN_MAX]:
        name = f"Invitation {each.id} ({one_line(each.note)})" if each.note else f"Invitation {each.id}"
        command = command_for(f"invite --extend {each.id}", folder)
        lines.append(remainder.describe(name, f"Extend it with {command}."))
    if len(found) > SHOWN_MAX:
        lines.append(f"See {len(found) - SHOWN_MAX} more with {command_for('invite --list', folder)}.")
    return lines
