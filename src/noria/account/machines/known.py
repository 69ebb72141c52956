"""The names of a group's machines and people, as this user has last heard them.

Only the issuer of an invitation knows its note. Each machine therefore sends its own names, and the asking
user remembers them for the hours in which that machine is off.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from noria.account.machines.asking import NAMES_SECONDS, ask_machines
from noria.account.providers.saved_network import network_file
from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.lost_branches import is_in_group
from noria.market.messages import (
    AccountName,
    Labels,
    MachineActivity,
)
from noria.market.requester.machine_names import show_names, show_people
from noria.network.errors import TransportError
from noria.primitives.disk.files import PRIVATE, write_atomically
from noria.primitives.keys import PrivateKey
from noria.primitives.text import one_line
from noria.primitives.types import Address

NAMES_VARIABLE: Final = "NORIA_DRIVER_NAMES"
"""Holds the result of `export_names` for a submitted script."""
EXPORT_BYTES_MAX: Final = 16 << 10
HELD_MAX: Final = 8
"""The most names that are remembered for one machine, so that renaming cannot fill the file."""


class KnownMachine(msgspec.Struct, frozen=True):
    """What a machine has last said of itself. Its name, `machine`, is empty if it has never answered.

    Attributes
    ----------
    held
        The names, in lower case, by which this user knows it, also former ones. It gets a name by being the
        first and only member to have it, or by the user's word. No answer can take one from it.
    """

    machine: str = ""
    names: list[AccountName] = []
    labels: Labels = ()
    held: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        """The name in the form in which names are compared."""
        return self.machine.casefold()


class GroupNames:
    """The names of a group's machines and people, from these `answers` and from earlier ones.

    Only `members` can be chosen by name. Without that list, every registered miner counts as one.
    """

    def __init__(
        self,
        genesis_root: bytes,
        answers: Mapping[Address, MachineActivity | str],
        members: Container[Address] | None = None,
    ) -> None:
        self._path = _names_file(genesis_root)
        before = _read(self._path)
        self._members = [miner for miner in answers if members is None or miner in members]
        self._known = {
            miner.hex(): _updated(before.get(miner.hex(), KnownMachine()), answer)
            for miner, answer in answers.items()
        }
        self._hand_out_names()
        if self._known != before:
            self._save()
        self.people = _people(self._known)
        _show(self._known)

    @property
    def members(self) -> dict[Address, KnownMachine]:
        """The members' machines, also the sleeping ones."""
        return {miner: self._known[miner.hex()] for miner in self._members}

    def machine(self, miner: Address) -> str:
        """Return a machine's name; empty if it has never answered."""
        return self._known[miner.hex()].machine

    def labels(self, miner: Address) -> tuple[str, ...]:
        """Return the labels that a machine had when it last answered."""
        return self._known[miner.hex()].labels

    def confirm(self, miner: Address) -> None:
        """Record the user's word that a machine's present name means this machine, and no other."""
        self._give_name(miner)
        self._save()

    def _hand_out_names(self) -> None:
        """Give each member its name if that is beyond doubt. A machine that is unknown could have any."""
        members = self.members
        counts = Counter(known.name for known in members.values())
        taken = {name for known in members.values() for name in known.held}
        for miner, known in members.items():
            if not counts[""] and counts[known.name] == 1 and known.name not in taken:
                self._give_name(miner)

    def _give_name(self, miner: Address) -> None:
        name = self._known[miner.hex()].name
        for key, known in self._known.items():
            held = [each for each in known.held if each != name]
            if key == miner.hex():
                held.append(name)
            self._known[key] = msgspec.structs.replace(known, held=tuple(held[-HELD_MAX:]))

    def _save(self) -> None:
        with suppress(OSError):
            data = msgspec.json.encode(self._known)
            write_atomically(self._path, data, sync="nothing", mode=PRIVATE, shared=True)


def _updated(known: KnownMachine, answer: MachineActivity | str) -> KnownMachine:
    if isinstance(answer, str):
        # Release 0.7.0 has stored names as they came.
        return msgspec.structs.replace(known, machine=one_line(known.machine))
    # An empty name would make the machine count as unknown, and so put all other names in doubt.
    return KnownMachine(one_line(answer.machine) or "?", answer.names, answer.labels, known.held)


def recall_names(genesis_root: bytes) -> None:
    """Let `machine_name` use the names that this user has heard before. It asks nobody."""
    _show(_read(_names_file(genesis_root)))


def export_names(genesis_root: bytes) -> str:
    """Return what this user knows of the machines, without people's names; nothing if that is too long.

    With it, a name means the same in a submitted script as here, also while a machine is off.
    """
    known = _read(_names_file(genesis_root))
    data = msgspec.json.encode({key: msgspec.structs.replace(each, names=[]) for key, each in known.items()})
    return data.decode() if len(data) <= EXPORT_BYTES_MAX else ""


def import_names(genesis_root: bytes, exported: str) -> None:
    """Begin with the result of `export_names`, unless this user has heard names already."""
    path = _names_file(genesis_root)
    if exported and not _read(path):
        with suppress(OSError):
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_atomically(path, exported.encode(), sync="nothing", mode=PRIVATE, shared=True)


async def learn_names(access: ChainAccess, key: PrivateKey) -> None:
    """Let `machine_name` use the present names of a group's machines. Only a member's `key` gets answers.

    It waits `NAMES_SECONDS` for a machine at most. After any failure, the earlier names remain.
    """
    if is_in_group(access):
        recall_names(access.genesis_root)
        with suppress(ChainAccessError, TransportError):
            GroupNames(access.genesis_root, await ask_machines(access, key, NAMES_SECONDS))


def _show(known: Mapping[str, KnownMachine]) -> None:
    show_people({Address(account): one_line(name) for account, name in _people(known).items()})
    # A damaged file may hold a key that is no address.
    with suppress(ValueError):
        show_names({Address(bytes.fromhex(miner)): one_line(each.machine) for miner, each in known.items()})


def _people(known: Mapping[str, KnownMachine]) -> dict[bytes, str]:
    # If two machines name one account, the first in the registry wins. That is normally a founder.
    return {each.account: each.name for machine in reversed(list(known.values())) for each in machine.names}


def _names_file(genesis_root: bytes) -> Path:
    return network_file().with_name(f"names-{genesis_root.hex()[:16]}.json")


def _read(path: Path) -> dict[str, KnownMachine]:
    try:
        return msgspec.json.decode(path.read_bytes(), type=dict[str, KnownMachine])
    except (OSError, ValueError, msgspec.MsgspecError):
        # Without this file, addresses stand in for some names.
        return {}
