"""Compare an environment with the machine and the GPUs that are to run it.

Conda describes a machine by *virtual packages*, such as ``__glibc``, on which real ones depend. Its solver
sees the machine, but a lock is made elsewhere. An unknown fact never causes a refusal.
"""

from __future__ import annotations

import platform
import re
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path
from typing import Annotated, Final

import msgspec
from msgspec import Meta
from packaging.specifiers import SpecifierSet

from noria._core import MachineFailure
from noria.jail.gpus.devices import Gpu

LEVELS: Final = {
    "x86_64_v2": "cx16 lahf_lm pni popcnt sse4_1 sse4_2 ssse3",
    "x86_64_v3": "abm avx avx2 bmi1 bmi2 f16c fma movbe xsave",
    "x86_64_v4": "avx512bw avx512cd avx512dq avx512f avx512vl",
}
"""The flags that each level of the x86-64 psABI adds, as Linux names them."""
CPU_LIST: Final = Path("/proc/cpuinfo")
DETECT: Final = """
import rattler
without_driver = rattler.VirtualPackageOverrides(cuda=rattler.Override.string(""))
print(*(one.into_generic() for one in rattler.VirtualPackage.detect(without_driver)))
"""
DETECT_SECONDS: Final = 60
_Text = Annotated[str, Meta(pattern=r"\A[ -~]{0,1000}\Z")]


class VirtualNeed(msgspec.Struct, frozen=True):
    """What a `package` asks of a virtual one. A constraint holds only where that one exists."""

    package: _Text
    name: _Text
    version: _Text
    build: _Text
    is_constraint: bool


def check_needs(needs: Sequence[VirtualNeed], gpus: Sequence[Gpu]) -> None:
    """Raise `MachineFailure` unless this machine and a call's GPUs meet all needs."""
    versions = _versions(gpus)
    for need in needs:
        if lack := _lack(need, versions):
            wanted = " ".join(filter(None, (need.name, need.version, need.build)))
            raise MachineFailure(
                f"the conda package {need.package:.100} needs {wanted:.100}, but this machine has {lack}: "
                "use another machine, or a lock with another build"
            )


def _versions(gpus: Sequence[Gpu]) -> dict[str, str | None]:
    """Return the virtual packages' versions, and None for those that are known to be absent.

    Without GPUs, CUDA counts as unknown. Its builds usually run on the processor too, and a workflow often
    has one environment for its steps with and without GPUs.
    """
    versions: dict[str, str | None] = {"__win": None, "__osx": None}
    for name, text in ("__linux", platform.release()), ("__glibc", platform.libc_ver()[1]):
        if found := re.match(r"[0-9]+(\.[0-9]+)+", text):
            versions[name] = found[0]
    if gpus and gpus[0].vendor != "NVIDIA":
        return versions | {"__cuda": None, "__cuda_arch": None}
    if gpus and gpus[0].cuda_major:
        versions["__cuda"] = f"{gpus[0].cuda_major}.{gpus[0].cuda_minor}"
    # As in CEP 46, the oldest GPU counts.
    if oldest := min((gpu.capability for gpu in gpus if gpu.capability), default=0):
        versions["__cuda_arch"] = f"{oldest // 10}.{oldest % 10}"
    return versions


def _lack(need: VirtualNeed, versions: dict[str, str | None]) -> str:
    """Say what the machine has in place of a need; empty if it may meet it."""
    if need.name == "__archspec":
        return _processor_lack(need.build)
    if need.name not in versions:
        return ""
    if (version := versions[need.name]) is None:
        return "" if need.is_constraint else "none"
    with suppress(ValueError):
        # As py-rattler writes them, conda's ranges are Python's, but with alternatives and a bare "12.*".
        ranges = re.sub(r"(?<![^,|])(?=[0-9])", "==", need.version).split("|")
        if not any(SpecifierSet(one).contains(version) for one in ranges):
            return version
    return ""


def _processor_lack(build: str) -> str:
    """Conda knows only the model. Locks are made for the family or a level, so those count too."""
    # A build may be a regular expression that lists names. A stranger's could take very long to run.
    patterns = re.findall(r"[\w*]+", build.replace(".*", "*")) or ["*"]

    def is_wanted(name: str) -> bool:
        return any(fnmatchcase(name, pattern) for pattern in patterns)

    if any(map(is_wanted, _levels())) or not (model := _model()) or is_wanted(model):
        return ""
    return f"the processor {model} ({_levels()[-1]})"


@cache
def _levels() -> list[str]:
    """Return the processor's family, and then each level that it reaches."""
    found = re.search(r"^flags\s*:(.*)", CPU_LIST.read_text(), re.MULTILINE)
    flags = set(found[1].split() if found else ())
    levels = [platform.machine()]
    for level, added in LEVELS.items():
        if not flags.issuperset(added.split()):
            break
        levels.append(level)
    return levels


@cache
def _model() -> str:
    """Return conda's name for the processor, or nothing. A process keeps py-rattler out of the node."""
    command = [sys.executable, "-P", "-c", DETECT]
    with suppress(subprocess.TimeoutExpired):
        report = subprocess.run(command, capture_output=True, text=True, timeout=DETECT_SECONDS)
        if found := re.search(r"__archspec=1=(\w+)", report.stdout):
            return found[1]
    return ""
