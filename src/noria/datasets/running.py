"""Run an approved script on a data set. Only a short JSON result can leave; all else goes to the log."""

from __future__ import annotations

import json
import secrets
import tempfile
import threading
import time
import warnings
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from noria.account.wallet import Wallet
from noria.client.errors import failure
from noria.client.files.errors import FileChanged
from noria.client.files.inputs.snapshot import Snapshot, hash_trees
from noria.client.files.outside import OutsideNames
from noria.client.network_executor import Executor
from noria.client.random_streams import RandomStreams
from noria.datasets.arguments import canonical
from noria.datasets.errors import DataError
from noria.datasets.scripts import BadScript
from noria.functions.capture.origins import CannotTravel
from noria.functions.capture.scripts import ScriptError, read_script
from noria.functions.preludes.clock import may_read_clock, with_clock
from noria.functions.preludes.file_setup import with_file_setup
from noria.functions.results.decode import has_raised
from noria.functions.results.notices import split_notices
from noria.market.enclaves.rule import EnclaveRule
from noria.market.requester.errors import JobError
from noria.primitives.hashes import blake3
from noria.primitives.json_limits import is_deep
from noria.primitives.text import printable
from noria.primitives.types import Hash32
from noria.work import runtimes, workers
from noria.work.files.manifest import FOLDER_BYTES_MAX, Folder
from noria.work.files.output import stdout_of
from noria.work.files.source import FolderSource
from noria.work.folders import compiled_folder
from noria.work.guest.container import OUTPUT_MAGIC, parse_raised
from noria.work.guest.decoder import decode
from noria.work.runtimes import ensure_installed
from noria.work.units.receipts import Status

_CONSTANTS: Final = {"NaN": None, "Infinity": "Infinity", "-Infinity": "-Infinity"}
"""JSON has no such numbers. A failure would cost the researcher a price for one empty group."""
_WARNINGS: Final = threading.Lock()
"""`warnings.catch_warnings` changes the state of the whole process, so threads take turns."""


class RunFailed(DataError):
    """A machine has failed, and not the script. See `Outcome` for the attributes."""

    enclaves: tuple[str, ...] = ()
    cost: int = 0


class NoEnclaveYet(RunFailed):
    """No enclave has received the job's key, so the script has not started."""


@dataclass(frozen=True, slots=True)
class Enclaves:
    """The options of `noria.Executor` for the confidential job of one run. `budget` is in wei."""

    rule: EnclaveRule
    budget: int
    node: str | None = None
    wallet: Wallet | None = None
    patience: float = 600.0


@dataclass(frozen=True, slots=True)
class Outcome:
    """The outcome of a script's run. Only `result` may be sent, and whether there are `warnings`.

    Attributes
    ----------
    result
        Compact JSON in UTF-8; None if the script has failed.
    log
        The printed text, the warnings and the reason of a failure, without control characters.
    warnings
        Why the result may differ from one outside the sandbox.
    enclaves, cost
        The miners whose enclaves received the job's key, and their price in wei.
    """

    result: bytes | None
    log: str
    fuel: int
    warnings: tuple[str, ...] = ()
    enclaves: tuple[str, ...] = ()
    cost: int = 0


def read_folder(folder: Path, salt: bytes | None = None) -> FolderSource:
    """Hash the files that a script gets, or raise `DataError`. The salt is no file, and random by default."""
    try:
        names = [Path(path.name) for path in folder.iterdir() if not path.name.startswith(".")]
        snapshot = Snapshot(names, OutsideNames(folder.resolve(), is_native=False), FOLDER_BYTES_MAX)
        hash_trees(snapshot.shared.values(), lambda _done, _total: None)
        source = snapshot.source({})
    except (OSError, ValueError, CannotTravel, FileChanged) as error:
        raise DataError(f"cannot use the files in {folder}: {error}") from error
    return replace(source, folder=Folder(source.folder.entries, salt=salt or secrets.token_bytes(32)))


def data_hash(source: FolderSource) -> Hash32:
    """Return the public name of a salted folder. Its id stays secret, because it seeds random numbers."""
    return blake3(b"noria/data/folder/1" + source.folder.id)


def run_script(
    script: bytes,
    arguments: Mapping[str, Any],
    source: FolderSource,
    *,
    result_bytes: int,
    fuel: int,
    enclaves: Enclaves | None = None,
    draws_as: Mapping[str, Any] | None = None,
    start: int | None = None,
) -> Outcome:
    """Call ``main`` of an approvable script once, in this machine's sandbox or in `enclaves`.

    Equal scripts and arguments draw equal random numbers from one folder, wherever they run. With
    `draws_as`, the run gets the numbers of those arguments. Its clock is in UTC, and begins now or at
    `start` nanoseconds since 1970.

    Raises
    ------
    BadScript
        If the script cannot be sent.
    RunFailed
        If the script did not run to its end, for a reason other than its own.
    """
    runtime, archive, notices = _prepare(script, arguments, source, draws_as)
    if may_read_clock(script + canonical(arguments).encode()):
        archive = with_clock(archive, start or time.time_ns())
    conclude = partial(_conclude, result_bytes, notices)
    if enclaves is not None:
        return _run_in_enclaves(runtime, archive, source, fuel, conclude, enclaves)
    try:
        # A researcher's question must not start minutes of compilation on the owner's machine.
        installed = runtimes.installed(runtime) if runtime == runtimes.SCIENCE else ensure_installed(runtime)
        with workers.WorkerPool(1, cache=compiled_folder()) as pool:
            program = workers.ProgramSource(installed.program_id, installed.path)
            ended = pool.submit(program, with_file_setup(archive), fuel, folder=source).result()
    except Exception as error:
        raise RunFailed(f"this machine cannot run the script: {error}") from error
    return conclude(replace(ended, output=stdout_of(ended.output)))


def _prepare(
    script: bytes,
    arguments: Mapping[str, Any],
    source: FolderSource,
    draws_as: Mapping[str, Any] | None = None,
) -> tuple[str, bytes, list[str]]:
    """Return the runtime, the unit's input and the warnings about the source text."""
    with _WARNINGS, warnings.catch_warnings(record=True) as caught, tempfile.TemporaryDirectory() as empty:
        warnings.simplefilter("always")
        # `read_script` would send along the files that lie beside a script.
        (path := Path(empty, "script.py")).write_bytes(script)
        try:
            main = read_script(path).function("main", allows_nan=True)
        except ScriptError as error:
            raise BadScript(str(error)) from None
        call = main.call((), dict(sorted(arguments.items())))
        drawing = call if draws_as is None else main.call((), dict(sorted(draws_as.items())))
    # The folder's id is secret, so a researcher cannot compute a script's random numbers and subtract its
    # noise.
    key = RandomStreams(int.from_bytes(source.folder.id)).key(main.part + drawing, 0)
    archive = main.compiled(main.keyed(call, key))
    return main.runtime, archive, list(dict.fromkeys(str(each.message) for each in caught))


def _run_in_enclaves(
    runtime: str, archive: bytes, source: FolderSource, fuel: int, conclude: partial[Outcome], job: Enclaves
) -> Outcome:
    try:
        executor = Executor(
            budget=job.budget,
            node=job.node,
            wallet=job.wallet,
            patience=job.patience,
            confidential=job.rule,
            runtime=runtime,
            fuel_limit=fuel,
            progress=False,
            title="private data",
        )
    except Exception as error:
        raise NoEnclaveYet(f"cannot order an enclave: {error}") from error
    problem = None
    try:
        with executor:
            executor.use_folder(source)
            outcome = executor.submit_archive("main", archive, conclude).result()
    except Exception as error:
        problem = error
    holders = executor.job.key_holders
    cost = int(executor.stats().spent)
    if problem is None:
        return replace(outcome, enclaves=holders, cost=cost)
    kind = NoEnclaveYet if isinstance(problem, JobError) and not holders else RunFailed
    failed = kind(f"no enclave has run the script: {problem}")
    failed.enclaves = holders
    failed.cost = cost
    raise failed from problem


def _conclude(result_bytes: int, notices: list[str], ended: workers.Outcome) -> Outcome:
    """Read a unit's output, all of which the script may have forged. This builds none of its objects."""
    result = None
    reason = ""
    body = ended.output[len(OUTPUT_MAGIC) + 1 :]
    try:
        if ended.status != Status.OK:
            reason = str(failure("main", ended.status, ended.fuel, ended.seconds, ended.log))
        elif has_raised(ended.output):
            reason = parse_raised(body).traceback
        elif not ended.output.startswith(OUTPUT_MAGIC + b"V"):
            reason = "the script wrote to file descriptor 1: use print"
        else:
            more, body = split_notices(body)
            notices = [*notices, *more]
            result = _compact(body, result_bytes)
    except Exception as error:
        # An error that escaped would count as a machine failure, which is refunded, and so a free probe.
        reason = f"the result cannot leave: {error}"
    lines = [ended.log.decode(errors="replace"), *(f"warning: {text}" for text in notices), reason]
    log = printable("\n".join(line.rstrip("\n") for line in lines if line))
    return Outcome(result, log, ended.fuel, tuple(notices))


def _compact(body: bytes, result_bytes: int) -> bytes:
    """Write the script's JSON anew, so that nothing but a value leaves."""
    size = f"more than {result_bytes:,}"
    # The sandbox writes spaces and escapes, which need up to six bytes for one.
    if len(body) <= 6 * result_bytes + 64:
        if is_deep(text := decode(body)):
            raise ValueError("it is nested too deeply")
        value = json.loads(text, parse_constant=_CONSTANTS.get, object_pairs_hook=_unique)
        result = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode()
        if len(result) <= result_bytes:
            return result
        size = f"{len(result):,}"
    raise ValueError(f"it has {size} bytes as JSON, and the limit is {result_bytes:,}: return less")


def _unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(found := dict(pairs)) < len(pairs):
        raise ValueError('two keys, such as 1 and "1", are equal in JSON: rename one')
    return found
