"""Why native calls wait, in words. This module does no I/O.

A call waits in one of two places. In a machine's queue, only that miner knows the reason, and tells it to the
members who ask. In the script, only the job knows it, and writes it into its snapshot.
"""

from __future__ import annotations

import time
from typing import Final

import msgspec

from noria.primitives.formatting import count_of
from noria.primitives.times import format_duration

UNKNOWN: Final = "unknown"
WAITS_AT_MACHINE: Final = {
    "cores": "for free cores",
    "memory": "for free memory",
    "gpus": "for a free GPU",
    "reserved": "behind a reservation for an earlier, larger call",
    "turn": "for a turn after other members' or jobs' calls",
    "rest": "for the machine's rest to end",
    "owner": "behind the calls of the machine's owner",
    "account": "for the same user's calls to end (--cores-per-member), or their results to be fetched",
    "agents": "for room on a machine of the cluster",
    UNKNOWN: "for an unknown reason",
}
"""The words after "calls wait" for each `WaitReason` of a miner."""
WAITS_IN_SCRIPT: Final = {
    "asleep": "for a machine that does not answer, and may be asleep: {}",
    "closed": "for a machine that rests or works for its owner: {}",
    "money": "for money, because each call reserves its whole time limit",
    "cores": "for cores, which this job's earlier calls take on {}",
    "memory": "for memory, which this job's earlier calls take on {}",
    "gpus": "for a GPU, which this job's earlier calls take on {}",
    "reserved": "behind an earlier call of this job, which gets the next room on {}",
    "sending": "for orders and files to reach {}",
    "hiring": "for a further machine, because none of the job's machines fits",
    "line": "behind this job's other waiting calls",
}
"""The same for the reasons that a job finds itself. The gap takes the machines' names."""
NAMES_MAX: Final = 8


class WaitView(msgspec.Struct, frozen=True):
    """Calls that wait in the script for one reason of `WAITS_IN_SCRIPT`, and the machines concerned."""

    reason: str
    count: int
    machines: tuple[str, ...] = ()

    @property
    def text(self) -> str:
        """The words after "calls wait". A later release may have written a reason that has none here."""
        names = ", ".join(self.machines[:NAMES_MAX])
        if len(self.machines) > NAMES_MAX:
            names += f" and {len(self.machines) - NAMES_MAX} more"
        return WAITS_IN_SCRIPT.get(self.reason, WAITS_AT_MACHINE[UNKNOWN]).format(names)


def describe_wait(text: str, latest_start: int | None) -> str:
    """Add the latest start, in Unix seconds or None if it is unknown, to the words for a reason."""
    latest = UNKNOWN if latest_start is None else f"in {format_duration(latest_start - time.time())}"
    return f"{text}; latest start {latest}"


def wait_sentence(count: int, place: str, text: str, latest_start: int | None = None) -> str:
    """Return a whole sentence about some calls that wait in one place, such as ``at ws1``."""
    verb = "waits" if count == 1 else "wait"
    return f"{count_of(count, 'call')} {verb} {place} {describe_wait(text, latest_start)}."
