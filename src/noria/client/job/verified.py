"""The shared core of `Executor` and `ProgramExecutor`: job, unit submission, progress bar and shutdown."""

from __future__ import annotations

import os
import warnings
from collections.abc import Callable, Hashable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from noria.attestation.quotes import SIMULATED_NOTICE
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.unit_files import UnitFiles, in_users_terms
from noria.client.job.corrections import Corrections, Corrector, Origin
from noria.client.job.exit import finish_at_exit
from noria.client.job.handle import JobHandle
from noria.client.job.lifetime import JobLifetime
from noria.client.job.settings import JobThreadSettings
from noria.client.job.warnings import CallRetried, ResultsCorrected, SimulatedEnclaves, warn_of_job
from noria.client.job.warnings import UnitsWithoutWeight as UnitsWithoutWeight
from noria.client.network_futures import AnyNetworkFuture, outcome_of
from noria.client.random_streams import UnrepeatableRandomNumbers
from noria.client.returned_objects import second_input
from noria.market.requester.confidential.sealed_units import SealedFolders, open_result, seal_input
from noria.market.requester.units import Part, WorkUnit, make_part
from noria.market.requester.verification.verified_result import Reviser, VerifiedResult
from noria.primitives.amounts import format_amount
from noria.primitives.types import FUEL_MAX
from noria.work.files.source import ChunkUnavailable
from noria.work.preludes.file_setup import with_file_setup
from noria.work.units.sealing import JobKey

if TYPE_CHECKING:
    from rich.console import Console

    from noria.client.estimates.local import Estimate
    from noria.client.estimates.network import NetworkEstimate

FUEL_LIMIT_LONG: Final = FUEL_MAX
"""Highest fuel limit for calls that exceed their first limits; equals `LocalExecutor`'s default."""
WINDOW: Final = 512
"""Maximum number of queued or running units per map."""
LIMIT_NOTICE: Final = (
    "the program got a higher fuel limit, and with it other random numbers. If it uses them, a second run "
    "may differ, and long samples are too rare: set fuel_limit or --fuel"
)
NO_FUTURES: Final = (
    "with audit, a future cannot be an argument, because a correction of its value would come too late: "
    "leave out audit, so that replicas check each result first"
)


class BaseExecutor:
    """Runs an executor's units as one job.

    Parameters
    ----------
    settings
        The user's validated options.
    fuel_limit
        Maximum fuel per unit. None uses the limit of a certificate, and raises it for calls that need more.
    console
        Shows the progress bar; None for no bar.
    files
        The executor's files.

    Raises
    ------
    NoNode, WalletError, ChainAccessError, JobError
        If the node, the wallet or the program is unavailable.
    """

    def __init__(
        self,
        settings: JobThreadSettings,
        fuel_limit: int | None,
        console: Console | None,
        files: ExecutorFiles,
    ) -> None:
        # Half of the client's import time, which a process that creates no executor does not pay.
        from noria.client.job.thread import JobThread

        if settings.rule is not None and settings.rule.simulated:
            warnings.warn(SIMULATED_NOTICE, SimulatedEnclaves, stacklevel=3)
        self.owner = os.getpid()
        self._fuel_limit = fuel_limit
        self._warned: set[str] = set()
        output = files.output
        self.job_thread = JobThread(settings, lambda: output is not None and output.is_full)
        key = self.job_thread.job_key
        self._folders = None if key is None else SealedFolders(key)
        self._lifetime = JobLifetime(self.job_thread, files, console)
        self.calls = self._lifetime.calls
        if settings.choice.audit:
            self.calls.graph.refusal = NO_FUTURES
        self.corrections = Corrections()
        self.job = JobHandle(self.job_thread, self.corrections, self.calls.graph)
        self._is_concluded = False
        self._weight_limit = self.job_thread.facts.number("unit_fuel_max")
        self.check_open = self._lifetime.check_open
        finish_at_exit(self)

    def start(
        self,
        make: Callable[[], tuple[AnyNetworkFuture, tuple[Part, ...]]],
        calls: int = 1,
        *,
        is_expected: bool = False,
        is_bounded: bool = False,
        kind: Hashable = None,
        joins: int = 1,
        is_next: bool = False,
        may_grow: bool = True,
        origin: Origin | None = None,
        offset: Callable[[int], int] | None = None,
        label: str = "",
    ) -> AnyNetworkFuture:
        """Build and queue one unit. Every unit passes through here, and a confidential one is sealed here.

        Parameters
        ----------
        make
            Returns the future and the input; raises if the call is invalid.
        calls
            Number of calls that the unit represents in the progress bar; 0 if the caller counts them.
        is_expected
            Whether the bar's total already includes these calls.
        is_bounded
            Whether the caller limits its own queued units, so that this method need not block.
        kind
            Groups units with similar fuel use.
        joins
            Number of calls in an automatically sized chunk.
        is_next
            Whether the unit continues started work and so has priority.
        may_grow
            Whether the unit may exceed its first fuel limit, if the user set no limit.
        origin
            The position of a map's calls; None for a call of its own.
        offset
            For a program that draws random numbers: says by how much to lower a fuel limit.
        label
            Names the unit in `noria web`.
        """
        if not is_expected:
            self.calls.counter.expect(calls)
        try:
            future, parts = make()
            key = self.job_thread.job_key
            closing = None
            if key is not None:
                parts, closing = self._sealed(key, parts, future.unit_files)
            limit = self._fuel_limit or self._weight_limit
            long_limit = FUEL_LIMIT_LONG if may_grow and self._fuel_limit is None else None
            lowered = 0 if offset is None else offset(limit)
            limit = limit - lowered
            long_limit = long_limit and long_limit - lowered

            attempts: list[str] = []
            if self.job_thread.settings.choice.audit:
                origin = origin or Origin(self.corrections.next_submission())

            def on_result(
                corrector: Corrector | None, repeat: Callable[..., None], result: VerifiedResult
            ) -> None:
                nonlocal parts
                try:
                    if attempts:
                        self._warn_of_retry(attempts[0])
                    if long_limit is not None and result.fuel > limit:
                        self._warn_of_long_calls(f"a call needs {result.fuel:,} fuel")
                    if offset is not None and result.fuel_limit > limit and "limit" not in self._warned:
                        warn_of_job(LIMIT_NOTICE, UnrepeatableRandomNumbers)
                        self._warned.add("limit")
                except Warning as error:
                    # The user has turned warnings into errors.
                    future.fail(error)
                    return
                files = future.unit_files
                had_folder = files.source is not None
                outcome = outcome_of(result)
                end = second_input(future.conclude, files.stdout(outcome), parts[-1].data) if parts else None
                is_repeated = end is not None or files.repeats(outcome)
                if end is not None:
                    parts = (*parts[:-1], make_part(end))
                if corrector is not None:
                    corrector.is_superseded = is_repeated or (not had_folder and bool(files.first_error))
                if not is_repeated:
                    future.settle(result, None if key is None else open_result(key, result))
                    return
                future.charge(result)
                repeat(repeat, result)
                if future.is_stopping:
                    future.stop()

            def on_retry(result: VerifiedResult) -> None:
                future.charge(result)
                attempts.append(
                    f"a call did not end within {result.fuel_limit:,} fuel. That attempt cost "
                    f"{format_amount(result.cost)}; retrying with more fuel"
                )
                # As an error, the warning comes again with the result.
                with suppress(Warning):
                    self._warn_of_retry(attempts[-1], is_second=len(attempts) > 1)

            def queue(repeat: Callable[..., None], before: VerifiedResult | None = None) -> None:
                folder = future.unit_files.source if key is None else None
                is_audited = self.job_thread.settings.choice.audit
                # No audit corrects the first attempt, so its error must not become the call's.
                may_revert = not is_audited and before and before.folder is None and folder is not None
                corrector = Corrector(self.corrections, origin, future) if is_audited and origin else None
                unit = WorkUnit(
                    self.job_thread.program.id,
                    _with_file_setup(parts) if folder is not None and future.unit_files.is_python else parts,
                    limit,
                    on_result=partial(on_result, corrector, repeat),
                    on_error=partial(future.fail_over, before) if before and may_revert else future.fail,
                    on_start=future.begin,
                    long_limit=long_limit,
                    on_retry=on_retry,
                    kind=kind,
                    calls=joins,
                    is_next=is_next or before is not None,
                    closing=closing,
                    label=label,
                    folder=folder,
                    offset=lowered,
                )
                if corrector is not None:
                    unit.reviser = Reviser(corrector)
                most = self.job_thread.facts.weight_bytes
                if unit.input_bytes > most and self.job_thread.settings.public:
                    self._warn_of_weight(f"a call has {unit.input_bytes:,} bytes of input", f"{most:,} bytes")
                future.canceller = self.job_thread.stop_unit
                future.unit = unit
                self.job_thread.add(unit, future, is_bounded=is_bounded)

            # A closure over `queue` would form a cycle, which keeps the input and the result in memory.
            queue(queue)
        except BaseException:
            self.calls.counter.end(calls)
            raise
        self.calls.track(future, calls)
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
        return seal_input(key, _with_file_setup(parts) if files.is_python else parts, folder)

    def priced(self, local: Estimate) -> NetworkEstimate:
        """Add this job's price, verification and workers to the measurements of a sample."""
        from noria.client.estimates.network import NetworkEstimate

        policy = self.job_thread.policy_for(
            self._fuel_limit or round(local.fuel.most), local.input_bytes, local.has_folder
        )
        return NetworkEstimate(
            local=local,
            price=self.job_thread.usual_price(),
            replicas=policy.replicas,
            audit=policy.audit,
            workers=sum(assignment.workers for assignment in self.job_thread.view().places),
        )

    def _warn_of_retry(self, message: str, *, is_second: bool = False) -> None:
        topic = "second retry" if is_second else "retry"
        if not self.job_thread.has_wages:
            self._warn_of_long_calls(message)
        elif topic not in self._warned:
            warn_of_job(f"{message}. Set fuel_limit or --fuel to avoid this", CallRetried)
            self._warned.add(topic)

    def _warn_of_long_calls(self, reason: str) -> None:
        self._warn_of_weight(reason, f"{self._weight_limit:,} fuel")

    def _warn_of_weight(self, reason: str, limit: str) -> None:
        # With the fork, all paid work earns weight. Before it, unpinned and confidential work never does.
        if (
            limit not in self._warned
            and not self.job_thread.has_wages
            and self.job_thread.program.is_pinned
            and self.job_thread.job_key is None
        ):
            warn_of_job(
                f"{reason}. Units above {limit} earn no weight, so fewer miners accept "
                "them: split the work if you can",
                UnitsWithoutWeight,
            )
            self._warned.add(limit)

    def shutdown(self, *, wait: bool, cancel_futures: bool, stop_running: bool) -> None:
        """Refuse new calls and close the job when the submitted calls have ended."""
        self._lifetime.shutdown(wait=wait, cancel_futures=cancel_futures, stop_running=stop_running)
        if wait and self._folders is not None:
            self._folders.clear()
        if wait and not self._is_concluded:
            self._is_concluded = True
            self._conclude(is_interrupted=stop_running)

    def _conclude(self, *, is_interrupted: bool) -> None:
        """Deal with the invalid results of a closed job."""
        if self.job.disputes_at_shutdown:
            self.job.dispute(is_interrupted=is_interrupted)
        if count := len(self.job.corrections):
            warnings.warn(
                f"a miner was caught, which voids {count:,} of the returned results: replace them from "
                "executor.job.corrections",
                ResultsCorrected,
                stacklevel=4,
            )


def _with_file_setup(parts: tuple[Part, ...]) -> tuple[Part, ...]:
    start = sum(len(part.data) for part in parts[:-1])
    return *parts[:-1], make_part(with_file_setup(WorkUnit.join(parts))[start:])
