"""Install, find and verify runtimes on this machine."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import wait
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Final, TypeVar

from noria._core import CacheFailure, MachineFailure, Sandbox
from noria.primitives.concurrency.daemon_calls import call_in_daemon
from noria.primitives.disk.file_lock import wait_for_lock
from noria.primitives.disk.files import PRIVATE, write_atomically
from noria.primitives.voice import show
from noria.work.folders import compiled_folder, runtimes_folder
from noria.work.runtimes.catalogue import SCIENCE, RuntimePin, guest_hash, pinned
from noria.work.runtimes.download import download
from noria.work.runtimes.errors import (
    FolderUnusable,
    InstallBusy,
    RuntimeDamaged,
    RuntimeMissing,
    RuntimeProblem,
    SnapshotDiffers,
    os_failure,
)
from noria.work.runtimes.memory import require_memory
from noria.work.runtimes.progress import Progress, stderr_progress
from noria.work.runtimes.snapshot import build, recorded_calls
from noria.work.units.ids import PROGRAM_TAG, ProgramId, id_of_file, program_id

T = TypeVar("T")

LOCK_SECONDS: Final = 3600.0
"""How long to wait for another process that installs the same runtime."""
MODULE_MAX: Final = 256 << 20
"""Maximum size of a snapshot, in bytes."""


@dataclass(frozen=True, slots=True)
class Runtime:
    """An installed runtime.

    Attributes
    ----------
    name
        The name used on the command line.
    program_id
        The id that this package pins.
    path
        The module's file, which matched the id when it was checked.
    """

    name: str
    program_id: ProgramId
    path: Path


def installed(name: str = "python", folder: Path | None = None) -> Runtime:
    """Find and verify a runtime in `folder` (default: the user's cache), without installing it.

    Raises
    ------
    UnknownRuntime
        If no runtime has this name.
    RuntimeMissing
        If it is not installed.
    RuntimeDamaged
        If the file is not the pinned program.
    FolderUnusable
        If the file cannot be read.
    """
    pin = pinned(name)
    path = module_path(pin, folder or runtimes_folder())
    try:
        if path.stat().st_size > MODULE_MAX:
            raise RuntimeDamaged(_damaged(pin, path))
        found = program_id_of_file(path)
    except FileNotFoundError:
        raise RuntimeMissing(
            f"the runtime {name} is not installed; run: noria runtime install {name}"
        ) from None
    except OSError as error:
        raise os_failure(path.parent, error) from error
    if found != pin.program_id:
        raise RuntimeDamaged(_damaged(pin, path))
    return Runtime(name, pin.program_id, path)


def program_id_of_file(path: Path) -> ProgramId:
    """Compute `program_id` piece by piece, because a runtime can have hundreds of megabytes."""
    return ProgramId(id_of_file(PROGRAM_TAG, path))


def ensure_installed(name: str = "python") -> Runtime:
    """Return a runtime, installing it first if it is missing or damaged.

    An installation shows its progress on standard error and blocks, possibly for minutes, so call this
    function outside any event loop. With an intact runtime it prints nothing and takes no lock.

    Raises
    ------
    RuntimeProblem, CacheFailure, MachineFailure
        If `install` fails.
    """
    try:
        return installed(name)
    except RuntimeMissing:
        notice = f"installing the {name} runtime in {runtimes_folder()} (first use only)"
    except RuntimeDamaged:
        notice = f"reinstalling the damaged {name} runtime in {runtimes_folder()}"
    if name == SCIENCE:
        notice += ": this takes 3 GB of memory and 2 to 4 minutes, or longer on a busy machine"
    show(notice)
    with stderr_progress() as progress:
        return install(name, progress=progress)


def install_or_warn(consequence: str, name: str = "python") -> Runtime | None:
    """Call `ensure_installed` for a caller that can work without the runtime.

    If the installation fails, print `consequence` and the reason on standard error and return None.
    """
    try:
        return ensure_installed(name)
    except (RuntimeProblem, CacheFailure, MachineFailure) as error:
        show(f"warning: without the {name} runtime, {consequence}: {error}")
        return None


def install(
    name: str = "python",
    *,
    progress: Progress | None = None,
    folder: Path | None = None,
    wheel: Path | None = None,
) -> Runtime:
    """Download a runtime's package, take the snapshot and compile it, skipping completed stages.

    Parameters
    ----------
    name
        A runtime name from `NAMES`.
    progress
        Receives progress reports in the calling thread.
    folder
        The runtimes folder. The default is in the user's cache.
    wheel
        A local copy of the package, to use instead of a download.

    Raises
    ------
    RuntimeProblem
        If the installation fails. No partial files remain.
    CacheFailure, MachineFailure
        If this machine cannot compile the runtime.
    """
    pin = pinned(name)
    return install_from(pin, lambda at, report: build_verified(pin, at, report, wheel), progress, folder)


def install_from(
    pin: RuntimePin, make: Callable[[Path, Progress], bytes], progress: Progress | None, folder: Path | None
) -> Runtime:
    """Install and compile a runtime. If it is missing or damaged, `make` supplies its verified module."""
    folder = folder or runtimes_folder()
    report = progress or (lambda stage, part: None)
    try:
        with locked(pin, folder, report):
            try:
                runtime = installed(pin.name, folder)
            except (RuntimeMissing, RuntimeDamaged):
                for left in folder.glob(f"{_temporary_prefix(pin)}*"):
                    # We hold the lock, so these files belong to an installation that was killed.
                    if left.is_dir() and not left.is_symlink():
                        shutil.rmtree(left)
                    else:
                        left.unlink(missing_ok=True)
                runtime = Runtime(pin.name, pin.program_id, store(pin, folder, make(folder, report)))
            compile_(runtime, report)
    except OSError as error:
        raise os_failure(folder, error) from error
    return runtime


def install_copy(name: str, fetch: Callable[[Path, Progress], None], progress: Progress) -> Runtime:
    """Install another machine's snapshot and verify its id, without compiling it.

    `fetch` must create the given file atomically.

    Raises
    ------
    RuntimeProblem
        If the copy is unavailable, cannot be stored or is not the pinned program.
    """
    pin = pinned(name)
    folder = runtimes_folder()
    try:
        with locked(pin, folder, progress):
            with suppress(RuntimeMissing, RuntimeDamaged):
                return installed(name, folder)
            fetch(module_path(pin, folder), progress)
            return installed(name, folder)
    except OSError as error:
        raise os_failure(folder, error) from error


def rebuild(
    name: str = "python", *, progress: Progress | None = None, wheel: Path | None = None
) -> ProgramId:
    """Take a new snapshot from `wheel` or a new download, and return its program id without storing it.

    Raises
    ------
    RuntimeProblem
        If the download or the snapshot fails.
    """
    pin = pinned(name)
    try:
        with tempfile.TemporaryDirectory(prefix="noria-runtime-") as temporary:
            return program_id(
                fetch_and_build(pin, Path(temporary), progress or (lambda stage, part: None), wheel)
            )
    except OSError as error:
        raise os_failure(Path(tempfile.gettempdir()), error) from error


def module_path(pin: RuntimePin, folder: Path) -> Path:
    """Return the path of a runtime's snapshot. Each pinned id has its own file."""
    return folder / f"{pin.name}-{pin.program_id.hex()[:16]}.wasm"


def _temporary_prefix(pin: RuntimePin) -> str:
    # No runtime's prefix may start with another's, because an installation deletes all files with its own.
    return f".{pin.name.replace('-', '_')}-"


def _damaged(pin: RuntimePin, path: Path) -> str:
    return f"{path} is not the pinned runtime {pin.name}; run: noria runtime install {pin.name}"


def open_lock(pin: RuntimePin, folder: Path) -> IO[str]:
    """Open the file of a runtime's installation lock, without locking it."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    if folder.stat().st_uid != os.geteuid():
        raise FolderUnusable(f"{folder} belongs to another user; set NORIA_CACHE to your own folder")
    return (folder / f"{pin.name}.lock").open("a")


@contextmanager
def locked(pin: RuntimePin, folder: Path, report: Progress) -> Iterator[None]:
    """Hold a runtime's installation lock. The OS releases it if the process dies."""
    with open_lock(pin, folder) as lock:
        if not wait_for_lock(lock, LOCK_SECONDS, lambda: report("waiting for another installation", -1.0)):
            raise InstallBusy(
                f"another process has been installing {pin.name} for an hour; stop it and try again"
            )
        yield


def build_verified(pin: RuntimePin, folder: Path, report: Progress, wheel: Path | None) -> bytes:
    """Build the snapshot and check its program id."""
    with tempfile.TemporaryDirectory(prefix=_temporary_prefix(pin), dir=folder) as temporary:
        data = fetch_and_build(pin, Path(temporary), report, wheel)
    found = program_id(data)
    if found != pin.program_id:
        why = (
            ""
            if guest_hash(pin.name) == pin.guest
            else " (its guest sources were changed since it was pinned)"
        )
        raise SnapshotDiffers(
            f"the snapshot of {pin.name} is program 0x{found.hex()}, expected 0x{pin.program_id.hex()}{why}"
        )
    return data


def fetch_and_build(pin: RuntimePin, temporary: Path, report: Progress, wheel: Path | None) -> bytes:
    """Download the package unless `wheel` is given, and take the snapshot."""
    require_memory(pin)
    if wheel is None:
        report(f"fetching {pin.package} {pin.version}", -1.0)
        wheel = download(pin, temporary)
    called = recorded_calls(pin)
    return interruptibly(lambda: build(pin, wheel, called), lambda: report("taking the snapshot", -1.0))


def store(pin: RuntimePin, folder: Path, data: bytes) -> Path:
    """Write the module atomically, and delete the pieces of an unfinished download from miners."""
    path = module_path(pin, folder)
    write_atomically(path, data, sync="file", mode=PRIVATE)
    path.with_name(f"{path.name}.partial").unlink(missing_ok=True)
    return path


def compile_(runtime: Runtime, report: Progress) -> None:
    """Compile the module into the shared cache."""
    sandbox = Sandbox(compiled_folder())
    if sandbox.load_cached(runtime.program_id) is not None:
        report("compiling", 1.0)
        return
    require_memory(pinned(runtime.name))

    def show() -> None:
        stage, done, total = sandbox.progress()
        if stage == "compiling" and total:
            report("compiling", done / total)
        elif stage != "idle":
            report(stage, -1.0)

    interruptibly(lambda: sandbox.load_file(runtime.path), show)
    report("compiling", 1.0)


def interruptibly(work: Callable[[], T], show: Callable[[], None]) -> T:
    """Run a long native call in another thread, so that this one can show progress and receive Ctrl-C."""
    outcome = call_in_daemon(work, "runtime")
    while not outcome.done():
        show()
        wait([outcome], 0.1)
    return outcome.result()
