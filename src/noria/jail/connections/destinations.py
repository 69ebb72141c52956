"""The lists of destinations: those that a user's work needs, and those that a machine's owner allows.

An entry is ``NAME[:PORT]``, and ``*.NAME`` covers subdomains of any depth, but not the name itself. An owner
may append ``=HOST[:PORT]`` to an exact name. The rules for addresses do not apply to such a pin.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_address
from typing import Final, Self, TypeAlias

from noria.primitives.errors import Error
from noria.primitives.internet.names import is_public_name, join_authority, split_authority

ENTRIES_MAX: Final = 64
PORTS_MAX: Final = 16
"""Each port costs a listening socket in the jail."""
DEFAULT_PORT: Final = 443
_ENTRY: Final = re.compile(r"([!-9;-~]+)(?::([0-9]{1,5}))?")

PinnedHost: TypeAlias = tuple[str, int]
"""An IP address or a name, and a port."""


class InvalidDestination(Error, ValueError):
    """An entry of a list of destinations is malformed, or the list is too long."""


@dataclass(frozen=True, slots=True)
class Destination:
    """A lower-case name or wildcard, and a TCP port. Its `str` is the entry's canonical text."""

    name: str
    port: int

    def __str__(self) -> str:
        return f"{self.name}:{self.port}"

    def covers_name(self, name: str) -> bool:
        """Return whether a checked name, or all that a checked wildcard covers, falls under this entry."""
        if self.name.startswith("*."):
            return name.endswith(self.name.removeprefix("*"))
        return name == self.name

    def covers(self, other: Destination) -> bool:
        """Return whether this entry allows everything that another does."""
        return self.port == other.port and self.covers_name(other.name)


@dataclass(frozen=True, slots=True)
class AllowList:
    """The destinations that a machine's owner allows. It is false if it is empty.

    Its `str` is a text that `parse` reads again. It shows the pins, which are not meant for other people.
    """

    entries: tuple[Destination, ...] = ()
    pins: tuple[tuple[Destination, PinnedHost], ...] = ()

    @classmethod
    def parse(cls, entries: str | Iterable[str]) -> Self:
        """Read an owner's entries, which commas may separate, or raise `InvalidDestination`."""
        destinations = set()
        pins: dict[Destination, PinnedHost] = {}
        for text in _split(entries):
            entry, is_pinned, place = text.partition("=")
            destination = _parse_entry(entry.strip())
            destinations.add(destination)
            if is_pinned:
                pin = _parse_pin(destination, place.strip())
                if pins.setdefault(destination, pin) != pin:
                    raise InvalidDestination(f"{destination} is pinned to two addresses: remove one")
        listed = _sorted_within_limits(destinations)
        return cls(listed, tuple((entry, pins[entry]) for entry in listed if entry in pins))

    def __bool__(self) -> bool:
        return bool(self.entries)

    def __str__(self) -> str:
        suffixes = {entry: f"={join_authority(*pin)}" for entry, pin in self.pins}
        return ",".join(f"{entry}{suffixes.get(entry, '')}" for entry in self.entries)

    def missing(self, wanted: Iterable[Destination | str]) -> tuple[Destination, ...]:
        """Return the user's entries that this list does not cover, or raise `InvalidDestination`."""
        destinations = parse_destinations(wanted if isinstance(wanted, str) else map(str, wanted))
        return tuple(each for each in destinations if not any(entry.covers(each) for entry in self.entries))

    def pin(self, name: str, port: int) -> PinnedHost | None:
        """Return the host to which the owner has pinned a name and port, if any."""
        return dict(self.pins).get(Destination(name, port))


def parse_destinations(entries: str | Iterable[str]) -> tuple[Destination, ...]:
    """Read a user's entries, which commas may separate, or raise `InvalidDestination`.

    The result has no duplicates, and is sorted by the entries' canonical texts.
    """
    return _sorted_within_limits({_parse_entry(text) for text in _split(entries)})


def check_canonical(entries: Sequence[str]) -> None:
    """Raise `InvalidDestination` unless a message's entries are just as `parse_destinations` gives them."""
    if entries and list(entries) != [str(each) for each in parse_destinations(entries)]:
        raise InvalidDestination("destinations travel as lower-case name:port, sorted and without duplicates")


def _split(entries: str | Iterable[str]) -> list[str]:
    texts = [entries] if isinstance(entries, str) or not isinstance(entries, Iterable) else list(entries)
    if not all(isinstance(text, str) for text in texts):
        raise InvalidDestination("a destination is a string: write it like 'example.org:5432'")
    return [part.strip() for text in texts for part in text.split(",") if part.strip()]


def _parse_entry(text: str) -> Destination:
    if "/" in text or "@" in text:
        # A URL can hold a password, so the message does not quote it.
        raise InvalidDestination("a destination is not a URL: give only its host, like example.org:5432")
    if "=" in text:
        raise InvalidDestination(f"{text!r:.80} has a pin, which only a machine's owner may set: remove it")
    found = _ENTRY.fullmatch(text)
    name = found[1].lower().removesuffix(".") if found else ""
    if found is None or not is_public_name(name.removeprefix("*.")):
        raise InvalidDestination(
            f"{text!r:.80} is not a destination: write a domain name with a dot, like example.org, "
            "*.example.org or example.org:5432. An address needs a name, which the machine's owner pins to it"
        )
    port = int(found[2] or DEFAULT_PORT)
    if not 0 < port < 65536:
        raise InvalidDestination(f"{text!r:.80} has no valid port: use one from 1 to 65535")
    return Destination(name, port)


def _parse_pin(destination: Destination, place: str) -> PinnedHost:
    if destination.name.startswith("*."):
        raise InvalidDestination(f"{destination} is a wildcard, which cannot be pinned: pin each exact name")
    if authority := split_authority(place, destination.port):
        with suppress(ValueError):
            return str(ip_address(authority[0])), authority[1]
        # A site's own names may lack a dot. A mistyped address must not pass for a name.
        if is_public_name(f"a.{authority[0]}"):
            return authority
    raise InvalidDestination(
        f"the pin of {destination} is not a host: write it like 10.0.0.5:5432, [fd00::5] or db.lab.example"
    )


def _sorted_within_limits(destinations: set[Destination]) -> tuple[Destination, ...]:
    if len(destinations) > ENTRIES_MAX:
        raise InvalidDestination(
            f"{len(destinations):,} destinations are too many: list at most {ENTRIES_MAX}, or use a wildcard"
        )
    ports = {each.port for each in destinations}
    if len(ports) > PORTS_MAX:
        raise InvalidDestination(f"{len(ports)} different ports are too many: list at most {PORTS_MAX}")
    return tuple(sorted(destinations, key=str))
