"""Ask one miner when large calls would start there, and keep its answer on this machine's clock.

All of it is the miner's own word. It only decides where a call waits, and never raises a payment.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from noria.jail.protocol.calls import Call
from noria.jail.protocol.shapes import may_be_evicted, shape_of, stay_seconds
from noria.market.messages import Collect, Forecast, Gap, OtherWork, Shape
from noria.market.room import NOTHING, room_in

if TYPE_CHECKING:
    from noria.native.assignment.state import NativeAssignment

TRAVEL_SECONDS: Final = 5.0
"""A call goes into a gap only if it would still fit after this time, which its order may take."""


@dataclass(frozen=True, slots=True)
class ExpectedWait:
    """For how long a call would wait from now. It `is_certain` if the miner promises a start by then."""

    seconds: float
    is_certain: bool


class MinerForecast:
    """The forecast in a miner's latest report. A miner with agents gives none."""

    def __init__(self, assignment: NativeAssignment) -> None:
        self._assignment = assignment
        self._channel = assignment.channel
        self._shapes: tuple[Shape, ...] = ()
        self._answered_shapes: tuple[Shape, ...] = ()
        self._answered_at = 0.0

    @property
    def question(self) -> tuple[Shape, ...]:
        """The value of `Collect.forecast`."""
        return () if self._assignment.machine.has_agents else self._shapes

    def ask(self, shapes: tuple[Shape, ...]) -> None:
        """Ask for the starts of calls of these sizes from now on."""
        is_new = not set(shapes) <= set(self._shapes)
        self._shapes = shapes
        if is_new and self.question:
            self._channel.has_news.set()

    def on_answer(self, poll: Collect) -> None:
        """Note that the report answers this poll."""
        self._answered_shapes = poll.forecast
        self._answered_at = self._channel.clock()

    @property
    def _latest(self) -> Forecast | None:
        queue = self._assignment.report.queue
        return None if queue is None else queue.forecast

    def _now(self, forecast: Forecast) -> float:
        """Return the present time on the miner's clock."""
        return forecast.clock + self._channel.clock() - self._answered_at

    @property
    def gap(self) -> Gap | None:
        """The room that is idle until a large call starts."""
        return None if (forecast := self._latest) is None else forecast.gap

    def room_in_gap(self, call: Call) -> Shape:
        """Return the part of the gap that a call may use."""
        if (forecast := self._latest) is None or forecast.gap is None:
            return NOTHING
        seconds = TRAVEL_SECONDS + stay_seconds(call) if may_be_evicted(call) else math.inf
        return room_in(forecast.gap, self._now(forecast) + seconds)

    def wait_of(self, call: Call) -> ExpectedWait | None:
        """Return the wait of the job's first waiting call of this size, or else that of a further one."""
        if (forecast := self._latest) is None or not forecast.starts:
            return None
        start = dict(zip(self._answered_shapes, forecast.starts, strict=False)).get(shape_of(call))
        if start is None:
            return None
        return ExpectedWait(max(0.0, start.at - self._now(forecast)), start.is_certain)

    @property
    def other_work(self) -> OtherWork | None:
        """What other jobs have at the miner; None if it does not say."""
        if self._assignment.machine.has_agents or self._assignment.report.queue is None:
            return None
        if (forecast := self._latest) is None or forecast.others is None:
            return OtherWork(0, self._assignment.machine.cores)
        return forecast.others

    def waits(self) -> list[tuple[str, int, float | None, bool]]:
        """Return the miner's word for why calls wait, their number, and the most seconds until they start.

        The last value says whether new work may overtake them, so that the seconds are no promise.
        """
        if (forecast := self._latest) is None:
            return []
        now = self._now(forecast)
        waits = []
        for each in forecast.waits:
            at = each.bound if each.latest is None else each.latest
            seconds = None if at is None or at < now else at - now
            waits.append((each.reason, each.count, seconds, each.latest is None))
        return waits
