"""The check of `noria doctor` that runs a kernel on each GPU, in a jail."""

from __future__ import annotations

import sysconfig
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

from noria._core import MachineFailure
from noria.jail.gpus import kernel
from noria.jail.gpus.builds import OTHER_INDEX, cuda_lack
from noria.jail.gpus.devices import Gpu, GpuUnavailable, on_host
from noria.jail.gpus.discovery import find_gpus, installed_gpus
from noria.jail.machine import Machine, MachineSettings
from noria.jail.mounts.view import Python, View
from noria.jail.protocol.calls import Call
from noria.jail.protocol.outputs import split_output
from noria.market.call_usage import without_usage
from noria.primitives.diagnostics.checks import CheckResult
from noria.primitives.text import mask_unprintable
from noria.primitives.types import GIB
from noria.work.units.receipts import Status

SECONDS: Final = 30
USUAL_TORCH: Final = (13, ("compute_75",))
"""The CUDA and the oldest architecture of PyTorch 2.16 on PyPI. The trial's kernel needs much less."""
TOOLKITS: Final = {"AMD": "/opt/rocm"}
REMEDIES: Final = {
    "NVIDIA": "before you use --gpus, check that CUDA works outside the jail, with libcuda.so.1 below /usr",
    "AMD": "before you use --gpus, install ROCm's HIP in /opt/rocm, and check that it works outside the jail",
}


def try_gpus() -> CheckResult:
    """Check each GPU that calls could use."""
    try:
        if not (installed := installed_gpus()):
            return CheckResult("gpus", "ok", "none found; only --gpus needs one")
        gpus = find_gpus("all", takes_displays=True)
    except GpuUnavailable as error:
        return CheckResult("gpus", "warn", "native calls can use no GPU", str(error))
    problems = {gpu: _problem(gpu) for gpu in gpus}
    text = "; ".join(
        f"GPU {installed.index(gpu)}, {gpu}: {problem or 'a kernel ran in the jail'}"
        for gpu, problem in problems.items()
    )
    if any(problems.values()):
        return CheckResult("gpus", "warn", text, REMEDIES[gpus[0].vendor])
    advice = [f"GPU {installed.index(gpu)}: {line}" for gpu in gpus for line in _advice(gpu)]
    if lacks := " and ".join(_triton_lacks()):
        advice.append(f"Triton and torch.compile need {lacks}: install packages such as gcc and python3-dev")
    if advice:
        return CheckResult("gpus", "warn", text, "; ".join(advice))
    return CheckResult("gpus", "ok", text)


def _advice(gpu: Gpu) -> Iterator[str]:
    if lack := cuda_lack(gpu, *USUAL_TORCH):
        yield f"PyPI's PyTorch {lack}, so {OTHER_INDEX}"
    if gpu.is_integrated:
        yield "it seems to be integrated graphics, which few libraries can use, so do not offer it"


def _triton_lacks() -> Iterator[str]:
    """Triton compiles a Python extension in the jail before it starts a kernel."""
    if not any(map(View((), (), ()).has_command, ("gcc", "clang"))):
        yield "a C compiler"
    if not Path(sysconfig.get_path("include"), "Python.h").is_file():
        yield "Python.h"


def _problem(gpu: Gpu) -> str:
    toolkit = TOOLKITS.get(gpu.vendor)
    paths = (on_host(toolkit),) if toolkit and on_host(toolkit).is_dir() else ()
    env = tuple(("LD_LIBRARY_PATH", str(path / "lib")) for path in paths)
    command = str(Python.find(None).program), "-I", "-c", Path(kernel.__file__).read_text(), gpu.vendor
    call = Call(1, 2 * GIB, SECONDS, b"", command, env=env, gpus=1)
    with tempfile.TemporaryDirectory(prefix="noria-doctor-") as folder:
        settings = MachineSettings(Path(folder), 1, call.memory_bytes, GIB, paths, gpus=(gpu,))
        try:
            with closing(Machine(settings, None)) as machine:
                run = machine.start(None, call, memoryview(b""), None, Path(folder, "spool"), gpus=(0,))
                ended = run.result(SECONDS)
        except MachineFailure as error:
            return str(error)
        except TimeoutError:
            return f"no result in {SECONDS} s, perhaps because another call has it"
    if ended.status != Status.OK:
        words = (without_usage(ended.log).strip() or ended.output).decode(errors="replace")
        return mask_unprintable(words.rpartition("\n")[2][:200]) or "the kernel failed"
    squares = [b"%d" % (number * number) for number in range(kernel.COUNT)]
    return "" if bytes(split_output(ended.output)[0]).split() == squares else "the kernel gave wrong numbers"
