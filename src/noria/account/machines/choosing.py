"""Reads the options ``miners`` and ``labels``, and decides which machine a name means."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final

from noria.market.messages import WORD
from noria.market.requester.machine_names import machine_name, short_address
from noria.primitives.addresses import checksum_address, parse_address
from noria.primitives.errors import InvalidOption
from noria.primitives.types import Address

if TYPE_CHECKING:
    from noria.account.machines.known import KnownMachine

LISTED_MAX: Final = 32
"""The most machines or labels that one error lists."""
_SHORT_ADDRESS: Final = re.compile(r"0x[0-9a-fA-F]{8}")


class InvalidMachines(InvalidOption):
    """The option ``miners`` does not say beyond doubt which machines it means."""

    def for_flag(self) -> str:
        """Return the message for a command, where ``--miners`` is only a number."""
        return f"--on {self.problem}"


def listed_miners(values: object) -> tuple[Address | str, ...]:
    """Return a list's whole addresses, and its names and short addresses as text; or raise `InvalidOption`.

    Text that begins with ``0x`` is never a name, so no machine can pass for another by its name.
    """
    if isinstance(values, str | bytes | bytearray) or not isinstance(values, Iterable):
        raise InvalidMachines(
            "miners", f"takes addresses or names as a list, not {values!r:.60}: put them in [ ]"
        )
    try:
        return tuple(map(_entry_of, values))
    except ValueError as error:
        raise InvalidMachines("miners", f"must list addresses or names: {error}") from None


def _entry_of(value: object) -> Address | str:
    if isinstance(value, str) and (_SHORT_ADDRESS.fullmatch(value) or not value.lower().startswith("0x")):
        return value
    return parse_address(f"0x{value.hex()}" if isinstance(value, bytes | bytearray) else value)


def listed_labels(given: object) -> frozenset[str]:
    """Return the labels of the option ``labels``, or raise `InvalidOption`."""
    if given is None:
        return frozenset()
    labels = list(given) if isinstance(given, Iterable) and not isinstance(given, str) else [given]
    for label in labels:
        if not isinstance(label, str) or not re.fullmatch(WORD, label):
            raise InvalidOption("labels", f"must list single words, such as avx512, not {label!r:.80}")
    return frozenset(map(str, labels))


def full_name(miner: Address, known: KnownMachine) -> str:
    """Return a machine's name with its short address. Written so, a name is never in doubt."""
    return f"{known.machine} ({short_address(miner)})"


def find_machine(text: str, members: Mapping[Address, KnownMachine]) -> Address:
    """Return the member that a name, a short address or a `full_name` means, or raise `InvalidMachines`.

    Case does not matter, as in host names. The `members` include the sleeping ones, with their last names.
    """
    folded = text.casefold()
    by_name = [miner for miner, known in members.items() if folded and known.name == folded]
    by_address = [
        miner
        for miner, known in members.items()
        if folded in (short_address(miner).casefold(), full_name(miner, known).casefold())
    ]
    found = list(dict.fromkeys([*by_address, *by_name]))
    if len(found) > 1:
        # Short addresses that are equal, or that are another machine's name, would be refused again.
        needs_whole = by_address or len(set(map(short_address, found))) < len(found)
        choices = _joined(map(checksum_address if needs_whole else short_address, found), " or ")
        raise InvalidMachines(
            "miners",
            f"lists {text!r:.80}, which fits {len(found)} machines: write {choices} in its place. "
            "An owner can rename a machine with `noria network up --machine-name NAME`",
        )
    if by_address:
        return by_address[0]
    if not by_name or not _is_plain_name(text):
        raise InvalidMachines("miners", f"lists {text!r:.80}, but {_absence(folded, members)}")
    _require_holder(text, by_name[0], members)
    return by_name[0]


def _is_plain_name(text: str) -> bool:
    # A machine that calls itself by an address or a full name could take the place of one that has left.
    return re.fullmatch(WORD, text) is not None and not text.lower().startswith("0x")


def _require_holder(text: str, miner: Address, members: Mapping[Address, KnownMachine]) -> None:
    """Refuse a name that the user may know as another machine's, although only `miner` has it now."""
    holders = [each for each, known in members.items() if text.casefold() in known.held]
    if holders == [miner]:
        return
    if former := [each for each in holders if each != miner]:
        doubt = f"that was the name of the machine that is now {machine_name(former[0])}"
    else:
        doubt = f"{_unheard(members)}, and may have the same name"
    short = short_address(miner)
    raise InvalidMachines(
        "miners",
        f"lists {text!r}, the name of {short}, but {doubt}: if you mean {short}, "
        f"write {full_name(miner, members[miner])!r} once. After that, the name alone will do",
    )


def _absence(folded: str, members: Mapping[Address, KnownMachine]) -> str:
    renamed = [miner for miner, known in members.items() if folded in known.held]
    if renamed and _is_plain_name(folded):
        return f"that machine is now called {machine_name(renamed[0])}: use its new name"
    kind = "short address" if folded.startswith("0x") else "name"
    heard = sorted(machine_name(miner) for miner, known in members.items() if known.machine)
    parts = [f"no member's machine is known by that {kind}"]
    if heard:
        parts.append(f"The group has {_joined(heard)}")
    if unheard := _unheard(members):
        parts.append(f"{unheard}, so only an address can choose it")
    return ". ".join(parts)


def require_labels(labels: frozenset[str], machines: Mapping[Address, KnownMachine]) -> None:
    """Raise `InvalidOption` unless one of the machines had all these labels when it last answered."""
    if any(labels.issubset(known.labels) for known in machines.values()):
        return
    labelled = sorted(
        f"{machine_name(miner)} has {', '.join(known.labels)}"
        for miner, known in machines.items()
        if known.labels
    )
    wanted = "that label" if len(labels) == 1 else "all of them"
    asked = _joined(sorted(labels))
    existing = _joined(labelled, "; ") or "none has a label"
    parts = [
        f"asks for {asked}, but no machine that the calls may use is known to have {wanted}: {existing}",
        _unheard(machines),
        "An owner sets labels with `noria network up --labels NAME`",
    ]
    raise InvalidOption("labels", ". ".join(filter(None, parts)))


def _unheard(members: Mapping[Address, KnownMachine]) -> str:
    """Say which machines are unknown; empty if there are none."""
    silent = [short_address(miner) for miner, known in members.items() if not known.machine]
    verb = "has" if len(silent) == 1 else "have"
    return f"{_joined(silent)} {verb} never answered this computer" if silent else ""


def _joined(words: Iterable[str], separator: str = ", ") -> str:
    listed = list(words)
    rest = f" and {len(listed) - LISTED_MAX} more" if len(listed) > LISTED_MAX else ""
    return separator.join(listed[:LISTED_MAX]) + rest
