"""Why native calls wait, in words. This module does no I/O.

A call waits in one of two places. In a machine's queue, the miner knows the reason, and tells it to the job
and to the members who ask. In the script, only the job knows it. The job's snapshot has both.
"""

from __future__ import annotations

import math
import time
from typing import Final

import msgspec

from noria.primitives.formatting import count_of
from noria.primitives.times import DAY_SECONDS, format_duration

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
    "packages": "for packages to be installed",
    "ahead": "behind this job's own calls",
    UNKNOWN: "for an unknown reason",
}
"""The words after "calls wait" for each `WaitReason` of a miner. Only the job itself says ``ahead``."""
WAITS_IN_SCRIPT: Final = {
    "asleep": "for a machine that does not answer, and may be asleep ({})",
    "connecting": "for the job to connect to {}",
    "closed": "for a machine that rests or works for its owner ({})",
    "money": "for money, because each call reserves its whole time limit",
    "cores": "for cores on {}, behind this job's earlier calls",
    "memory": "for memory on {}, behind this job's earlier calls",
    "gpus": "for a GPU on {}, behind this job's earlier calls",
    "reserved": "behind an earlier call of this job, which gets the next room on {}",
    "sending": "for orders and files to reach {}",
    "hiring": "for a further machine, because none of the job's machines fits",
    "line": "behind this job's other waiting calls",
}
"""The same for the reasons that a job finds itself. The gap takes the machines' names."""
FOR_ROOM: Final = frozenset({"cores", "memory", "gpus", "reserved", "turn", "line"})
"""The reasons to which time limits put an end. Any other says itself why the latest start is unknown."""
WHY_UNKNOWN: Final = {
    "endless": "other work has no known end",
    "silent": "a machine does not report its queue",
    "blocked": "some calls wait for more than room",
    "replicas": "replicas need several machines at once",
    "uncounted": "the calls are too many or too new to count",
}
"""Why calls that wait for room have no latest start."""
NAMES_MAX: Final = 8


class WaitView(msgspec.Struct, frozen=True):
    """Calls of a job that wait for the same reason.

    Attributes
    ----------
    reason
        A key of `WAITS_AT_MACHINE` or `WAITS_IN_SCRIPT`. Any other word counts as unknown, and is not shown.
    machines
        The names of the machines that the reason concerns.
    latest_start
        By when the last of the calls starts, in Unix seconds; None if it is unknown.
    is_at_machine
        Whether the calls are in the queue of that one machine. Otherwise, the script still has them.
    may_be_overtaken
        Whether `latest_start` holds only unless new work comes first. Otherwise, a miner has promised it.
    why_unknown
        A key of `WHY_UNKNOWN`. Any other word is not shown.
    """

    reason: str
    count: int
    machines: tuple[str, ...] = ()
    latest_start: int | None = None
    is_at_machine: bool = False
    may_be_overtaken: bool = False
    why_unknown: str = ""

    @property
    def sentence(self) -> str:
        """The same in words."""
        names = ", ".join(self.machines[:NAMES_MAX])
        if len(self.machines) > NAMES_MAX:
            names += f" and {len(self.machines) - NAMES_MAX} more"
        place = f"at {names}" if self.is_at_machine else "in the script"
        words = WAITS_AT_MACHINE if self.is_at_machine else WAITS_IN_SCRIPT
        text = words.get(self.reason, WAITS_AT_MACHINE[UNKNOWN]).format(names)
        verb = "waits" if self.count == 1 else "wait"
        why = WHY_UNKNOWN.get(self.why_unknown, "")
        text = describe_wait(text, self.latest_start, why, may_be_overtaken=self.may_be_overtaken)
        return f"{count_of(self.count, 'call')} {verb} {place} {text}."


def describe_wait(text: str, latest_start: int | None, why_unknown: str, *, may_be_overtaken: bool) -> str:
    """Add the latest start, in Unix seconds or None if it is unknown, to the words for a reason."""
    if latest_start is None and why_unknown:
        return f"{text}; latest start unknown, because {why_unknown}"
    if latest_start is None or (seconds := latest_start - time.time()) < 0:
        return f"{text}; latest start unknown"
    # A duration shows only two units, and a bound must not look earlier than it is.
    step = 3_600 if seconds > DAY_SECONDS else 60 if seconds > 3_600 else 1
    condition = ", unless new work comes first" if may_be_overtaken else ""
    return f"{text}; latest start in {format_duration(math.ceil(seconds / step) * step)}{condition}"
