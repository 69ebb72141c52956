"""Keep a retry from the machines on which it has failed, and a function from those that fail all its calls.

`streaks` finds the failing machines. Nothing here refuses a call: it ranks the machines that fit, and the
call gets the best rank that can serve it. So the last machine that fits is never left out.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

from noria.jail.protocol.calls import Call
from noria.market.requester.errors import plain_text
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.requester.machine_names import machine_name
from noria.native.assignment.ahead import KINDS_MAX
from noria.native.reports import CallReport
from noria.native.result import NativeResult
from noria.native.retries.outcome import failure_text, has_failed, is_late
from noria.primitives.types import Address
from noria.primitives.voice import Once

if TYPE_CHECKING:
    from noria.native.assignment.attempts import Attempt, NativeUnit
    from noria.native.assignment.state import NativeAssignment


ABSENT_SECONDS: Final = 15.0
"""How long calls wait for a better machine that is out of reach or closed. That covers a reconnection, but a
call with a bug must not need a weekend to report it. It ends before the machine counts as asleep."""
EXCLUDED: Final = (
    "{machine} gets no more calls like {label} while another machine fits them: its last {length:,} have "
    "failed, and meanwhile {successes:,} have succeeded elsewhere. Ask its owner what it lacks. Its last "
    "error was: {error}"
)


class MachineRank(NamedTuple):
    """What speaks against a machine for one call, the gravest first. The lowest rank is the best.

    Only for a retry does it count that a machine `has_only_failed`, because that may be its last attempt.
    """

    is_excluded: bool
    is_suspect: bool
    failed_attempts: int
    has_only_failed: bool


BEST_RANK: Final = MachineRank(is_excluded=False, is_suspect=False, failed_attempts=0, has_only_failed=False)


class JobFailures:
    """The failures of a job's functions and programs. `warn` gets the message about an excluded machine."""

    def __init__(self, lifecycle: JobLifecycle[NativeAssignment], warn: Callable[[str], None]) -> None:
        self.lifecycle = lifecycle
        self.warn = warn
        self._functions: dict[Hashable, FunctionFailures] = {}
        self._open_at: dict[NativeAssignment, float] = {}

    def of(self, kind: Hashable, call: Call) -> FunctionFailures:
        """Return the failures of a kind of units. A broken GPU says nothing about the calls without one."""
        key = kind, bool(call.gpus)
        failures = self._functions.pop(key, None) or FunctionFailures(self)
        self._functions[key] = failures
        if len(self._functions) > KINDS_MAX:
            del self._functions[next(iter(self._functions))]
        return failures

    def tick(self) -> None:
        """Note which miners take calls."""
        for each in self.lifecycle.roster.current:
            if each.is_open or each not in self._open_at:
                self._open_at[each] = self.lifecycle.clock()

    def is_present(self, miner: NativeAssignment) -> bool:
        """Return whether a miner takes calls, or did so a moment ago. No wait for it may stall the job."""
        if miner.is_open:
            return True
        now = self.lifecycle.clock()
        seconds = min(ABSENT_SECONDS, self.lifecycle.config.patience / 2)
        return now - self._open_at.get(miner, now) < seconds

    def may_pay(self, unit: NativeUnit, miner: NativeAssignment) -> bool:
        """Return whether money for a call can reach a miner. That in another miner's cap cannot."""
        if self.lifecycle.config.tops_up or miner.pending:
            return True
        money = max(0, miner.payment.slack) + self.lifecycle.budget.available
        return money >= unit.work.fuel_limit * miner.budget.price


class FunctionFailures:
    """Where the calls of one function or program have failed, and where they should therefore go."""

    def __init__(self, job: JobFailures) -> None:
        self._job = job
        self._lifecycle = job.lifecycle
        self.table = StreakTable()
        self._errors: dict[Address, str] = {}
        self._announced = Once()

    def preferred(self, unit: NativeUnit, miners: list[NativeAssignment]) -> list[NativeAssignment]:
        """Return those that should get a unit, of all `miners` that fit it or have it already."""
        if not (self.table.streaks or unit.work.failed_on):
            return miners
        ranks = {each: self._rank(unit, each) for each in miners}
        if len(set(ranks.values())) < 2:
            return miners
        serving = sorted(ranks[each] for each in self._serving(unit, miners))
        replicas = self._lifecycle.config.replicas
        if len(serving) < replicas:
            return miners
        return [
            each
            for each in miners
            if ranks[each] <= serving[replicas - 1]
            # Another miner would charge again for a result that this one has kept.
            or unit.work.unit_id in each.kept
            or self._is_due_for_trial(unit, each)
        ]

    def avoids(self, unit: NativeUnit, miner: NativeAssignment) -> bool:
        """Return whether `preferred` leaves out a miner that fits a unit."""
        if not any(self._rank(unit, miner)):
            return False
        others = [each for each in self._lifecycle.roster.current if each.claimant.miner not in unit.problems]
        return miner not in self.preferred(unit, [each for each in others if not each.objection(unit)])

    def reason(self, unit: NativeUnit, miner: NativeAssignment) -> str:
        """Say why `preferred` leaves out a miner. The words continue a sentence that begins with its name."""
        rank = self._rank(unit, miner)
        if rank.is_excluded:
            return "fails such calls, and gets no more of them"
        if rank.failed_attempts:
            return "has failed this call"
        return "has failed its last such calls"

    def _rank(self, unit: NativeUnit, assignment: NativeAssignment) -> MachineRank:
        miner = assignment.claimant.miner
        streak = self.table.streaks.get(miner)
        failed_on = unit.work.failed_on
        if streak is None and not failed_on:
            return BEST_RANK
        return MachineRank(
            is_excluded=streak is not None and streak.is_excluded,
            is_suspect=streak is not None and streak.is_suspect,
            failed_attempts=failed_on.count(miner),
            has_only_failed=bool(failed_on) and self.table.has_only_failed(miner),
        )

    def _serving(self, unit: NativeUnit, miners: list[NativeAssignment]) -> list[NativeAssignment]:
        """Return the miners that are worth waiting for, however busy they are.

        A group's job also waits for a sleeping machine on which the function works, if it works on no other.
        """
        payable = [each for each in miners if self._job.may_pay(unit, each)]
        present = [each for each in payable if self._job.is_present(each)]
        if self._lifecycle.config.hires_later and all(map(self._is_hopeless, present)):
            return [each for each in payable if each in present or self.table.is_proven(each.claimant.miner)]
        return present

    def _is_hopeless(self, assignment: NativeAssignment) -> bool:
        miner = assignment.claimant.miner
        streak = self.table.streaks.get(miner)
        return streak is not None and (streak.is_excluded or self.table.has_only_failed(miner))

    def _is_due_for_trial(self, unit: NativeUnit, assignment: NativeAssignment) -> bool:
        """Return whether a suspect machine gets a call. A retry is not risked for that."""
        streak = self.table.streaks.get(assignment.claimant.miner)
        if streak is None or streak.is_excluded or unit.work.failed_on:
            return False
        seconds = self._lifecycle.clock() - streak.paused_until
        return seconds >= TRIAL_SECONDS or (seconds >= 0 and not self._pending(assignment))

    def _pending(self, assignment: NativeAssignment) -> list[Attempt]:
        return [each for each in assignment.pending if each.unit.failures is self]

    # ------------------------------------------------------------ results

    def note(self, unit: NativeUnit, results: list[NativeResult]) -> None:
        """Learn from the results of a unit's replicas, and act on a machine that turns out to fail."""
        now = self._lifecycle.clock()
        failed: list[Address] = []
        succeeded: list[Address] = []
        for result in results:
            miner = result.replicas[0].receipt.miner
            if not has_failed(unit.call, result):
                succeeded.append(miner)
            # A call with a checkpoint is meant to reach its time limit.
            elif not (unit.call.checkpoint and is_late(result, CallReport.parse(result.log))):
                failed.append(miner)
                self.table.note_failure(miner, now)
                if self.table.is_failing(miner):
                    self._errors[miner] = failure_text(result)
        blamed = {*unit.work.failed_on, *failed}
        for position, miner in enumerate(succeeded):
            # A call is one witness, however many replicas it has.
            self.table.note_success(miner, now, () if position else blamed)
        for each in self._lifecycle.roster.current if blamed else ():
            if each.claimant.miner in blamed:
                self._act_on(each, unit)

    def _act_on(self, assignment: NativeAssignment, unit: NativeUnit) -> None:
        miner = assignment.claimant.miner
        streak = self.table.streaks.get(miner)
        if streak is None or not (streak.is_suspect or streak.is_excluded):
            return
        self._take_back(assignment)
        if streak.is_excluded and self._announced.claim(miner):
            message = EXCLUDED.format(
                machine=machine_name(miner),
                label=plain_text(unit.work.label) or "this one",
                length=streak.length,
                successes=self.table.elsewhere(miner).successes,
                error=self._errors[miner],
            )
            self._job.warn(message)

    def _take_back(self, assignment: NativeAssignment) -> None:
        """Recall the calls that wait at a failing machine, unless they would only return to it."""
        for attempt in self._pending(assignment):
            if attempt.is_recalled or attempt.is_kept or attempt.is_released:
                continue
            may_wait = attempt.is_ahead or not attempt.is_accepted or assignment.report.may_wait(attempt)
            if attempt.may_have_begun and not (may_wait and assignment.takes_recalls):
                continue
            if self.avoids(attempt.unit, assignment):
                assignment.recall(attempt)


# Tell a machine that fails a function's calls from calls that would fail anywhere.
#
# A machine's *streak* is its failed calls since its last success. If the machine is as good as the others, a
# streak is bad luck, and `streak_chance` says how likely that is. An unlikely streak has two consequences:
#
# - The machine is *suspect*. It pauses, and then gets one call at a time. This needs no success elsewhere,
#   because a machine that fails at once would empty the sweep before another has ended its first call.
# - The machine is *excluded*, and gets no more calls. This needs proof.
#
# A success on the machine ends both.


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
