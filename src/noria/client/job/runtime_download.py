"""Get the runtimes of a job: from this machine, else from miners, else from the package index."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.client.job.programs import RUNTIME
from noria.market.requester.program_download import NoSource
from noria.primitives.voice import show
from noria.work.runtimes import (
    SCIENCE,
    DownloadFailed,
    Progress,
    Runtime,
    RuntimeProblem,
    ensure_installed,
    install,
    install_or_warn,
    installed,
    pinned,
    stderr_progress,
)
from noria.work.runtimes.local import install_copy
from noria.work.runtimes.memory import require_memory

CONSEQUENCE: Final = "this machine cannot re-execute units to check miners"


def obtain_runtime(download: Callable[[Path, Progress], None], *, is_needed: bool) -> Runtime | None:
    """Return the installed runtime, else the miners' copy, else one built from the package index.

    If all fail, warn and return None. This function blocks, so do not call it on an event loop.

    Parameters
    ----------
    download
        Runs `download_program`.
    is_needed
        Whether the job has a sample or a confidence. If not, unreachable miners do not cause a slow build,
        which would only delay the job's failure.
    """
    with suppress(RuntimeProblem):
        return installed(RUNTIME)
    try:
        with stderr_progress() as progress:
            return install_copy(RUNTIME, download, progress)
    except RuntimeProblem as error:
        if isinstance(error, NoSource) and not is_needed:
            show(f"warning: without the python runtime, {CONSEQUENCE}: {error}")
            return None
        show(f"warning: the miners did not provide the python runtime: {error}")
    # Miners must not be able to switch off the checks by withholding the runtime.
    return install_or_warn(CONSEQUENCE, RUNTIME)


def obtain_science(download: Callable[[Path, Progress], None]) -> Runtime:
    """Return ``python-science`` from the sources of `obtain_runtime`, or raise `RuntimeProblem`.

    A new copy is compiled at once, because a dispute cannot wait minutes for that.
    """
    with suppress(RuntimeProblem):
        return installed(SCIENCE)
    require_memory(pinned(SCIENCE))
    try:
        with stderr_progress() as progress:
            install_copy(SCIENCE, download, progress)
            show(f"compiling {SCIENCE} takes a few minutes (first use only)")
            return install(SCIENCE, progress=progress)
    except DownloadFailed as error:
        # This is no warning, because a network's first scientific call always comes here.
        show(f"the miners did not provide {SCIENCE}: {error}")
    return ensure_installed(SCIENCE)
