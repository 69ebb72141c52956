"""A script that squares some numbers on the first GPU and prints them. Its argument is the vendor.

It runs in a jail with only the standard library. NVIDIA's driver compiles PTX itself; AMD needs ROCm's HIP.
"""

import ctypes
import sys
from ctypes import byref, c_size_t, c_void_p

COUNT = 32
PTX = b"""
.version 6.0
.target sm_50
.address_size 64
.visible .entry square(.param .u64 numbers)
{
    .reg .b32 %r<2>;
    .reg .b64 %rd<4>;
    ld.param.u64 %rd0, [numbers];
    cvta.to.global.u64 %rd1, %rd0;
    mov.u32 %r0, %tid.x;
    mul.lo.u32 %r1, %r0, %r0;
    mul.wide.u32 %rd2, %r0, 4;
    add.u64 %rd3, %rd1, %rd2;
    st.global.u32 [%rd3], %r1;
    ret;
}
"""
HIP = b'extern "C" __global__ void square(unsigned *n) { n[threadIdx.x] = threadIdx.x * threadIdx.x; }'
CUDA_NAMES = ("cuModuleLoadData", "cuModuleGetFunction", "cuMemAlloc_v2", "cuLaunchKernel", "cuMemcpyDtoH_v2")
HIP_NAMES = (
    "hipModuleLoadData",
    "hipModuleGetFunction",
    "hipMalloc",
    "hipModuleLaunchKernel",
    "hipMemcpyDtoH",
)


def _call(library: ctypes.CDLL, name: str, *arguments: object) -> None:
    if code := library[name](*arguments):
        sys.exit(f"{name} returned error {code}")


def _run(library: ctypes.CDLL, names: tuple[str, ...], code: object) -> list[int]:
    load, find, allocate, launch, copy = names
    module = c_void_p()
    function = c_void_p()
    memory = c_void_p()
    numbers = (ctypes.c_uint32 * COUNT)()
    size = c_size_t(ctypes.sizeof(numbers))
    _call(library, load, byref(module), code)
    _call(library, find, byref(function), module, b"square")
    _call(library, allocate, byref(memory), size)
    parameters = (c_void_p * 1)(ctypes.addressof(memory))
    _call(library, launch, function, 1, 1, 1, COUNT, 1, 1, 0, None, parameters, None)
    # The copy waits for the kernel.
    _call(library, copy, numbers, memory, size)
    return list(numbers)


def _on_nvidia() -> list[int]:
    cuda = ctypes.CDLL("libcuda.so.1")
    device = ctypes.c_int()
    context = c_void_p()
    _call(cuda, "cuInit", 0)
    _call(cuda, "cuDeviceGet", byref(device), 0)
    _call(cuda, "cuDevicePrimaryCtxRetain", byref(context), device)
    _call(cuda, "cuCtxSetCurrent", context)
    return _run(cuda, CUDA_NAMES, PTX)


def _on_amd() -> list[int]:
    hip = ctypes.CDLL("libamdhip64.so")
    compiler = ctypes.CDLL("libhiprtc.so")
    program = c_void_p()
    size = c_size_t()
    _call(hip, "hipInit", 0)
    _call(compiler, "hiprtcCreateProgram", byref(program), HIP, b"square.cu", 0, None, None)
    _call(compiler, "hiprtcCompileProgram", program, 0, None)
    _call(compiler, "hiprtcGetCodeSize", program, byref(size))
    code = ctypes.create_string_buffer(size.value)
    _call(compiler, "hiprtcGetCode", program, code)
    return _run(hip, HIP_NAMES, code)


if __name__ == "__main__":
    print(*(_on_nvidia() if sys.argv[1] == "NVIDIA" else _on_amd()))
