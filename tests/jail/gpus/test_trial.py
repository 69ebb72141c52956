"""The doctor's trial, with a stand-in for the vendors' libraries. No real kernel runs here."""

import shutil
import subprocess
from types import SimpleNamespace

import pytest

from noria.jail.gpus import trial
from noria.node.doctor import check_gpus
from tests.native.jails import require_jail

LIBRARY = """
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#define ALSO(name, other) int other() __attribute__((alias(#name)));
int nothing() { return 0; }
ALSO(nothing, cuDeviceGet) ALSO(nothing, cuDevicePrimaryCtxRetain) ALSO(nothing, cuCtxSetCurrent)
ALSO(nothing, hiprtcCompileProgram)
int cuInit() { return open("/dev/nvidia0", O_RDWR) < 0 && open("/dev/dri/renderD128", O_RDWR) < 0 ? 100 : 0; }
int cuModuleLoadData(char **module, char *code) { *module = code; return 0; }
int cuModuleGetFunction(char **found, char *module, char *name) { return !(*found = strstr(module, name)); }
int cuMemAlloc_v2(void **memory, size_t size) { return !(*memory = malloc(size)); }
int cuMemcpyDtoH_v2(void *to, void *from, size_t size) { return !memcpy(to, from, size); }
int cuLaunchKernel(void *f, int a, int b, int c, int x, int y, int z, int shared, void *s, int ***given) {
    for (int at = 0; at < x; at++) (*given[0])[at] = at * at + ERROR;
    return 0;
}
int hiprtcGetCodeSize(char *program, size_t *size) { *size = strlen(program) + 1; return 0; }
int hiprtcGetCode(char *program, char *code) { return !strcpy(code, program); }
ALSO(cuInit, hipInit) ALSO(cuModuleLoadData, hipModuleLoadData) ALSO(cuModuleLoadData, hiprtcCreateProgram)
ALSO(cuModuleGetFunction, hipModuleGetFunction) ALSO(cuMemAlloc_v2, hipMalloc)
ALSO(cuMemcpyDtoH_v2, hipMemcpyDtoH) ALSO(cuLaunchKernel, hipModuleLaunchKernel)
"""


def install(hardware, error=0):
    require_jail()
    if shutil.which("cc") is None:
        pytest.skip("there is no C compiler")
    library = hardware.place("opt/rocm/lib/libcuda.so.1")
    command = ["cc", "-w", "-shared", "-fPIC", f"-DERROR={error}", "-o", library, "-xc", "-"]
    subprocess.run(command, input=LIBRARY.encode(), check=True, timeout=60)
    for name in "libamdhip64.so", "libhiprtc.so":
        shutil.copy(library, library.with_name(name))


def test_each_gpu_gets_its_own_trial(hardware, monkeypatch):
    assert "none found" in str(check_gpus())
    monkeypatch.setitem(trial.TOOLKITS, "NVIDIA", "/opt/rocm")
    install(hardware)
    hardware.nvidia(0)
    hardware.nvidia(1)
    assert "a kernel ran in the jail; GPU 1, A40 (8,192 MiB): cuInit returned error 100" in str(check_gpus())


@pytest.mark.long
@pytest.mark.parametrize(("error", "words"), [(0, "a kernel ran"), (1, "wrong numbers")])
def test_the_numbers_are_checked(hardware, error, words):
    install(hardware, error)
    hardware.amd(1)
    result = check_gpus()
    assert words in str(result)
    assert ("install ROCm" in str(result)) == bool(error)


def test_a_gpu_that_runs_the_kernel_may_still_not_suit_pytorch_or_triton(hardware, monkeypatch):
    monkeypatch.setattr(trial, "_problem", lambda _: "")
    hardware.nvidia(0)
    assert "PyTorch" not in str(check_gpus())
    hardware.nvidia(1, cuda="12.4", capability="7.0")
    monkeypatch.setattr(trial.View, "has_command", lambda *_: False)
    monkeypatch.setattr(trial, "sysconfig", SimpleNamespace(get_path=lambda _: hardware.root))
    report = str(check_gpus())
    assert "GPU 0: PyPI's PyTorch needs CUDA 13, but the driver has only CUDA 12" in report
    assert "GPU 1: PyPI's PyTorch has no code for its architecture, sm_70" in report
    assert "need a C compiler and Python.h" in report
