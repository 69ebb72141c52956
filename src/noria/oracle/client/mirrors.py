"""The mirrors that this machine knows, and how far they lag behind their feeds."""

from __future__ import annotations

import asyncio
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccessError
from noria.childchain.client.errors import ChildError
from noria.childchain.client.names import KnownChild, child_folder, known_children
from noria.childchain.client.payments import reach_operator
from noria.childchain.genesis import child_chain_id
from noria.childchain.hub.views import read_parameters
from noria.childchain.operator.policy import Policy
from noria.oracle.hub.state import Round
from noria.oracle.mirror import MirrorError, read_mirror
from noria.oracle.terms import FeedTerms
from noria.primitives.addresses import checksum_address
from noria.primitives.disk.files import sync_folder
from noria.primitives.system.storage import sync_descriptor
from noria.primitives.times import format_duration
from noria.primitives.types import Address

FILE_BYTES_MAX: Final = 1 << 20
ANSWER_SECONDS: Final = 3.0
FINALITY_EPOCHS: Final = 3
"""The greatest age of the last final block on a healthy chain."""
MIRROR_LIMITS: Final = (
    "A mirror lags behind its feed by the main chain's finality. The child's operator can delay a value and "
    "hold back the child's clock, so that an old value looks new: on the main network by an hour, or by six "
    "on a child from before the fork safeguards. "
    "Do not use a mirror where the operator could trade against your users."
)
_ENTRY: Final = re.compile(r"0x([0-9a-f]{40}) 0x([0-9a-f]{40})")


@dataclass(frozen=True, slots=True)
class MirrorStatus:
    """A mirror as its child's node reports it, or the `problem` that kept it from being read."""

    feed: Address
    child: KnownChild
    address: Address
    round: Round | None = None
    problem: str | None = None

    def describe(self, now: int) -> str:
        """Return one line. `now` is the main chain's time."""
        held = self.round and f"round {self.round.number}, {format_duration(now - self.round.time)} old"
        state = self.problem or held or "no report yet"
        return f"mirror on {self.child.label} at {checksum_address(self.address)}: {state}"

    def fields(self) -> dict[str, object]:
        """Return the same as JSON values."""
        return {
            "mirror": checksum_address(self.address),
            "feed": checksum_address(self.feed),
            "child": self.child.number,
            "round": self.round and self.round.number,
            "value": self.round and str(self.round.value),
            "time": self.round and self.round.time,
            "problem": self.problem,
        }


async def list_mirrors(parent: RpcAccess) -> list[MirrorStatus]:
    """Ask the children for the mirrors that this machine has kept, for `ANSWER_SECONDS` at most."""

    async def status(child: KnownChild, feed: Address, last: Address) -> MirrorStatus:
        chain_id = child_chain_id(parent.chain_id, child.number)
        try:
            async with asyncio.timeout(ANSWER_SECONDS), reach_operator(child, chain_id) as operator:
                if address := await find_mirror(operator, child, feed):
                    return MirrorStatus(feed, child, address, await read_mirror(operator, address))
            problem = "not deployed: run `noria oracle mirror` again"
        except (ChildError, ChainAccessError, TimeoutError):
            problem = "the child's node does not answer"
        return MirrorStatus(feed, child, last, problem=problem)

    children = known_children(parent.genesis_root)
    known = [(child, *entry) for child in children for entry in dict(_entries(child)).items()]
    return await asyncio.gather(*(status(*each) for each in known))


async def find_mirror(operator: RpcAccess, child: KnownChild, feed: Address) -> Address | None:
    """Return the most recently remembered mirror of a feed that exists on the child."""
    for mirrored, address in dict.fromkeys(reversed(_entries(child))):
        if mirrored == feed and await operator.code(address):
            return address
    return None


def remember_mirror(child: KnownChild, feed: Address, address: Address) -> None:
    """Store a mirror's address durably. Earlier ones stay, in case this one is never deployed."""
    if dict(_entries(child)).get(feed) == address:
        return
    path = _file(child)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("ab", buffering=0) as file:
            file.write(f"0x{feed.hex()} 0x{address.hex()}\n".encode())
            sync_descriptor(file.fileno())
        sync_folder(path.parent)
    except OSError as error:
        raise MirrorError(f"cannot write {path}: {error.strerror}; fix the file or its folder") from error


def _entries(child: KnownChild) -> list[tuple[Address, Address]]:
    try:
        with _file(child).open(encoding="latin-1") as file:
            found = _ENTRY.findall(file.read(FILE_BYTES_MAX).lower())
    except FileNotFoundError:
        return []
    return [(Address(bytes.fromhex(feed)), Address(bytes.fromhex(address))) for feed, address in found]


def _file(child: KnownChild) -> Path:
    return child_folder(child.parent, child.number) / "mirrors.txt"


async def mirror_delay(parent: RpcAccess) -> int:
    """Return the seconds that a report may need to reach an honest child: finality and a commit interval."""
    seconds = int(Policy.of((await read_parameters(parent)).force_seconds).commit_seconds)
    head = await parent.head()
    if await parent.finalised_number() >= head.number:
        return seconds  # A development chain's blocks are final at once.
    return seconds + FINALITY_EPOCHS * parent.facts.number("epoch_slots") * parent.facts.number(
        "slot_seconds"
    )


def age_warning(terms: FeedTerms, delay_seconds: int) -> str | None:
    """Return a warning if a mirrored value can expire before the next one arrives."""
    needed = terms.heartbeat + terms.every + delay_seconds
    if terms.max_age >= needed:
        return None
    extent = "most or all of the time" if terms.max_age < delay_seconds * 3 // 4 else "at times"
    return (
        f"the mirror's reads will revert {extent}: the feed's values expire after "
        f"{format_duration(terms.max_age)}, its heartbeat is {format_duration(terms.heartbeat)}, and "
        f"finality and anchoring take up to {format_duration(delay_seconds)}; "
        f"use a feed with --max-age {needed}s or more"
    )
