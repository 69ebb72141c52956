"""Tell the user about missing miners, and fail the units of a job that cannot progress."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from math import inf
from typing import Final

from noria.market.requester.assignment.channel import ChannelState, MinerChannel
from noria.market.requester.assignment.connection import ANSWER_SECONDS, DIAL_SECONDS
from noria.market.requester.assignment.session import RETRY_SECONDS
from noria.market.requester.assignment.state import AssignmentState
from noria.market.requester.errors import (
    JobStalled,
    MinersUnreachable,
    NoEnclave,
    NoMachine,
    first_of,
)
from noria.market.requester.lifecycle.warnings import JobWaits, NetworkTrouble, WarningSink
from noria.market.requester.machine_names import machine_name
from noria.market.requester.scheduling.placement import INSTALL_WAIT_SECONDS
from noria.market.requester.scheduling.scheduler import Scheduler
from noria.market.requester.scheduling.timeouts import (
    PATIENCE_SECONDS,
    StallTimer,
    first_line,
    stalled_message,
)
from noria.market.requester.status import JobView, explain
from noria.primitives.voice import LOGGER, Once

REPORT_SECONDS: Final = 3.0
"""A miner that has been unreachable for this long causes a warning."""
UNREACHABLE_SECONDS: Final = 20.0
"""Least time after the draw before a job whose miners have never answered gives up."""
ABSENT_REPORTS_MAX: Final = 4
"""Most warnings about miners that have never answered. A job may draw dozens of them."""
RECONNECT_SECONDS: Final = DIAL_SECONDS + RETRY_SECONDS[1] + ANSWER_SECONDS
"""After this machine's line is back, a healthy miner may need a failed dial, a pause and a greeting."""
CUT_OFF: Final = (
    "this machine reaches none of the job's miners, and keeps trying: check its own connection first. "
    "`noria job explain` shows each error"
)
INSTALLING: Final = (
    "the calls wait for miners that are installing their runtime, which takes about 4 minutes once. The job "
    f"waits at most {INSTALL_WAIT_SECONDS / 60:g} minutes"
)
FEW_HAVE_RUNTIME: Final = (
    "most of the chosen miners lack the calls' runtime, so the few others could more easily agree on a wrong "
    "result. With the option confidence, this machine checks each call that a miner has passed on"
)


class Watchdog:
    """Watches one job. The arguments belong to its `JobRunner`, which calls `tick` periodically.

    `exhaustion` returns why no further miner can be drawn, or an empty string while one may come.
    `is_group` says that the miners are a group's members, whose machines often sleep.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        assignments: Sequence[AssignmentState],
        view: Callable[[], JobView],
        exhaustion: Callable[[], str],
        *,
        patience: float,
        warn: WarningSink,
        clock: Callable[[], float],
        is_group: bool = False,
    ) -> None:
        self._is_group = is_group
        self._scheduler = scheduler
        self._assignments = assignments
        self._view = view
        self._exhaustion = exhaustion
        self._warn = warn
        self._clock = clock
        self._patience = patience
        self._timer = StallTimer(patience, clock)
        self._work_timer = StallTimer(inf, clock)
        self._reported = Once()
        self._cut_off_at = -inf
        # A user who has raised the patience wants to wait for the miners.
        self._fails_early = patience <= PATIENCE_SECONDS

    def tick(self, signs: Hashable, confirmation_seconds: float = 0.0) -> None:
        """Check the job. `signs` changes whenever the job progresses on chain or transfers data.

        `confirmation_seconds` extends the patience, because a light client sees progress that much later.
        """
        self._timer.seconds = self._patience + confirmation_seconds + self._scheduler.grace_seconds
        self._check_line()
        self._check_miners()
        self._check_ended()
        self._check_program()
        self.report_runtimes()
        self._check_progress(signs)

    def report_substitution(self) -> None:
        """Warn once if this machine runs units in place of missing miners."""
        if self._scheduler.placement.is_substituting:
            self._report(
                "substitution",
                f"fewer than {self._scheduler.miners_min} miners are available, so this machine also runs "
                "the calls to check them, which can be slow: while the job runs, `noria job explain` shows "
                "why, and in a group, `noria network status` names the absent machines",
            )

    def report_runtimes(self) -> None:
        """Warn once if units wait for installations, and once if a minority of the miners runs them."""
        asked = [each.runtimes for each in self._assignments if each.runtimes.is_asked]
        lacking = sum(each.has_lasting_problem for each in asked)
        if self._scheduler.placement.awaits_runtime:
            if any(each.is_installing for each in asked):
                self._report("installing", INSTALLING)
            return
        if self._scheduler.is_lot:
            # Even a short preparation passes drawn seats on.
            lacking = sum(bool(each.problem) for each in asked)
        if self._scheduler.counts.done and len(asked) / 2 < lacking < len(asked):
            self._report("runtime", FEW_HAVE_RUNTIME)

    def _report(self, topic: Hashable, message: str) -> None:
        if self._reported.claim(topic):
            self._warn(message, NetworkTrouble)

    def _check_line(self) -> None:
        """Warn without naming a miner if all that have ever answered are out of reach."""
        known = [each.channel for each in self._assignments if each.channel.workers and not each.is_over]
        if known and all(each.state in (ChannelState.SILENT, ChannelState.UNREACHABLE) for each in known):
            now = self._cut_off_at = self._clock()
            if all(now - (each.down_since or now) >= REPORT_SECONDS for each in known):
                self._report("line", CUT_OFF)

    def _may_name(self, channel: MinerChannel, down_since: float) -> bool:
        """Return whether this machine's own line does not explain why a miner is out of reach."""
        if self._clock() - self._cut_off_at < RECONNECT_SECONDS:
            return False
        # An idle connection notices a cut late, so only an answer shows that the line works.
        answers = (each.channel.answered_at for each in self._assignments if each.is_usable)
        return not channel.workers or any(at > down_since for at in answers)

    def _check_miners(self) -> None:
        self.report_substitution()
        now = self._clock()
        longest = 0.0
        reasons = set()
        absent = 0
        # While others work, a member that is off needs no remedy. `noria job explain` still names it.
        is_usual = self._is_group and any(each.is_usable for each in self._assignments)
        for assignment in self._assignments:
            channel = assignment.channel
            if channel.state is ChannelState.UNREACHABLE and channel.down_since is not None:
                seconds = now - channel.down_since
                reason = channel.reason
                longest = max(longest, seconds)
                reasons.add(reason)
                if not channel.workers:
                    absent += 1
                is_due = seconds >= REPORT_SECONDS and (channel.workers or absent <= ABSENT_REPORTS_MAX)
                if is_due and not is_usual and self._may_name(channel, channel.down_since):
                    miner = assignment.claimant.miner
                    self._report(miner.hex(), f"miner {machine_name(miner)} gets no calls: {reason}")
        if not (self._fails_early and self._scheduler.live and longest >= UNREACHABLE_SECONDS):
            return
        # Once a miner has answered, an outage is probably temporary and the full patience applies.
        channels = [each.channel for each in self._assignments]
        if any(
            each.workers or each.state in (ChannelState.FINDING, ChannelState.GREETING) for each in channels
        ):
            return
        if exhaustion := self._exhaustion():
            self._scheduler.fail_all(
                MinersUnreachable(
                    f"no miner of the job can be reached: {first_of(reasons)}. No other can be drawn, "
                    f"because {exhaustion}. Check that the miners run and accept connections on these "
                    "ports; `noria price` tests the connections"
                )
            )

    def _check_ended(self) -> None:
        """Fail the units of a confidential job that has lost all its miners, because it hires no others."""
        scheduler = self._scheduler
        channels = [each.channel for each in self._assignments]
        if not channels or not scheduler.live or scheduler.is_running_locally:
            return
        if channels[0].terms.custody is not None and all(each.is_over for each in channels):
            reasons = first_of({each.reason for each in channels})
            scheduler.fail_all(NoEnclave(f"no miner of the job is left ({reasons}): start a new job"))

    def _check_program(self) -> None:
        """Report miners that lack a pinned program, and fail the units if no other miner is left."""
        assignments = self._assignments
        scheduler = self._scheduler
        lacking = [each for each in assignments if each.terms.module is None and each.lacks_program]
        if not lacking or not scheduler.live or scheduler.is_running_locally:
            return
        problem = "cannot load the job's program, although the network pins it"
        if self._fails_early and all(each.is_over for each in assignments):
            remedy = "ask their operators to run `noria runtime install` for it, or try again later"
            scheduler.fail_all(NoMachine(f"the job's miners {problem}: {remedy}"))
            return
        for each in lacking:
            miner = each.claimant.miner
            self._report(miner.hex(), f"miner {machine_name(miner)} gets no calls: it {problem}")

    def _check_progress(self, signs: Hashable) -> None:
        scheduler = self._scheduler
        counts = self._scheduler.counts
        is_moving = not scheduler.live or scheduler.is_running_locally or scheduler.placement.awaits_runtime
        progress = (counts.done, counts.failed, counts.stopped, counts.messages, len(self._assignments))
        self._work_timer.seconds = self._timer.seconds + scheduler.credible_work_seconds
        self._work_timer.observe((signs, progress), is_moving=is_moving)
        # A benched miner has no units, whatever it reports.
        is_at_work = any(
            each.is_at_work and each.index not in scheduler.benched for each in self._assignments
        )
        is_believed = is_at_work and not self._work_timer.is_over
        self._timer.observe((signs, progress), is_moving=is_moving or is_believed)
        if self._timer.should_notify():
            self._warn(first_line(explain(self._view())), JobWaits)
        if self._timer.is_over:
            view = self._view()
            waited = self._work_timer.waited if is_at_work else self._timer.waited
            message = stalled_message(explain(view), waited, is_at_work=is_at_work)
            if exhaustion := self._exhaustion():
                message += f" No other miner can be drawn, because {exhaustion}."
            LOGGER.warning("job %s has stalled", view.job)
            self._timer.reset()
            scheduler.fail_all(JobStalled(message))
