"""Refuses packages that would fall back to the processor, while their call pays for a GPU."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria._core import MachineFailure
from noria.native.gpus.devices import Vendor

OTHER_USERS: Final = ("cupy", "pycuda", "pyopencl", "numba_cuda", "tensorflow", "xgboost", "catboost", "warp")
"""With one of these modules, a call may well use PyTorch or JAX only on the processor."""


def check_builds(packages: Path, vendor: Vendor) -> None:
    """Raise `MachineFailure` if installed packages include PyTorch or JAX, but no build for this vendor."""
    if any((packages / name).is_dir() for name in OTHER_USERS):
        return
    is_nvidia = vendor == "NVIDIA"
    problems = []
    with suppress(OSError), (packages / "torch" / "version.py").open(errors="replace") as file:
        field = "cuda" if is_nvidia else "hip"
        if not re.search(rf"^{field}\b.*= None$", file.read(1 << 12), re.MULTILINE):
            return
        problems.append("the owner must give pip an index with a build of PyTorch for it")
    if (packages / "jaxlib").is_dir():
        if any(packages.glob("jax_plugins/*cuda*" if is_nvidia else "jax_plugins/*rocm*")):
            return
        extra = "jax[cuda12]" if is_nvidia else "jax[rocm]"
        problems.append(f'install JAX\'s plugin, and pass packages=["{extra}"]')
    if problems:
        raise MachineFailure(f"the packages cannot use this {vendor} GPU: {', or '.join(problems)}")
