"""The files that the own folder of a jail has if the call brings a conda environment."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from pathlib import Path

from noria.jail.conda.sent import SentPackages
from noria.jail.mounts.view import CPU_LIST, View
from noria.jail.protocol.calls import Call


def conda_files(view: View, call: Call, packages: Sequence[Path]) -> dict[str, bytes]:
    """Return the files by their paths in that folder."""
    files = {Path(CPU_LIST).name: first_processors(Path(CPU_LIST).read_bytes(), call.cores)}
    files |= {f"bin/{name}": script for name, script in SentPackages.of(call).launchers().items()}
    # The programs of wheels start a name like python3.12, which the environment may have too.
    for python in _wheels_pythons(view, call, packages):
        files[f"bin/{python.name}"] = f'#!/bin/sh\nexec {shlex.quote(str(python))} "$@"\n'.encode()
    return files


def first_processors(listing: bytes, count: int) -> bytes:
    """Return the start of ``/proc/cpuinfo``, with this many processors."""
    starts = [found.start() for found in re.finditer(rb"^processor", listing, re.MULTILINE)]
    return listing[: starts[count]] if count < len(starts) else listing


def _wheels_pythons(view: View, call: Call, packages: Sequence[Path]) -> list[Path]:
    if not packages:
        return []
    if call.python:
        return [view.pythons[call.python].program]
    return [Path("/packages/0/bin", link.name) for link in packages[0].glob("bin/python3.*")]
