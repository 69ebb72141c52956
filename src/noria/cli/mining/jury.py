"""The option and the events of `noria mine` that concern the court."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any

import typer

from noria.operate.miner.events import EventReporter
from noria.primitives.formatting import count_of, short_amount
from noria.primitives.text import one_line

JuryOption = Annotated[
    bool | None,
    typer.Option("--jury/--no-jury", help="Earn fees by running disputed units.", show_default="--jury"),
]


def jury_line(status: Mapping[str, Any]) -> str:
    """Describe a juror from its status in the RPC."""
    earned = short_amount(int(status["earnedWei"]))
    return f"jury: {count_of(status['answered'], 'unit')} answered, {earned} earned"


def court_lines(jury: Mapping[str, Any] | None, notice: str | None) -> list[str]:
    """Describe a local network's miner, if it has had dealings with the court."""
    lines = [f"{notice} with this node's --config"] if notice else []
    if jury and (jury["answered"] or jury["problem"]):
        lines.append("; ".join(filter(None, [jury_line(jury), jury["problem"]])))
    return [one_line(line) for line in lines]


class CourtEvents:
    """Prints the changes of a miner's jury duty and of its pause."""

    def __init__(self, events: EventReporter) -> None:
        self._events = events
        self._totals = (0, "0")
        self._problem = ""
        self._notice: str | None = None

    def report(self, jury: Mapping[str, Any] | None, notice: str | None) -> None:
        """Print what is new since the last call."""
        if notice != self._notice:
            self._notice = notice
            if notice:
                self._events.report("paused", notice, reason=notice)
            else:
                self._events.report("resumed", "this miner takes work again")
        if jury is None:
            return
        if (totals := (jury["answered"], jury["earnedWei"])) != self._totals:
            self._events.report("jury", jury_line(jury), answered=totals[0], earned_wei=totals[1])
        if jury["problem"] not in ("", self._problem):
            self._events.warn(f"jury: {jury['problem']}")
        self._totals, self._problem = totals, jury["problem"]
