"""Remember what a group's machines have offered to this user, for the hours in which they sleep.

The memory decides only whether a call waits for a sleeping machine. No call is ever placed by it, so a file
that is lost, damaged or overwritten by another process costs at most a needless wait or a `NoMachine`.
"""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from noria.account.providers.saved_network import network_file
from noria.market.messages import NativeOffer
from noria.native.matchmaking.software import NEEDS_MAX, Software
from noria.primitives.disk.files import PRIVATE, write_atomically
from noria.primitives.types import Address

DAY_SECONDS: Final = 86_400
MEMORY_DAYS: Final = 14
"""An answer counts for this long. That covers a holiday, but not a machine that has been given up."""


class RememberedMachine(msgspec.Struct, frozen=True):
    """A machine's latest answers. Their times count in days, so that the file seldom changes.

    Attributes
    ----------
    offer
        None if the machine runs no native code.
    answers
        For each key of `Software`, the answer and its day, the latest last.
    """

    day: int
    offer: NativeOffer | None
    answers: dict[str, tuple[bool, int]]

    @property
    def software(self) -> Software:
        """The answers that still count."""
        return {need: has for need, (has, day) in self.answers.items() if _counts(day)}


class OfferMemory:
    """The remembered machines of one group."""

    def __init__(self, genesis_root: bytes) -> None:
        self._path = network_file().with_name(f"offers-{genesis_root.hex()[:16]}.json")
        self._machines = _read(self._path)

    def recall(self, miner: Address) -> RememberedMachine | None:
        """Return what a machine has answered lately, if anything."""
        machine = self._machines.get(miner.hex())
        return machine if machine is not None and _counts(machine.day) else None

    def note(self, miner: Address, offer: NativeOffer | None, software: Software) -> None:
        """Record an answer."""
        if offer is not None:
            # These fields answer one request, and do not describe the machine.
            offer = msgspec.structs.replace(offer, has_command=False, kept=[], connect=(), missing=())
        if self._updated(miner, offer, software) == self.recall(miner):
            return
        # The user's other programs write the file too.
        self._machines |= _read(self._path)
        self._machines[miner.hex()] = self._updated(miner, offer, software)
        with suppress(OSError):
            self._path.parent.mkdir(parents=True, exist_ok=True)
            data = msgspec.json.encode(self._machines)
            write_atomically(self._path, data, sync="nothing", mode=PRIVATE, shared=True)

    def _updated(self, miner: Address, offer: NativeOffer | None, software: Software) -> RememberedMachine:
        former = self.recall(miner)
        answers = (
            [] if former is None else [each for each in former.answers.items() if each[0] not in software]
        )
        answers += [(need, (has, _today())) for need, has in software.items()]
        return RememberedMachine(_today(), offer, dict(answers[-NEEDS_MAX:]))


def _today() -> int:
    return int(time.time()) // DAY_SECONDS


def _counts(day: int) -> bool:
    return _today() - day <= MEMORY_DAYS


def _read(path: Path) -> dict[str, RememberedMachine]:
    try:
        machines = msgspec.json.decode(path.read_bytes(), type=dict[str, RememberedMachine])
    except (OSError, ValueError, msgspec.MsgspecError):
        return {}
    return {miner: machine for miner, machine in machines.items() if _counts(machine.day)}
