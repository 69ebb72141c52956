"""Tell a machine that fails a function's calls from calls that would fail anywhere.

A machine's *streak* is its failed calls since its last success. If the machine is as good as the others, a
streak is bad luck, and `streak_chance` says how likely that is. An unlikely streak has two consequences:

- The machine is *suspect*. It pauses, and then gets one call at a time. This needs no success elsewhere,
  because a machine that fails at once would empty the sweep before another has ended its first call.
- The machine is *excluded*, and gets no more calls. This needs proof.

A success on the machine ends both.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from noria.primitives.types import Address

STREAK_MIN: Final = 3
"""Even the best program has one or two bad arguments in a row."""
SUSPECT_CHANCE: Final = 0.05
"""A false suspicion is cheap, because the machine's next success ends it."""
PRESUMED_SUCCESSES: Final = 3
"""A suspicion credits the others with these. They are the fewest with which `STREAK_MIN` failures suffice."""
EXCLUDED_CHANCE: Final = 0.001
"""The level for a machine's first streak. After n successes, it is divided by (n + 1)².

Each success can begin another streak, so a fixed level would exclude every machine of a long sweep sooner or
later. These levels add up to less than 0.002 for a sweep of any length.
"""
WITNESSES_MIN: Final = 3
"""The chance assumes independent calls, but neighbours in a sweep often fail together, and the machine that
gets the first of them is free for the next. So an exclusion also needs this many *witnesses*: failures after
a new success elsewhere, or failed calls whose retries have succeeded elsewhere."""
PAUSE_SECONDS: Final = 2.0
PAUSE_GROWTH: Final = 4.0
"""Six more calls fail on a suspect machine while the others need an hour for their first ones."""
PAUSE_SECONDS_MAX: Final = 86_400.0
TRIAL_SECONDS: Final = 30.0
"""If no call fails for this long after a pause, the machine gets calls for all its cores. A healthy one would
otherwise idle them until its single call has ended."""


class CallTally(NamedTuple):
    """How many calls have failed, and how many have succeeded."""

    failures: int = 0
    successes: int = 0


def streak_chance(length: int, known: CallTally) -> float:
    """Return the chance that the next `length` calls all fail, if they fail as often as the `known` ones.

    This is Laplace's rule of succession: after f failures in n calls, the next fails with the chance
    (f + 1) / (n + 2). Unlike f / n, it allows for how little a few calls say about the rate.
    """
    failures = known.failures + 1
    calls = known.failures + known.successes + 2
    gamma = math.lgamma
    return math.exp(gamma(failures + length) - gamma(failures) + gamma(calls) - gamma(calls + length))


@dataclass(slots=True)
class Streak:
    """One machine's failures since its last success.

    Attributes
    ----------
    before
        Each machine's outcomes when the streak began.
    witnesses, seen_successes
        See `WITNESSES_MIN`; and the successes elsewhere as of the latest failure.
    pause_seconds, paused_until
        The length and the end of the latest pause.
    """

    before: dict[Address, CallTally]
    length: int = 0
    witnesses: int = 0
    seen_successes: int = 0
    is_suspect: bool = False
    is_excluded: bool = False
    pause_seconds: float = 0.0
    paused_until: float = -math.inf


@dataclass(slots=True)
class StreakTable:
    """The outcomes of one function's calls on each machine, and the streaks among them."""

    outcomes: dict[Address, CallTally] = field(default_factory=dict)
    streaks: dict[Address, Streak] = field(default_factory=dict)

    def note_failure(self, miner: Address, now: float) -> None:
        """Record that a call has failed on a machine."""
        if miner not in self.streaks:
            self.streaks[miner] = Streak(dict(self.outcomes))
        streak = self.streaks[miner]
        streak.length += 1
        failures, successes = self.outcomes.get(miner, CallTally())
        self.outcomes[miner] = CallTally(failures + 1, successes)
        seen = self.elsewhere(miner).successes
        if seen > streak.seen_successes:
            streak.witnesses += 1
        streak.seen_successes = seen
        self._review(miner, now)
        self._judge(miner)
        # The calls that were running when a pause began say nothing new.
        if streak.is_suspect and now >= streak.paused_until:
            longer = max(PAUSE_SECONDS, PAUSE_GROWTH * streak.pause_seconds)
            streak.pause_seconds = min(longer, PAUSE_SECONDS_MAX)
            streak.paused_until = now + streak.pause_seconds

    def note_success(self, miner: Address, now: float, failed_on: Iterable[Address] = ()) -> None:
        """Record that a call has succeeded on a machine, after it had `failed_on` others."""
        self.streaks.pop(miner, None)
        failures, successes = self.outcomes.get(miner, CallTally())
        self.outcomes[miner] = CallTally(failures, successes + 1)
        self._review(miner, now)
        for other in self.streaks.keys() & failed_on:
            self.streaks[other].witnesses += 1
            self._judge(other)

    def has_only_failed(self, miner: Address) -> bool:
        """Return whether calls have ended on a machine, and none has succeeded."""
        return miner in self.streaks and not self.outcomes[miner].successes

    def is_failing(self, miner: Address) -> bool:
        """Return whether a machine's streak is long enough to be judged."""
        return miner in self.streaks and self.streaks[miner].length >= STREAK_MIN

    def is_proven(self, miner: Address) -> bool:
        """Return whether the latest call on a machine has succeeded."""
        return miner in self.outcomes and miner not in self.streaks

    def elsewhere(self, miner: Address) -> CallTally:
        """Return the outcomes on the machines with which a streak is compared, since it began."""
        return _total(self._controls(miner).values())

    def _controls(self, miner: Address) -> dict[Address, CallTally]:
        """Leave out the machines that fail too, because two of them would otherwise excuse each other."""
        controls = {}
        for other, total in self.outcomes.items():
            before = self.streaks[miner].before.get(other, CallTally())
            since = CallTally(total.failures - before.failures, total.successes - before.successes)
            if other != miner and (since.successes or not self.is_failing(other)):
                controls[other] = since
        return controls

    def _chance(self, miner: Address, presumed: int = 0) -> float:
        """Return the chance of a streak, by the recent or the overall rate, whichever explains it better.

        The recent one shows a bad part of a sweep. The overall one rests on more calls.
        """
        streak = self.streaks[miner]
        controls = self._controls(miner)
        credit = CallTally(0, presumed)
        recent = _total([credit, *controls.values()])
        earlier = streak.before.get(miner, CallTally())
        overall = _total([credit, earlier, *(self.outcomes[each] for each in controls)])
        return max(streak_chance(streak.length, recent), streak_chance(streak.length, overall))

    def _review(self, reporter: Address, now: float) -> None:
        """Update the suspicions after an outcome. One from a sound machine is worth a trial on the others."""
        is_sound = not self.is_failing(reporter)
        for miner, streak in self.streaks.items():
            if streak.length >= STREAK_MIN and not streak.is_excluded:
                streak.is_suspect = self._chance(miner, PRESUMED_SUCCESSES) <= SUSPECT_CHANCE
                if is_sound:
                    streak.paused_until = min(streak.paused_until, now)

    def _judge(self, miner: Address) -> None:
        """Exclude a machine if that is proven. Only new evidence against it is a reason to ask.

        Successes elsewhere alone would convict a machine that has long since begun a good call.
        """
        streak = self.streaks[miner]
        if streak.length < STREAK_MIN or streak.witnesses < WITNESSES_MIN:
            return
        if self._chance(miner) <= EXCLUDED_CHANCE / (self.outcomes[miner].successes + 1) ** 2:
            streak.is_excluded = True


def _total(parts: Iterable[CallTally]) -> CallTally:
    return CallTally(*map(sum, zip(*parts, strict=True)))
