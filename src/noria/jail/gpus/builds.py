"""Refuses packages that cannot use the GPU for which their call would pay.

The refusal is free, so it only reads files. Importing a package would run a requester's code without pay.
A fact that neither the files nor the driver tell is no reason to refuse.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria._core import MachineFailure
from noria.jail.gpus.devices import Gpu

OTHER_USERS: Final = (
    *("cupy", "pycuda", "pyopencl", "numba_cuda", "tensorflow", "xgboost", "catboost", "warp", "ctranslate2"),
    "openmm",
    "onnxruntime/capi/libonnxruntime_providers_cuda.so",
)
"""With one of these, a call may well use PyTorch or JAX only on the processor."""
VERSION_BYTES_MAX: Final = 1 << 12
LIBRARY_BYTES_MAX: Final = 64 << 20
"""About twice the size of ``libtorch_python.so``."""
TARGETS: Final = re.compile(rb"sm_(?<=\0sm_)\d{2,3}[a-z]?(?: (?:sm|compute)_\d{2,3}[a-z]?){1,30}(?=\0)")
"""The string behind `torch.cuda.get_arch_list`, such as ``sm_75 sm_80 compute_80``."""
OTHER_INDEX: Final = "give pip an index with a build of PyTorch for it"
OTHER_BUILD: Final = "the conda environment needs another build, such as pytorch-gpu for NVIDIA's"


def check_builds(packages: Path, gpus: Sequence[Gpu]) -> None:
    """Raise `MachineFailure` if installed wheels include PyTorch or JAX, but neither can use a GPU."""
    _check(packages, gpus, prefix=None, needs_cuda=False)


def check_conda_builds(
    prefix: Path, wheels: Sequence[Path], gpus: Sequence[Gpu], *, needs_cuda: bool
) -> None:
    """Act like `check_builds` for a conda environment, unless the call's `wheels` may use the GPU.

    If a package `needs_cuda`, as a build of GROMACS may, those for the processor are no reason to refuse.
    """
    if any((folder / name).exists() for folder in wheels for name in ("torch", "jaxlib", *OTHER_USERS)):
        return
    # A package's links may lead anywhere on this machine.
    with suppress(OSError):
        for site in {os.path.realpath(one) for one in prefix.glob("lib/python*/site-packages")}:
            if Path(site).is_relative_to(prefix.resolve()):
                _check(Path(site), gpus, prefix=prefix, needs_cuda=needs_cuda)


def _check(packages: Path, gpus: Sequence[Gpu], *, prefix: Path | None, needs_cuda: bool) -> None:
    if any((packages / name).exists() for name in OTHER_USERS):
        return
    for gpu in gpus:
        problems = []
        if (packages / "torch" / "version.py").is_file():
            lack = _torch_lack(packages / "torch", gpu, prefix or packages, needs_cuda)
            remedy = OTHER_BUILD if prefix else f"the owner must {OTHER_INDEX}"
            problems.append(lack and f"PyTorch {lack}, so {remedy}")
        if (packages / "jaxlib").is_dir():
            problems.append("" if needs_cuda else _jax_problem(packages, gpu, is_conda=bool(prefix)))
        if problems and all(problems):
            raise MachineFailure(f"the packages cannot use this {gpu.vendor} GPU: {', or '.join(problems)}")


def cuda_lack(gpu: Gpu, cuda_major: int, targets: Sequence[str]) -> str:
    """Say why a build for this CUDA and these targets cannot use a GPU. The text is empty if it may."""
    if gpu.capability and targets and not any(_runs_on(target, gpu.capability) for target in targets):
        return f"has no code for its architecture, sm_{gpu.capability}"
    # A driver also runs the later minor versions of its CUDA.
    if 0 < gpu.cuda_major < cuda_major:
        return f"needs CUDA {cuda_major}, but the driver has only CUDA {gpu.cuda_major}"
    return ""


def _runs_on(target: str, capability: int) -> bool:
    """Code for ``sm`` runs on later models of its generation, and that for ``compute`` on all later ones."""
    oldest = int(re.sub(r"\D", "", target))
    return oldest <= capability and (target.startswith("compute") or oldest // 10 == capability // 10)


def _torch_lack(torch: Path, gpu: Gpu, root: Path, needs_cuda: bool) -> str:
    version = _start_of(torch / "version.py", root, VERSION_BYTES_MAX).decode(errors="replace")
    field = "cuda" if gpu.vendor == "NVIDIA" else "hip"
    lack = ""
    if re.search(rf"^{field}\b.*= None$", version, re.MULTILINE):
        lack = "" if needs_cuda else f"was built without {field.upper()}"
    elif cuda := re.search(r"^cuda\b.*= ['\"]([0-9]{1,3})\.", version, re.MULTILINE):
        targets = TARGETS.search(_start_of(torch / "lib" / "libtorch_python.so", root, LIBRARY_BYTES_MAX))
        lack = cuda_lack(gpu, int(cuda[1]), targets[0].decode().split() if targets else ())
    return lack


def _jax_problem(packages: Path, gpu: Gpu, *, is_conda: bool) -> str:
    platform, extra = ("cuda", "cuda12") if gpu.vendor == "NVIDIA" else ("rocm", "rocm7-local")
    if any(packages.glob(f"jax_plugins/*{platform}*")):
        return ""
    if is_conda:
        return f"add jax[{extra}] to the pip: section of the conda environment"
    return f'install JAX\'s plugin, and pass packages=["jax[{extra}]"]'


def _start_of(path: Path, root: Path, bytes_max: int) -> bytes:
    """Read a file, unless a link leads out of `root`."""
    if not Path(os.path.realpath(path)).is_relative_to(root.resolve()):
        return b""
    try:
        with path.open("rb") as file:
            return file.read(bytes_max)
    except OSError:
        return b""
