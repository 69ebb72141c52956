"""The job behind an `Executor` or a `ProgramExecutor`: its units, prices, corrections and shutdown."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from noria.attestation.quotes import SIMULATED_NOTICE
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.unit_files import UnitFiles, in_users_terms
from noria.client.job.attempts import UnitAttempts, UnitOptions, parts_with_file_setup
from noria.client.job.corrections import Corrections
from noria.client.job.exit import UNRAISED, finish_at_exit
from noria.client.job.handle import JobHandle
from noria.client.job.lifetime import JobLifetime
from noria.client.job.settings import JobThreadSettings
from noria.client.network_futures import AnyNetworkFuture
from noria.client.random_streams import UnrepeatableRandomNumbers
from noria.market.requester.closing_report import closing_lines
from noria.market.requester.confidential.sealed_units import SealedFolders, seal_input
from noria.market.requester.lifecycle.warnings import (
    CallRetried,
    ResultsCorrected,
    SimulatedEnclaves,
    UnitsWithoutWeight,
)
from noria.market.requester.units import Part
from noria.primitives.types import FUEL_MAX
from noria.primitives.voice import Once, warn
from noria.work.files.source import ChunkUnavailable
from noria.work.units.sealing import JobKey

if TYPE_CHECKING:
    from rich.console import Console

    from noria.client.estimates.local import Estimate
    from noria.client.estimates.network import NetworkEstimate
    from noria.client.job.thread import JobThread


FUEL_LIMIT_LONG: Final = FUEL_MAX
"""Highest fuel limit for calls that exceed their first limits; equals `LocalExecutor`'s default."""
WINDOW: Final = 512
"""Maximum number of queued or running units per map."""
NO_FUTURES: Final = (
    "with audit, a future cannot be an argument, because a correction of its value would come too late: "
    "leave out audit, so that replicas check each result first"
)


class VerifiedJob:
    """The job of an `Executor` or a `ProgramExecutor`, whose results are verified before they are returned.

    Parameters
    ----------
    settings
        The user's validated options.
    console
        Shows the progress bar; None for no bar.
    files
        The executor's files.

    Attributes
    ----------
    first_limit, long_limit
        A unit's fuel limit, and the one that it gets if that is too low. The latter is None if the user has
        set a limit.

    Raises
    ------
    NoNode, WalletError, ChainAccessError, JobError
        If the node, the wallet or the program is unavailable.
    """

    def __init__(
        self,
        settings: JobThreadSettings,
        console: Console | None,
        files: ExecutorFiles,
        remarks: Callable[[], list[str]] = list,
    ) -> None:
        # This import takes half of the client's import time, so only a process that creates an executor pays
        # for it.
        from noria.client.job.thread import JobThread

        if settings.rule is not None and settings.rule.simulated:
            warn(SIMULATED_NOTICE, SimulatedEnclaves, blames_caller=True)
        self.owner = os.getpid()
        room = files.room
        self.thread = JobThread(settings, lambda: room.is_full)
        key = self.thread.job_key
        self._folders = None if key is None else SealedFolders(key)
        self._lifetime = JobLifetime(
            self.thread, files, console, lambda view: closing_lines(view) + remarks()
        )
        self.calls = self._lifetime.calls
        if settings.choice.audit:
            self.calls.graph.refusal = NO_FUTURES
        self.corrections = Corrections()
        self.handle = JobHandle(self.thread, self.corrections, self.calls.graph)
        self._is_concluded = False
        self._borrowers: set[str] = set()
        self.first_limit: int = settings.fuel_limit or self.thread.facts.number("unit_fuel_max")
        self.long_limit: int | None = None if settings.fuel_limit else FUEL_LIMIT_LONG
        self.warnings = LimitWarnings(self.thread)
        self.check_open = self._lifetime.check_open
        finish_at_exit(self)

    def lend_to(self, library: str) -> None:
        """Note that a library gets results, and warn if audits may correct them without its knowledge."""
        if self.thread.settings.choice.audit and library not in self._borrowers:
            self._borrowers.add(library)
            warn(
                f"{library} cannot take back a result that an audit corrects later, so use its values only "
                "after the executor's shutdown, which then raises ResultsCorrected, or remove audit",
                RuntimeWarning,
            )

    def start(
        self, future: AnyNetworkFuture, parts: tuple[Part, ...], options: UnitOptions
    ) -> AnyNetworkFuture:
        """Queue a future's unit. Every unit passes through here, and a confidential one is sealed here."""
        closing = None
        if (key := self.thread.job_key) is not None:
            parts, closing = self._sealed(key, parts, future.unit_files)
        UnitAttempts(self, future, parts, closing, options).queue()
        return future

    def _sealed(
        self, key: JobKey, parts: tuple[Part, ...], files: UnitFiles
    ) -> tuple[tuple[Part, ...], Callable[[int], Part]]:
        """Seal an input together with its folder, of which the job then knows nothing."""
        if files.source is None:
            return seal_input(key, parts)
        assert self._folders is not None
        try:
            folder = self._folders.part(files.source)
        except ChunkUnavailable as error:
            raise in_users_terms(error) from None
        return seal_input(
            key, parts_with_file_setup(parts, files.setup) if files.is_python else parts, folder
        )

    def priced(
        self, local: Estimate, fuel_limit: int | None = None, *, names_runtime: bool = False
    ) -> NetworkEstimate:
        """Add this job's price, verification and workers to the measurements of a sample."""
        from noria.client.estimates.network import NetworkEstimate

        limit = fuel_limit or self.thread.settings.fuel_limit or round(local.fuel.most)
        policy = self.thread.policy_for(limit, local.input_bytes, local.has_folder or names_runtime)
        return NetworkEstimate(
            local=local,
            price=self.thread.usual_price(),
            replicas=policy.replicas,
            audit=policy.audit,
            workers=sum(assignment.workers for assignment in self.thread.view().assignments),
        )

    def shutdown(self, *, wait: bool, cancel_futures: bool, stop_running: bool) -> None:
        """Refuse new calls, close the job when the others have ended, and raise `ResultsCorrected` if due."""
        self._lifetime.shutdown(wait=wait, cancel_futures=cancel_futures, stop_running=stop_running)
        if not (wait and self.calls.may_wait):
            return
        if self._folders is not None:
            self._folders.clear()
        if not self._is_concluded:
            self._is_concluded = True
            self._conclude(is_interrupted=stop_running)

    def _conclude(self, *, is_interrupted: bool) -> None:
        """Deal with the invalid results of a closed job."""
        reused = "" if self.calls.run is None else self.calls.run.banned_notice
        earlier = UNRAISED.pop(self.thread, str)()
        problem = "; ".join(filter(None, [self.corrections.describe(), reused, earlier]))
        if problem:
            UNRAISED[self.corrections] = lambda: problem
        if self.handle.disputes_at_shutdown:
            self.handle.dispute(is_interrupted=is_interrupted)
        # An error must not take the place of an interrupt, and nobody hears one that ends a generator.
        if problem and isinstance(sys.exception(), Exception | None):
            del UNRAISED[self.corrections]
            raise ResultsCorrected(problem)
        if problem:
            warn(problem, ResultsCorrected, may_raise=False)


# Warn of calls that exceed a job's usual limits of fuel and input.


LIMIT_NOTICE: Final = (
    "the program got a higher fuel limit, and with it other random numbers. If it uses them, long samples "
    "are too rare: set fuel_limit or --fuel"
)


class LimitWarnings:
    """A job's warnings about calls that need more fuel or input than usual.

    Each is shown once. One that the user has turned into an error is raised every time.
    """

    def __init__(self, thread: JobThread) -> None:
        self._thread = thread
        self._shown = Once()

    def check_input(self, size: int) -> None:
        """Warn if an input of `size` bytes is too large for a certificate."""
        most = self._thread.facts.weight_bytes
        if size > most and self._thread.settings.public:
            self._no_weight(f"a call has {size:,} bytes of input", f"{most:,} bytes")

    def long_call(self, reason: str) -> None:
        """Warn that a call needs too much fuel for a certificate."""
        self._no_weight(reason, f"{self._thread.facts.number('unit_fuel_max'):,} fuel")

    def retry(self, message: str, *, is_second: bool = False) -> None:
        """Warn that a paid attempt is repeated with more fuel."""
        if self._thread.has_wages:
            topic = "second retry" if is_second else "retry"
            self._once(topic, f"{message}. Set fuel_limit or --fuel to avoid this", CallRetried)
        else:
            self.long_call(message)

    def other_random_numbers(self) -> None:
        """Warn that a higher fuel limit has changed a program's random numbers."""
        self._once("limit", LIMIT_NOTICE, UnrepeatableRandomNumbers)

    def _no_weight(self, reason: str, limit: str) -> None:
        thread = self._thread
        # With the fork, all paid work earns weight. Before it, unpinned and confidential work never does.
        if not thread.has_wages and thread.program.is_pinned and thread.job_key is None:
            message = (
                f"{reason}. Units above {limit} earn no weight, so fewer miners accept "
                "them: split the work if you can"
            )
            self._once(limit, message, UnitsWithoutWeight)

    def _once(self, topic: str, message: str, kind: type[Warning]) -> None:
        if topic not in self._shown:
            warn(message, kind)
            self._shown.claim(topic)
