"""What a miner expects of its queue of native calls, judged by the time limits of the running ones."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from noria.market.messages.fields import Count, Message
from noria.market.messages.offers import Shape

FORECAST_SHAPES_MAX: Final = 4
"""Most sizes of calls for which one poll asks."""
WAIT_GROUPS_MAX: Final = 16


class Gap(Message, frozen=True):
    """The room that is idle until an earlier, larger call can start.

    Attributes
    ----------
    room, until
        A call may take this room if it will have left by this time.
    beside
        The part of the room that the larger call does not need, so that a call may stay there for any time.
    """

    room: Shape
    until: Count
    beside: Shape


class Start(Message, frozen=True):
    """When a call would start, or 0 if it fits now. Unless that `is_certain`, other turns can come first."""

    at: Count
    is_certain: bool


class WaitGroup(Message, frozen=True):
    """The calls of a job that wait for the same `reason`, and the time by which they start, if it is known.

    The reason is a word of `noria.market.miner.scheduling.waits.WaitReason`. A later release may add others.
    `latest` is the promise to a call with the reservation. Other calls may have a `bound`, which holds only
    unless new work comes first.
    """

    reason: Annotated[str, Meta(max_length=32)]
    count: Count
    latest: Count | None
    bound: Count | None = None


class OtherWork(Message, frozen=True):
    """What other jobs have at a machine, in the terms of `noria.market.start_bounds`.

    Their calls take at most `seconds` in sum, which is None if some work has no time limit.
    """

    seconds: Count | None
    slots: Count


class Forecast(Message, frozen=True):
    """The answer to `Collect.forecast`. All its times are seconds on the miner's `clock`.

    Attributes
    ----------
    clock
        The present time. Its origin has no meaning.
    starts
        For each size in the request, the start of the job's first waiting call of that size, or else that of
        a further one.
    others
        None if the job has the machine to itself.
    """

    clock: Count
    gap: Gap | None
    starts: Annotated[tuple[Start, ...], Meta(max_length=FORECAST_SHAPES_MAX)]
    waits: Annotated[tuple[WaitGroup, ...], Meta(max_length=WAIT_GROUPS_MAX)]
    others: OtherWork | None = None
