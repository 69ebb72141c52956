"""Run batches of joblib's tasks on one executor."""

from __future__ import annotations

import builtins
import sys
from collections.abc import Sequence
from concurrent.futures import InvalidStateError
from contextlib import suppress
from types import FunctionType
from typing import Any, Final

from noria.client.calls import PreparedFunction
from noria.client.dispatch.labels import TASKS_MODULE
from noria.client.files.errors import NeedsOwnUnit
from noria.client.integrations.lost_scores import check_scores
from noria.client.integrations.sklearn_tasks import Task, for_sandbox
from noria.client.local_executor import LocalExecutor
from noria.client.maps.call_kinds import kind_of
from noria.client.maps.chunk_sizes import ChunkSizer
from noria.client.maps.chunks import CALL_SOME, Arguments, ChunkFuture
from noria.client.network_executor import Executor
from noria.client.network_futures import AnyNetworkFuture, NetworkFuture
from noria.execution.spec.parameters import DEVNET
from noria.functions.capture.recipes import sent_from
from noria.functions.capture.versions import NATIVE_CALLS, VersionPair, version_notes
from noria.market.requester.scheduling.lot import SeatLot
from noria.primitives.errors import Error
from noria.work.errors import ArchiveTooLarge
from noria.work.guest.kinds import UnencodableValue

TASK_PATHS: Final = {
    "arguments[1][0][1][0]": "function",
    "arguments[1][0][1][1]": "arguments",
    "arguments[1][0][1][2]": "arguments",
}
"""Where the parts of a single task are in a unit's arguments."""


class BlockEnded(Error, RuntimeError):
    """A `joblib.Parallel` was used after the end of its ``parallel_config`` block."""


class BackendBypassed(UserWarning):
    """Code inside a block of Noria's backend names one of joblib's own, so its tasks run on this machine."""


@sent_from("task_batches.py", 35)
def _run_task(key: bytes, task: Task) -> Any:
    import sys

    # The executor installs this module unless the unit draws nothing, or only an enclave's secret numbers.
    if "noria_streams" in sys.modules:
        sys.modules["noria_streams"].begin(key)
    function, positional, named = task
    return function(*positional, **named)


RUN_TASK: Final = FunctionType(
    _run_task.__code__, {"__name__": TASKS_MODULE, "__builtins__": builtins}, "run_task"
)
"""Runs one task with its own random stream, which does not depend on its batch."""


def batch_sizer() -> ChunkSizer:
    """Return a sizer whose batches stay within the presets' lowest fuel limit of a certificate."""
    return ChunkSizer(DEVNET.unit_fuel_max)


class BatchRunner:
    """Sends the batches of one ``parallel_config`` block. `close` leaves a borrowed executor open."""

    call_some: Any = staticmethod(CALL_SOME)
    adapt = staticmethod(for_sandbox)

    def __init__(self, executor: Executor | LocalExecutor, *, is_borrowed: bool = False) -> None:
        self.executor = executor
        self._dispatcher = executor._dispatcher
        self._dispatcher.calls.refuse_resume("joblib, which groups its tasks differently in each run")
        self._dispatcher.backend.lend_to("joblib")
        self._is_borrowed = is_borrowed
        self._is_closed = False
        self._pending: set[ChunkFuture] = set()

    def check_open(self) -> None:
        """Raise `BlockEnded` after `close`."""
        if self._is_closed:
            raise BlockEnded("the parallel_config block has ended: run Parallel and read its results inside")

    def start(self, tasks: Sequence[Task], sizer: ChunkSizer) -> ChunkFuture:
        """Start a batch. It becomes several units if it is too large or too long for one."""
        lot = SeatLot()
        problem: Exception | None = None
        try:
            keys = self._keys(tasks)
        except Exception as error:
            keys = [b""] * len(tasks)
            problem = error

        def start_unit(calls: list[Arguments], /, **_: bool) -> Any:
            self.check_open()
            if problem is not None:
                raise problem
            sent = [(key, self.adapt(task)) for key, task in calls]
            while True:
                try:
                    return self._submit(sent, sizer, lot)
                except (ArchiveTooLarge, UnencodableValue) as error:
                    if len(sent) == 1:
                        raise _in_task_terms(error) from None
                    # Send only the first half. The `ChunkFuture` starts the rest when this unit has ended.
                    del sent[len(sent) // 2 :]

        def note(calls: int, unit: AnyNetworkFuture) -> None:
            # A unit that never ran has no fuel.
            with suppress(InvalidStateError):
                result_bytes = unit._result_bytes if isinstance(unit, NetworkFuture) else 0
                sizer.note(calls, unit.fuel, 0, result_bytes)

        future = ChunkFuture(list(zip(keys, tasks, strict=True)), start_unit, note)
        self._pending.add(future)
        future.add_done_callback(lambda _: self._pending.discard(future))
        # `close` may have run before this future was listed, and then has missed it.
        if self._is_closed:
            future.stop()
        return future

    def _submit(self, sent: list[tuple[bytes, Task]], sizer: ChunkSizer, lot: SeatLot) -> Any:
        """Queue tasks as one unit, or raise `NeedsOwnUnit` if they need a folder."""
        files = self._dispatcher.files
        first = sent[0][1]
        kinds = [kind_of(task[0]) for _, task in sent]
        if len(sent) > 1 and any(map(files.has_folder, kinds)):
            raise NeedsOwnUnit
        self._dispatcher.calls.check_open()
        (tasks,), _, unit = files.call(kinds[0], (sent,), calls=len(sent), has_future=False)
        _, (_, positional, named) = tasks[0]
        files.check_lookups(first[0], kinds[0], positional, named, unit)
        future = self._dispatcher.submit_with_files(
            _caller(self.call_some, first), ((RUN_TASK, tasks, sizer.unit_fuel), {}), unit, lot
        )
        sizer.is_single |= unit.source is not None
        return future

    def _keys(self, tasks: Sequence[Task]) -> list[bytes]:
        """Return the key of each task's random stream."""
        sandbox = self.executor._backend.sandbox
        keys = []
        prepared: dict[int, PreparedFunction] = {}
        for task in tasks:
            try:
                function, positional, named = self.adapt(task)
                if id(task[0]) not in prepared:
                    prepared[id(task[0])] = sandbox.prepare(function)
                keys.append(prepared[id(task[0])].key(positional, named, 0))
            except ValueError:
                # Sending the task reports the problem.
                keys.append(sandbox.streams.next_key(b"task"))
        return keys

    def check_results(self, tasks: Sequence[Task], results: Sequence[object]) -> None:
        """Raise `ScoreLost` if the sandbox's versions have cost a score. This may run a task here."""
        versions = self._versions()
        for task, result in zip(tasks, results, strict=False):
            check_scores(task, result, versions)

    def _versions(self) -> list[VersionPair]:
        """Return the tasks' libraries whose versions are not like this machine's."""
        pairs = self.executor._backend.sandbox.choice.versions.pairs.copy()
        return [pair for pair in pairs if not pair.is_alike]

    def _explain(self, error: BaseException | None) -> None:
        """Name the versions in a local error: a library may fail to read what its other version returned."""
        if isinstance(error, Exception) and not isinstance(error, Error | Warning) and not error.__cause__:
            for note in version_notes(self._versions(), error, NATIVE_CALLS):
                error.add_note(note)

    def close(self) -> None:
        """Stop the unfinished batches and close the job, in a hurry if Ctrl-C is being handled."""
        self._is_closed = True
        self._explain(sys.exception())
        for future in self._pending.copy():
            future.stop()
        if not self._is_borrowed:
            self.executor.__exit__(*sys.exc_info())


def _caller(call_some: FunctionType, task: Task) -> FunctionType:
    """Return a copy of `call_some` under the name of the task's function, for errors and receipts."""
    caller = FunctionType(
        call_some.__code__, CALL_SOME.__globals__, call_some.__name__, call_some.__defaults__
    )
    caller.__qualname__ = getattr(task[0], "__name__", type(task[0]).__name__)
    return caller


def _in_task_terms(error: ValueError) -> ValueError:
    """Make an error name the task's own argument, not its position in the batch."""
    for path, name in TASK_PATHS.items():
        if isinstance(error, UnencodableValue):
            error.path = error.path.replace(path, name)
        error.args = tuple(str(text).replace(path, name) for text in error.args)
    return error
