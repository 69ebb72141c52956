"""Read-only access to the status of an executor's job."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import closing
from typing import TYPE_CHECKING

from noria.client.graph.task_graph import TaskGraph
from noria.client.job.corrections import Correction, Corrections
from noria.client.network_futures import AnyNetworkFuture
from noria.market.requester.status import Explanation, JobView, explain
from noria.primitives.addresses import checksum_address
from noria.primitives.voice import show

if TYPE_CHECKING:
    from noria.account.providers.rpc_access import ChainFacts
    from noria.client.job.thread import JobThread


class JobHandle:
    """The job behind an `Executor`. Thread-safe."""

    def __init__(self, job_thread: JobThread, corrections: Corrections, graph: TaskGraph) -> None:
        self._job_thread = job_thread
        self._corrections = corrections
        self._graph = graph
        self._snapshot = job_thread.view
        self.disputes_at_shutdown = True
        """If false, the owner calls `dispute` later, for example after saving the results."""

    @property
    def id(self) -> int | None:
        """Number of the job on its chain; None until it is open."""
        return self._snapshot().job

    @property
    def state(self) -> str:
        """``new``, ``opening``, ``assigning``, ``running``, ``closing``, ``closed`` or ``failed``.

        It is ``lingering`` if the executor has left the job open for the next one.
        """
        return self._snapshot().state

    @property
    def corrections(self) -> list[Correction]:
        """The calls whose returned results are void. The list is complete once the executor has shut down."""
        return self._corrections.in_order()

    @property
    def key_holders(self) -> tuple[str, ...]:
        """The addresses of the miners whose enclaves may have a confidential job's key."""
        custody = self._job_thread.custody
        return tuple(map(checksum_address, custody.holders if custody else ()))

    def wait(self, timeout: float | None = None) -> bool:
        """Wait for all submitted calls and pending corrections; return False after `timeout` seconds."""
        begin = time.monotonic()
        if not self._graph.wait(timeout):
            return False
        return self._job_thread.wait(None if timeout is None else timeout - (time.monotonic() - begin))

    def count_workers(self) -> int:
        """Return how many units the job's miners say that they can run at once."""
        return self._job_thread.count_workers()

    def watch_reruns(self, watcher: Callable[[AnyNetworkFuture], None]) -> None:
        """Pass a finished future to `watcher` whenever a caught miner's unit has run again."""
        self._corrections.watchers.append(watcher)

    def void_units(self) -> frozenset[bytes]:
        """Return the ids of the units whose returned results are void, in a job without audits."""
        return self._corrections.void_units

    def connection(self) -> tuple[str, ChainFacts]:
        """Return the node that answered first, or a light client's folder, and the facts of its chain."""
        return self._job_thread.url, self._job_thread.facts

    def earlier_bans(self, since: float | None = None) -> set[str]:
        """Return the addresses of the miners that this user has banned on the job's chain.

        A ban that has expired counts only if it has lasted beyond the Unix time `since`.
        """
        from noria.market.requester.journal import BAN_SECONDS, JobJournal

        age = None if since is None else BAN_SECONDS + max(0.0, time.time() - since)
        with closing(JobJournal()) as journal:
            return set(map(checksum_address, journal.bans(self._job_thread.facts.genesis_root, age)))

    def dispute(self, *, is_interrupted: bool = False) -> None:
        """Take the closed job's liars to court, if the settings allow it, and print the outcome."""
        thread = self._job_thread
        view = self._snapshot()
        if not view.invalid or view.confidential or thread.row is None:
            return
        if is_interrupted:
            show(f"a miner signed an invalid result: `noria job dispute {view.job}` asks for a refund")
            return
        from noria.client.disputes.after_job import dispute_after_job

        settings = thread.settings
        dispute_after_job(settings.node, thread.wallet, thread.row, consent=settings.dispute, say=show)

    def view(self) -> JobView:
        """Return a snapshot of the job's money, assignments and units."""
        return self._snapshot()

    def explain(self) -> Explanation:
        """Return a printable explanation of the job's status and any delays."""
        return explain(self._snapshot())

    def __repr__(self) -> str:
        view = self._snapshot()
        return f"<job {'not open' if view.job is None else view.job}, {view.state}>"
