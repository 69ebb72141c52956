"""`ProgramExecutor`: a WebAssembly program on miners' machines, from stdin to stdout, every output checked.

::

    from noria import ProgramExecutor

    with ProgramExecutor("words.wasm", budget="2 NOR") as executor:
        for output in executor.map_inputs(texts):
            print(output)

`docs/guide/programs.md` lists the requirements for programs.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import partial
from types import TracebackType
from typing import Literal, Self, Unpack

from noria.client.dispatch.interrupts import leave_block
from noria.client.dispatch.labels import call_label, chunk_label
from noria.client.dispatch.options import (
    ExecutorKind,
    check_options,
)
from noria.client.errors import failure
from noria.client.estimates.local import Estimate, Spread
from noria.client.estimates.network import NetworkEstimate
from noria.client.files.executor_files import AnyPath, ExecutorFiles
from noria.client.files.outside import OutsideNames
from noria.client.job.attempts import UnitOptions
from noria.client.job.corrections import Origin
from noria.client.job.programs import Program, given_program
from noria.client.job.settings import JobOptions, amount_of, settings_of
from noria.client.job.setup import runtime_name
from noria.client.job.verified import FUEL_LIMIT_LONG, WINDOW, VerifiedJob
from noria.client.linger.option import linger_of
from noria.client.maps.mapping import check_arguments
from noria.client.network_futures import NetworkFuture
from noria.client.progress import console_for
from noria.client.random_streams import RandomStreams
from noria.functions.preludes.patch_code import warn_if_unpatched
from noria.market.messages import BLOB_BYTES_MAX
from noria.market.requester.lifecycle.warnings import UnitsWithoutWeight
from noria.market.requester.status import JobView
from noria.market.requester.units import make_part
from noria.primitives.differences import Allowed
from noria.primitives.errors import InvalidOption
from noria.primitives.system.limits import total_cores
from noria.primitives.types import Address
from noria.primitives.voice import warn
from noria.work.files.source import FolderSource
from noria.work.folders import compiled_folder
from noria.work.runtimes import SCIENCE, pinned
from noria.work.units.ids import ProgramId, blob_id
from noria.work.units.receipts import Status
from noria.work.workers import InputTooLarge, Outcome, WorkerPool


class ProgramExecutor:
    """Runs a WASI command on miners. Each input is one unit, and the program's stdout is its result.

    Parameters
    ----------
    program
        Path or bytes of the module, or the id of a pinned program as 32 bytes or ``"0x…"``. An unpinned
        module is uploaded once to each miner.
    budget
        Maximum total cost: ``"2 NOR"``, or wei as an integer. The unused part is refunded.
        By default it is 2 NOR, but in a group the job then tops itself up.
    progress
        Whether to show a progress bar and a final summary; by default only in terminals and notebooks.
    developer
        The address under which ``noria program list`` shows the program. The job then pays its royalty.
    files, output
        The files that every unit gets, and the folder for those that it writes; see `docs/guide/files.md`.
    writes
        The files and folders that units write. They return to the same paths, and replace older files.
    linger, options
        The options of `noria.Executor`: ``node``, ``replicas``, ``confidence``, ``max_price`` and so on.
        Those for Python functions, such as ``resume``, and unknown ones are ignored with a warning.

    Raises
    ------
    InvalidProgram
        If the sandbox rejects the module; the message gives the reason.
    ProgramUnknown, ProgramTooLarge
        If the chain does not pin the id, or the module exceeds the size limit.
    WrongDeveloper
        If `developer` has not published the program.
    ValueError
        If an argument is out of range.
    NoNode
        If no node answers.
    WalletError, ChainAccessError
        If the wallet is unusable or the server is not a Noria node.
    """

    def __init__(
        self,
        program: Program,
        budget: str | int | None = None,
        *,
        progress: bool | None = None,
        developer: Address | str | None = None,
        linger: str | float | None = None,
        files: Iterable[AnyPath] | None = None,
        output: AnyPath | None = None,
        writes: Iterable[AnyPath] | None = None,
        **options: Unpack[JobOptions],
    ) -> None:
        check_options(ExecutorKind.PROGRAM, options)
        is_confidential = options.get("confidential") is not None
        allowed = Allowed.of(options.get("allow"))
        self._files = ExecutorFiles(files, output, writes, is_confidential=is_confidential, allowed=allowed)
        console = console_for(progress)
        self._streams = RandomStreams(options.get("seed"))
        given = given_program(program)
        # An enclave draws secret numbers, and a limit that depends on the input would give the input away.
        self._draws = not is_confidential and (given.module is None or b"random_get" in given.module)
        options.setdefault("title", given.name)
        settings = settings_of(
            budget, options, program=given, developer=developer, warns_of_waits=console is None
        )
        settings = replace(settings, linger_seconds=linger_of(linger, settings))
        self._name = given.name
        self._job = VerifiedJob(settings, console, self._files)
        self._job_thread = self._job.thread
        self.choice = self._job_thread.policy
        self.job = self._job.handle
        try:
            found = self._job_thread.program
            if settings.choice.sample and found.source is None and runtime_name(found.id) is None:
                raise InvalidOption(
                    "sample", "needs the program on this machine: name the module's file, or pass sample=0"
                )
            if developer is not None:
                self._job_thread.royalty()
            if not (self._job_thread.program.is_pinned or self._job_thread.has_wages):
                warn(
                    f"the chain does not pin program {given.name}: its units are paid but earn no weight, "
                    "so fewer miners may accept them",
                    UnitsWithoutWeight,
                    blames_caller=True,
                )
        except BaseException:
            self.shutdown()
            raise

    @property
    def program(self) -> ProgramId:
        """Id of the program that the job runs."""
        return self._job_thread.program.id

    @property
    def royalty(self) -> int:
        """The royalty in wei per fuel that a new job pays on top of the miners' price; may be 0."""
        return self._job_thread.royalty()

    def use_folder(self, source: FolderSource, outside: OutsideNames | None = None) -> None:
        """Give every unit a folder that is already hashed, in place of ``files=``. Call this first."""
        self._files.fix(source, outside)

    def submit_input(self, data: bytes, *, label: str = "") -> NetworkFuture[bytes]:
        """Schedule one unit with `data` as its stdin. `label` names it in `noria web`.

        Returns
        -------
        NetworkFuture
            Resolves to the program's stdout. A failed unit raises an error from `noria.client.errors`.

        Raises
        ------
        TypeError
            If `data` is not bytes.
        InputTooLarge
            If the input exceeds the miners' size limit.
        RuntimeError
            After `shutdown`.
        """
        self._job.check_open()
        future = self._job.calls.start(self._start, data, label=label or call_label(self._name, [data]))
        return self._job.calls.errors.watch(future)

    def map_inputs(
        self, inputs: Iterable[bytes], *, timeout: float | None = None, buffersize: int | None = None
    ) -> Iterator[bytes]:
        """Yield the program's output for each input, in order.

        Units start immediately. Inputs are consumed lazily, so they need not all fit in memory. Abandoning
        the iterator, or a timeout, stops the remaining units.

        Parameters
        ----------
        inputs
            The stdin of each unit.
        timeout
            Seconds from now after which a missing output raises `TimeoutError`.
        buffersize
            Maximum number of units with unread outputs; 512 by default, and more on large miners.

        Raises
        ------
        TypeError
            If `buffersize` is not an integer or `timeout` is not a number.
        ValueError
            If `buffersize` is below 1.
        RuntimeError
            After `shutdown`.
        """
        self._job.check_open()
        check_arguments(timeout=timeout, buffersize=buffersize)
        submission = self._job.calls.next_submission()

        def start(item: tuple[int, bytes]) -> NetworkFuture[bytes]:
            index, data = item
            label = chunk_label(self._name, [[data]], index)
            return self._job.calls.start(self._start, data, Origin(submission, index), label=label)

        window = buffersize or (lambda: self._job_thread.map_window(WINDOW))
        return self._job.calls.map(start, enumerate(inputs), window, timeout, is_lazy=True)

    def estimate(self, sample: Iterable[bytes]) -> NetworkEstimate:
        """Run representative inputs locally; return fuel, time and price per unit, including the royalty.

        Raises
        ------
        ValueError
            If the sample is empty or the module is not on this machine.
        UnitFailed
            If a unit fails.
        """
        source = self._job_thread.program.source
        if source is None:
            raise ValueError("an estimate needs the program on this machine: name the module's file")
        limit = self._job_thread.settings.fuel_limit or FUEL_LIMIT_LONG
        workers = total_cores()
        sample = list(sample)
        with WorkerPool(workers, cache=compiled_folder()) as pool:
            files = self._files.program()
            units = [pool.submit(source, data, limit, folder=files.source) for data in sample]
            outcomes = [unit.result() for unit in units]
        if not outcomes:
            raise ValueError("the sample is empty: pass some representative inputs")
        for outcome in outcomes:
            self._conclude(outcome)
        local = Estimate(
            function=self._name,
            calls=len(outcomes),
            fuel=Spread.of([outcome.fuel for outcome in outcomes]),
            seconds=Spread.of([outcome.seconds for outcome in outcomes]),
            workers=workers,
            input_bytes=max(map(len, sample)),
            has_folder=files.source is not None,
        )
        return self._job.priced(local)

    def stats(self) -> JobView:
        """Return a snapshot of the job's units, fuel, money and assignments."""
        return self._job_thread.view()

    def top_up(self, amount: str | int) -> None:
        """Add to the budget, as `noria.Executor.top_up` does."""
        self._job_thread.top_up(amount_of("amount", amount))

    def shutdown(
        self, wait: bool = True, *, cancel_futures: bool = False, stop_running: bool = False
    ) -> None:
        """Refuse new units and close the job when the submitted units have ended.

        Parameters
        ----------
        wait
            Block until the job is closed.
        cancel_futures
            Cancel the units not yet sent to a miner.
        stop_running
            Also stop running units. Miners do not charge for unfinished units.

        Raises
        ------
        ResultsCorrected
            If a miner was caught, and an output that the executor has returned is wrong or unknown.
        """
        self._job.shutdown(wait=wait, cancel_futures=cancel_futures, stop_running=stop_running)

    def __enter__(self) -> Self:
        """Return the executor."""
        return self

    def _repr_html_(self) -> str:
        from noria.client.notebook.views import executor_html

        return executor_html("ProgramExecutor", self._job.calls, self.stats())

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        frames: TracebackType | None,
    ) -> Literal[False]:
        """Shut down: immediately after an interrupt such as Ctrl-C, otherwise after the last unit."""
        leave_block(self.shutdown, self._job.calls, kind)
        return False

    # ------------------------------------------------------------ internals

    def _start(self, data: bytes, origin: Origin | None = None, *, label: str) -> NetworkFuture[bytes]:
        given = memoryview(data)
        size = given.nbytes
        if size > BLOB_BYTES_MAX:
            raise InputTooLarge(
                f"the input has {size:,} bytes, but miners take at most {BLOB_BYTES_MAX:,}: split the work"
            )
        if self.program == pinned(SCIENCE).program_id:
            warn_if_unpatched(given.tobytes())
        files = self._files.program(has_future=origin is None)
        future = NetworkFuture(self._name, self._conclude, files)
        options = UnitOptions(
            kind=self._name,
            label=label,
            is_bounded=origin is not None,
            origin=origin,
            # A higher limit would give other numbers than those of the seed.
            may_grow=not (self._draws and self._streams.is_seeded),
            offset=partial(self._offset, data) if self._draws else None,
        )
        self._job.calls.name(future, label)
        return self._job.start(future, (make_part(given.tobytes()),), options)

    def _offset(self, data: bytes, fuel_limit: int) -> int:
        return self._streams.fuel_offset(self.program + blob_id(bytes(data)), fuel_limit)

    def _conclude(self, outcome: Outcome) -> bytes:
        if outcome.status != Status.OK:
            raise failure(
                self._name, outcome.status, outcome.fuel, outcome.seconds, outcome.log, is_program=True
            )
        return outcome.output
