"""Messages about who runs what on a machine, and its owner's orders.

These are the only work messages that cross releases: a newly installed Noria sends them to the running nodes
of the previous one, to drain a node and to learn what must finish before its restart. If their form changes,
a group can update only after it has stopped.
"""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from noria.market.messages.drivers import DRIVER_NAME
from noria.market.messages.fields import Count, Labels, Message, Miner, Name, Reason, Signed
from noria.market.messages.forecasts import WAIT_GROUPS_MAX, WaitGroup
from noria.primitives.hashes import keccak256
from noria.primitives.types import Hash32

LISTED_JOBS_MAX: Final = 512
"""Twice a miner's assignments, which leaves room for closed jobs whose calls still run."""
NAMES_MAX: Final = 1_024
"""Four accounts for each invitation that a member can have."""
NAME_CHARACTERS_MAX: Final = 64
OWNER_WORDS_MAX: Final = 200
"""The characters of an owner's reason. With the sentence around it, it still fits a `Reason`."""
DRAIN_SECONDS: Final = 20
"""How long a miner rests after a `Drain`. A command that has died thus idles the machine only briefly."""


class AskActivity(Message, frozen=True, tag="ask-details"):
    """Ask who runs what. A member or the miner signs `activity_digest`. The response is `MachineActivity`."""

    signature: Signed


class Drain(AskActivity, frozen=True, tag="drain"):
    """Also start no unit for `seconds`; 0 ends that rest. Only the miner's own account may sign."""

    seconds: Annotated[int, Meta(ge=0, le=DRAIN_SECONDS)]


class EndJob(AskActivity, frozen=True, tag="end-job"):
    """End a job's units, and take no more of it. Only the miner's own account may sign.

    The response describes the machine before that.
    """

    job: Count
    reason: Annotated[str, Meta(max_length=OWNER_WORDS_MAX)]


def activity_digest(genesis_root: Hash32, peer: str) -> Hash32:
    """Return the hash that an account signs. It names the sending peer, so no receiver can reuse it."""
    return keccak256(b"noria/activity-request/1" + genesis_root + peer.encode())


class UnitTally(Message, frozen=True):
    """A number of units, the sum of their cores, and the age of the oldest."""

    count: Count = 0
    cores: Count = 0
    seconds: Count = 0


class NativeUse(Message, frozen=True):
    """The memory and the GPUs that a machine has for native calls, and how much of them is reserved."""

    memory_bytes: Count
    used_memory_bytes: Count
    gpus: Count
    used_gpus: Count


class JobActivity(Message, frozen=True, omit_defaults=True):
    """One job's unfinished units on one machine.

    The times in the `waits` of its native calls are seconds from now. If the job `is_detached`, its requester
    may be away for days. `script` names the submitted script that is its only call.
    """

    job: Count
    account: Miner
    is_native: bool
    running: UnitTally
    waiting: UnitTally
    waits: Annotated[tuple[WaitGroup, ...], Meta(max_length=WAIT_GROUPS_MAX)] = ()
    is_detached: bool = False
    script: Annotated[str, Meta(pattern=rf"\A({DRIVER_NAME})?\Z")] = ""


class AccountName(Message, frozen=True):
    """What the issuer of an account's invitation calls its holder."""

    account: Miner
    name: Annotated[str, Meta(max_length=NAME_CHARACTERS_MAX)]


class MachineActivity(Message, frozen=True, tag="activity", omit_defaults=True):
    """Who runs what on a machine. Nothing proves it.

    Attributes
    ----------
    rest
        Why the miner starts no units; normally empty.
    undelivered
        The units that have left the queue, and whose results a requester is still expected to fetch.
    names
        The holders of this machine's invitations, wherever their work runs.
    reads
        How many requests for parts of results the miner has served. It grows during a download.
    native
        None if the miner takes no native calls.
    """

    machine: Name
    cores: Count
    rest: Reason
    undelivered: Count
    jobs: Annotated[list[JobActivity], Meta(max_length=LISTED_JOBS_MAX)]
    names: Annotated[list[AccountName], Meta(max_length=NAMES_MAX)]
    reads: int = 0
    labels: Labels = ()
    native: NativeUse | None = None
