"""Read the option ``connect`` of `NativeExecutor`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeAlias

from noria.jail.connections.destinations import AllowList, InvalidDestination, parse_destinations
from noria.primitives.errors import InvalidOption

Entries: TypeAlias = str | Iterable[str]
"""Destinations as a user writes them: a list, or one string with commas."""


def user_entries(connect: Entries | None) -> tuple[str, ...]:
    """Return the entries for a call's header, or raise `InvalidOption`."""
    try:
        return tuple(map(str, parse_destinations(() if connect is None else connect)))
    except InvalidDestination as error:
        raise InvalidOption("connect", f"is invalid, because {error}") from None


def require_narrower(view: tuple[str, ...], job: tuple[str, ...]) -> None:
    """Raise `InvalidOption` unless the list for which a job hires its miners covers that of a view."""
    if missing := AllowList.parse(job).missing(view):
        raise InvalidOption(
            "connect",
            f"of a view can only narrow the list for which the miners are hired: add {missing[0]} to "
            "NativeExecutor(connect=...)",
        )


def owner_list(connect: Entries | None) -> AllowList:
    """Return a local executor's list, or raise `InvalidOption`. Its user owns the machine, and so may pin."""
    try:
        return AllowList.parse(() if connect is None else connect)
    except InvalidDestination as error:
        raise InvalidOption("connect", f"is invalid, because {error}") from None
