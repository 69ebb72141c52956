"""Runs ``noria-enclave`` from the extension module, outside any enclave, so nothing is secret in it."""

from __future__ import annotations

import re
import signal
import sys
from pathlib import Path
from typing import Final

import noria
from noria import _core

START: Final = f"import sys; sys.path.insert(0, sys.argv.pop(1)); from {__name__} import main; main()"


def main() -> None:
    """Run the worker with the arguments of this process."""
    # Python's handler would wait for the extension to return.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    sys.exit(_core.enclave_main(sys.argv[1:]))


def worker_command(*arguments: str | Path) -> list[str]:
    """Return a command that behaves like ``noria-enclave`` with these arguments."""
    root = Path(noria.__file__).resolve().parent.parent
    return [sys.executable, "-I", "-S", "-c", START, str(root), *map(str, arguments)]


def simulated_command(reports: Path, units: int, module: Path, cache: Path, *more_modules: Path) -> list[str]:
    """Return the command of a simulated worker, which runs until its standard input closes.

    Parameters
    ----------
    reports
        The folder in which the simulator answers requests for quotes.
    units
        The number of concurrent units.
    module, more_modules
        The only programs that the worker runs.
    cache
        The folder of compiled code. Workers that share it compile each program once.
    """
    return worker_command(
        *("--listen", "127.0.0.1:0", "--reports", reports, "--units", str(units)),
        *(word for path in (module, *more_modules) for word in ("--module", path)),
        *("--cache", cache, "--exit-with-stdin"),
    )


def listening_port(line: bytes) -> int | None:
    """Return the port that a line of the worker's standard output announces, if any."""
    found = re.fullmatch(rb"listening on 127\.0\.0\.1:(\d{1,5})\s*", line)
    return int(found[1]) if found else None
