"""The names of a group's machines and people, as this user has last heard them.

Only the issuer of an invitation knows its note. Each machine therefore sends its own names, and the asking
user remembers them for the hours in which that machine is off.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.lost_branches import is_in_group
from noria.client.machines.asking import NAMES_SECONDS, ask_machines
from noria.client.providers.saved_network import network_file
from noria.market.messages import (
    AccountName,
    MachineActivity,
)
from noria.market.requester.machine_names import show_names
from noria.network.errors import TransportError
from noria.primitives.disk.files import PRIVATE, write_atomically
from noria.primitives.keys import PrivateKey
from noria.primitives.text import one_line
from noria.primitives.types import Address


class _KnownMachine(msgspec.Struct, frozen=True):
    """The names in a machine's latest answer."""

    machine: str = ""
    names: list[AccountName] = []


class GroupNames:
    """The names of a group's machines and people, from these `answers` and from earlier ones."""

    def __init__(self, genesis_root: bytes, answers: Mapping[Address, MachineActivity | str]) -> None:
        path = _names_file(genesis_root)
        before = _read(path)
        self._known = {}
        for miner, answer in answers.items():
            if isinstance(answer, str):
                self._known[miner.hex()] = before.get(miner.hex(), _KnownMachine())
            else:
                self._known[miner.hex()] = _KnownMachine(answer.machine, answer.names)
        if self._known != before:
            with suppress(OSError):
                data = msgspec.json.encode(self._known)
                write_atomically(path, data, sync="nothing", mode=PRIVATE, shared=True)
        # If two machines name one account, the first in the registry wins. That is normally a founder.
        machines = reversed(self._known.values())
        self.people = {each.account: each.name for known in machines for each in known.names}
        _show(self._known)

    def machine(self, miner: Address) -> str:
        """Return a machine's name; empty if it has never answered."""
        return one_line(self._known[miner.hex()].machine)


def recall_names(genesis_root: bytes) -> None:
    """Let `machine_name` use the names that this user has heard before. It asks nobody."""
    _show(_read(_names_file(genesis_root)))


async def learn_names(access: ChainAccess, key: PrivateKey) -> None:
    """Let `machine_name` use the present names of a group's machines. Only a member's `key` gets answers.

    It waits `NAMES_SECONDS` for a machine at most. After any failure, the earlier names remain.
    """
    if is_in_group(access):
        recall_names(access.genesis_root)
        with suppress(ChainAccessError, TransportError):
            GroupNames(access.genesis_root, await ask_machines(access, key, NAMES_SECONDS))


def _show(known: Mapping[str, _KnownMachine]) -> None:
    # A damaged file may hold a key that is no address.
    with suppress(ValueError):
        show_names({Address(bytes.fromhex(miner)): one_line(each.machine) for miner, each in known.items()})


def _names_file(genesis_root: bytes) -> Path:
    return network_file().with_name(f"names-{genesis_root.hex()[:16]}.json")


def _read(path: Path) -> dict[str, _KnownMachine]:
    try:
        return msgspec.json.decode(path.read_bytes(), type=dict[str, _KnownMachine])
    except (OSError, ValueError, msgspec.MsgspecError):
        # Without this file, addresses stand in for some names.
        return {}
