"""Finds, serves and fetches a chain's pinned programs, and verifies each by its hash.

A node needs them to check work certificates, so it fetches missing programs before it opens the chain.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final

from noria.execution.spec.chain_spec import ChainSpec
from noria.network.blob_transfer import IDLE_SECONDS, BlobTooLong, BlobUnavailable, fetch
from noria.network.blobs import BlobKind, BlobName
from noria.network.pacing import RateCaption
from noria.network.transport import TransportProtocol
from noria.primitives.concurrency.background import loop_time
from noria.primitives.diagnostics.lazy_log import LazyLogger
from noria.primitives.errors import NodeError
from noria.primitives.hexes import format_data
from noria.primitives.types import Hash32
from noria.work.folders import runtimes_folder
from noria.work.runtimes.catalogue import NAMES, SCIENCE, pinned
from noria.work.runtimes.errors import RuntimeDamaged, RuntimeProblem
from noria.work.runtimes.local import MODULE_MAX, installed, module_path
from noria.work.units.ids import ProgramId, program_id

PACKAGED: Final = Path(__file__).resolve().parent / "pinned"
"""The folder of the modules bundled with the package."""
FILES_MAX: Final = 256
PAUSE_SECONDS: Final = 1.0
"""Delay between download attempts."""

_log = LazyLogger(__name__)


class ProgramsMissing(NodeError):
    """Pinned modules are not on this machine."""


def runtime_programs(*, science: bool = True) -> tuple[ProgramId, ...]:
    """Return the runtimes that a new chain pins. The default is the main network's choice (protocol 9)."""
    return tuple(pinned(name).program_id for name in NAMES if science or name != SCIENCE)


def pinned_programs(spec: ChainSpec, folders: Iterable[Path]) -> dict[ProgramId, Path]:
    """Return the module file of every pinned program.

    Parameters
    ----------
    spec
        The specification that pins the programs.
    folders
        Folders to search in addition to the bundled modules and the installed runtimes.

    Raises
    ------
    ProgramsMissing
        If a module is missing, which would make its certificates impossible to check.
    """
    found, missing = find_programs(spec, folders)
    if missing:
        raise ProgramsMissing(
            f"pinned program {format_data(missing[0])} is not on this machine:"
            " pass its folder with --programs"
        )
    return found


def find_programs(
    spec: ChainSpec, folders: Iterable[Path]
) -> tuple[dict[ProgramId, Path], tuple[ProgramId, ...]]:
    """Search like `pinned_programs`, but allow missing modules.

    Returns
    -------
    (found, missing)
        The files of the local programs, and the ids of the others.
    """
    wanted = {ProgramId(program) for program in spec.programs}
    found: dict[ProgramId, Path] = {}
    for path in _modules([PACKAGED, *folders]):
        if wanted <= found.keys():
            break
        name = program_id(path.read_bytes())
        if name in wanted:
            found.setdefault(name, path)
    for runtime in (pinned(name) for name in NAMES):
        if runtime.program_id in wanted - found.keys():
            with suppress(RuntimeProblem):
                found[runtime.program_id] = installed(runtime.name).path
    return found, tuple(sorted(wanted - found.keys()))


def _modules(folders: Iterable[Path]) -> Iterator[Path]:
    for folder in folders:
        if not folder.is_dir():
            continue
        for path in sorted(folder.glob("*.wasm"))[:FILES_MAX]:
            if path.stat().st_size <= MODULE_MAX:
                yield path


# ---------------------------------------------------------------- serving and fetching


class ProgramFiles:
    """A `noria.network.blobs.BlobSource` that serves pinned modules and an installed ``python-science``.

    Parameters
    ----------
    programs
        The module file of each program. Entries added later are served too.
    """

    def __init__(self, programs: Mapping[ProgramId, Path]) -> None:
        self._programs = programs
        self._science = pinned(SCIENCE)
        self._damaged_at_ns: int | None = None

    def open(self, name: BlobName) -> BinaryIO | None:
        """Open a module, or return `None` if it is unknown or unreadable."""
        if name.kind is not BlobKind.PROGRAM:
            return None
        path = self._programs.get(ProgramId(Hash32(name.id)))
        if path is None and name.id == self._science.program_id:
            path = self._intact_science()
        try:
            return None if path is None else path.open("rb")
        except OSError as error:
            _log.warning("program_unreadable", program=format_data(name.id), reason=str(error))
            return None

    def _intact_science(self) -> Path | None:
        """Verify the installed copy. A damaged one is hashed only once, however often peers ask for it."""
        with suppress(OSError, RuntimeProblem):
            changed_at_ns = module_path(self._science, runtimes_folder()).stat().st_ctime_ns
            if changed_at_ns != self._damaged_at_ns:
                with suppress(RuntimeDamaged):
                    return installed(SCIENCE).path
                self._damaged_at_ns = changed_at_ns
        return None


async def fetch_programs(
    transport: TransportProtocol,
    missing: Sequence[ProgramId],
    folder: Path,
    *,
    idle_seconds: float = IDLE_SECONDS,
    progress: Callable[[str], None] = lambda line: None,
) -> dict[ProgramId, Path]:
    """Fetch modules from connected peers, verifying each piece on arrival.

    A failed download keeps its pieces, and the next attempt resumes it.

    Parameters
    ----------
    transport
        A transport configured with `noria.network.blobs.PROTOCOL`.
    missing
        The ids of the programs to fetch.
    folder
        The destination for the files, named ``<program>.wasm``.
    idle_seconds
        How long to wait for the next piece.
    progress
        Receives lines for the user during a long download.

    Raises
    ------
    ProgramsMissing
        If no piece arrives in time or the file cannot be written.
    """
    found: dict[ProgramId, Path] = {}
    for program in missing:
        path = folder / f"{program.hex()}.wasm"
        try:
            await asyncio.to_thread(folder.mkdir, parents=True, exist_ok=True)
            await _download(transport, program, path, idle_seconds, progress)
        except OSError as error:
            raise ProgramsMissing(
                f"pinned program {format_data(program)} is not on this machine, and cannot be saved in"
                f" {folder}: {error.strerror}; fix that folder, or pass the module's folder with --programs"
            ) from error
        found[program] = path
    return found


async def _download(
    transport: TransportProtocol,
    program: ProgramId,
    path: Path,
    idle_seconds: float,
    progress: Callable[[str], None],
) -> None:
    """Retry with all connected peers until the download completes or the idle timeout expires."""
    name = BlobName(BlobKind.PROGRAM, program)
    shown = format_data(program)
    reason = "no peer is connected"
    since = loop_time()
    caption = RateCaption("fetching a program from peers")

    def on_piece(done_bytes: int, total_bytes: int) -> None:
        nonlocal since
        since = loop_time()
        if caption.update(done_bytes, total_bytes):
            _log.info("program_fetching", program=shown, percent=100 * done_bytes // total_bytes)
            progress(caption.text)

    _log.info("program_wanted", program=shown)
    while loop_time() < since + idle_seconds:
        if peers := [info.peer for info in transport.peers() if info.agent and not info.relayed]:
            try:
                await fetch(
                    transport,
                    name,
                    peers,
                    path,
                    bytes_max=MODULE_MAX,
                    progress=on_piece,
                    idle_seconds=idle_seconds,
                )
            except (BlobUnavailable, BlobTooLong) as error:
                reason = str(error)
            else:
                _log.info("program_fetched", program=shown, file=str(path))
                return
        await asyncio.sleep(min(PAUSE_SECONDS, idle_seconds))
    raise ProgramsMissing(
        f"pinned program {shown} is not on this machine, and peers have not sent it"
        f" ({reason:.300}): pass its folder with --programs, or add other peers with --bootstrap"
    )
