"""The rows of `links.py` that carry almost no data: round trips, generations and an idle executor.

These rows have their own links, and the laptop is a light client. Dask runs each call once.

- `trips`, `native-trips`: Time divided by a round trip of 800 ms. The first result counts from the executor's
  creation, with the wait for blocks.
- `generations`, `replicated-generations`: One map after another on the home link. The calls sleep, because
  the 16 places share the cores.
- `idle`, `native-idle`: The bytes of five minutes in both directions, with all headers, scaled to a day. They
  begin 90 s after a call.
"""

from __future__ import annotations

import json
import shutil
import statistics
import sys
import time
from dataclasses import dataclass
from typing import Final

from benchmarks import short_call_client
from benchmarks.short_call_client import CALL_SECONDS, CALLS, GENERATIONS
from noria.market.requester.lifecycle.resting import REST_AFTER_SECONDS, REST_SECONDS
from tests.lab.links import LINKS, Link
from tests.lab.machines import Command, Machine
from tests.lab.wiring import Lab

COLUMNS: Final = ("", "calls", "Noria", "Dask", "target", "rounds")
DISTANT: Final = Link(800, 100, 100)
"""With this delay, the machine's speed matters little."""
TRIPS: Final = {
    "call": ("a warm call", 2),
    "map": (f"a warm map of {CALLS}", 6),
    "first": ("the first result", 40),
}
GENERATIONS_TARGET: Final = 1.3
IDLE_TARGET_MB: Final = 100
SCRIPT_SECONDS: Final = 600


@dataclass(frozen=True)
class ShortCase:
    kind: str
    tier: str
    replicas: int

    @property
    def calls(self) -> str:
        return f"{self.tier}, {'one replica' if self.replicas == 1 else 'two replicas'}"


ROWS: Final = {
    "trips": ShortCase("trips", "verified", 2),
    "native-trips": ShortCase("trips", "native", 1),
    "generations": ShortCase("generations", "native", 1),
    "replicated-generations": ShortCase("generations", "native", 2),
    "idle": ShortCase("idle", "verified", 2),
    "native-idle": ShortCase("idle", "native", 1),
}


@dataclass(frozen=True)
class ShortRun:
    """One case on its own laptop. `dask` is the scheduler's address."""

    case: ShortCase
    lab: Lab
    laptop: Machine
    miners: int
    dask: str
    rounds: int

    def rows(self) -> list[tuple]:
        return {"trips": self._trips, "generations": self._generations, "idle": self._idle}[self.case.kind]()

    def _trips(self) -> list[tuple]:
        sides = self._medians(DISTANT)
        rows = []
        for key, (title, target) in TRIPS.items():
            ours, dask = (1000 * times[key] / DISTANT.round_trip_ms for times in sides)
            cells = (f"{ours:.1f}", f"{dask:.1f}", str(target), str(self.rounds))
            # The fraction is the time for computing.
            rows.append((f"round trips of {title}", self.case.calls, *cells, round(ours) <= target))
        return rows

    def _generations(self) -> list[tuple]:
        ours, dask = (times["generations"] for times in self._medians(LINKS["home"]))
        title = f"{GENERATIONS} generations of {CALLS} calls of {1000 * CALL_SECONDS:g} ms"
        cells = (f"{ours:.1f} s, {ours / dask:.2f} ×", f"{dask:.1f} s", f"{GENERATIONS_TARGET} ×")
        return [(title, self.case.calls, *cells, str(self.rounds), ours <= GENERATIONS_TARGET * dask)]

    def _idle(self) -> list[tuple]:
        with self.lab.shaped(self.laptop, LINKS["home"]) as meter:
            script, _ = self._start(self.case.tier)
            # By then the miners have their approvals.
            time.sleep(3 * REST_AFTER_SECONDS)
            before = meter.up() + meter.down()
            # A whole period includes one reading of the chain.
            time.sleep(REST_SECONDS)
            daily = (meter.up() + meter.down() - before) * 86_400 / REST_SECONDS / 10**6
            (self.laptop.home / "go").touch()
            script.finish()
        cells = (f"{daily:.0f} MB", "", f"{IDLE_TARGET_MB} MB", "1")
        return [("a day of an idle executor", self.case.calls, *cells, daily <= IDLE_TARGET_MB)]

    def _medians(self, link: Link) -> list[dict[str, float]]:
        """Return Noria's and Dask's times. The two take turns."""
        sides = {self.case.tier: [], self.dask: []}
        for _ in range(self.rounds):
            for side, runs in sides.items():
                with self.lab.shaped(self.laptop, link):
                    script, times = self._start(side)
                script.finish()
                runs.append(times)
        return [
            {key: statistics.median(run[key] for run in runs) for key in runs[0]} for runs in sides.values()
        ]

    def _start(self, side: str) -> tuple[Command, dict[str, float]]:
        shutil.copy(short_call_client.__file__, self.laptop.home / "script.py")
        words = map(str, (side, self.case.kind, self.case.replicas, self.miners))
        script = self.laptop.start(f"{side}: {self.case.kind}", sys.executable, "script.py", *words)
        try:
            return script, json.loads(script.line_with('{"first"', seconds=SCRIPT_SECONDS))
        except AssertionError as error:
            error.add_note(str(script))
            raise
