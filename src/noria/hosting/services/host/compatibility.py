"""Whether this machine can run a service's compiled programs and Node add-ons."""

from __future__ import annotations

import os
import platform
import subprocess
from collections.abc import Iterable
from contextlib import suppress
from functools import cache, partial
from typing import Final

from noria.hosting.services.binaries import LINUX, Binary, BuildRequirements
from noria.jail.mounts.view import DATA, View

NODE_SECONDS: Final = 5


def refuse_binaries(view: View, binaries: Iterable[Binary]) -> str:
    """Return why a jail could not run one of them, with the remedy; normally nothing. It blocks."""
    processor = platform.machine()
    node = cache(partial(_node_version, view))

    def mismatch(build: BuildRequirements) -> str:
        if (build.system, build.processor) != (LINUX, processor):
            return f"is for {build.system} on {build.processor}, but this miner has {processor}"
        if build.loader.startswith(f"{DATA}/"):
            return ""  # The service brings its own C library.
        if build.loader and not view.has_command(build.loader):
            return f"needs {build.loader}, which this miner lacks"
        if 0 < _glibc() < build.glibc:
            return f"needs glibc 2.{build.glibc}, but this miner has 2.{_glibc()}"
        if build.node_abi and (found := node()) and found[1] != build.node_abi:
            return f"is for another major version of Node than this miner's {found[0]}"
        return ""

    for binary in binaries:
        # The reason of a build for this processor helps most.
        builds = sorted(binary.builds, key=lambda build: build.processor != processor)
        if all(reasons := [mismatch(build) for build in builds]):
            return f"{binary.path} {reasons[0]}: {binary.remedy(processor)}"
    return ""


def _glibc() -> int:
    """Return 36 for glibc 2.36, and 0 for another C library."""
    with suppress(OSError, ValueError, IndexError):
        return int((os.confstr("CS_GNU_LIBC_VERSION") or "").split(".")[1])
    return 0


def _node_version(view: View) -> tuple[str, int] | None:
    """Return the version and the ABI of the machine's own Node, if that is known."""
    with suppress(OSError, ValueError, subprocess.TimeoutExpired):
        if program := view.find_command("node"):
            command = [program, "-p", "process.version + ' ' + process.versions.modules"]
            done = subprocess.run(
                command, stdin=subprocess.DEVNULL, capture_output=True, timeout=NODE_SECONDS
            )
            version, abi = done.stdout.decode().split()
            return version, int(abi)
    return None
