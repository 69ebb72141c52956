"""Matrix products and models have the pinned results on processors that qemu and Bochs emulate."""

import os
import platform
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.conformance.emulation import run, toolchain_or_skip

CRATES = Path(__file__).parents[2] / "crates"
BOOT_LAYOUT = """SECTIONS {
    . = 0x7c00;
    .all : { KEEP(*(.boot)) *(.text* .rodata* .data* .got*) }
    /DISCARD/ : { *(.eh_frame* .note*) }
}"""
BOCHS_SETTINGS = """
cpu: model=corei7_icelake_u, reset_on_triple_fault=0
display_library: term
sound: driver=dummy
speaker: enabled=0
ata0-master: type=disk, path=disk, cylinders=1, heads=16, spt=63
boot: disk
port_e9_hack: enabled=1
panic: action=fatal
"""

pytestmark = pytest.mark.conformance


@pytest.mark.parametrize("tests", ["sandbox/tests/sandbox/gemm", "inference/tests/engine"])
@pytest.mark.parametrize(
    ("architecture", "processor", "kernel"),
    [("aarch64", "cortex-a72", "neon"), ("x86_64", "Nehalem", "plain")],
)
def test_an_emulated_processor_gives_the_same_bits(
    architecture: str, processor: str, kernel: str, tests: str, tmp_path: Path
) -> None:
    toolchain = toolchain_or_skip(architecture, processor)
    program = tmp_path / "standalone"
    # Static linking would replace the multiply-add routines that the extension uses with the C library's.
    rustc = ["rustc", "--edition=2024", "-Dwarnings"]
    rustc += [f"--target={toolchain.target}", f"-Clinker={toolchain.linker}"]
    if tests.startswith("inference"):
        library = tmp_path / "libnoria_inference.rlib"
        run(*rustc, "-Copt-level=3", "--crate-type=lib", "-o", library, CRATES / "inference/src/lib.rs")
        rustc.append(f"--extern=noria_inference={library}")
    run(*rustc, "-Copt-level=2", "-o", program, CRATES / tests / "standalone.rs")
    assert run(*toolchain.emulator, program) == kernel


def test_the_avx512_kernel_gives_the_same_bits_under_bochs(tmp_path: Path) -> None:
    if platform.machine() != "x86_64" or not all(map(shutil.which, ("rustc", "objcopy", "bochs"))):
        pytest.skip("needs x86-64, Rust and Debian's binutils, bochs, bochs-term, bochsbios and vgabios")
    program, disk, layout = (tmp_path / name for name in ("program", "disk", "layout"))
    layout.write_text(BOOT_LAYOUT)
    run(
        "rustc", "--edition=2024", "-Copt-level=3", "-Clto", "-Cpanic=abort", "-Crelocation-model=static",
        "-Clink-args=-nostdlib -static", f"-Clink-arg=-T{layout}", "-Dwarnings",
        "-o", program, CRATES / "inference/tests/engine/bare_metal.rs",
    )  # fmt: skip
    run("objcopy", "--output-target=binary", program, disk)
    assert disk.stat().st_size <= 128 * 512, "the boot sector loads no more"
    os.truncate(disk, 16 * 63 * 512)
    (tmp_path / "settings").write_text(BOCHS_SETTINGS)
    # Debian's Bochs starts in its debugger.
    done = subprocess.run(
        ["bochs", "-q", "-f", "settings"], input=b"continue\nquit\n", cwd=tmp_path,
        env=os.environ | {"TERM": "vt100"}, capture_output=True, timeout=120, check=False,
    )  # fmt: skip
    assert b"the kernels agree" in done.stdout, (done.stdout + done.stderr[-3000:]).decode(errors="replace")
