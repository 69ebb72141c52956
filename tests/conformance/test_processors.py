"""Matrix products have the pinned results on other processors, which qemu emulates."""

import platform
import shutil
import subprocess
from pathlib import Path

import pytest

SOURCE = Path(__file__).parents[2] / "crates/sandbox/tests/gemm/standalone.rs"

pytestmark = pytest.mark.conformance


def run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


@pytest.mark.parametrize(
    ("architecture", "processor", "kernel"),
    [("aarch64", "cortex-a72", "neon"), ("x86_64", "Nehalem", "plain")],
)
def test_an_emulated_processor_gives_the_same_bits(
    architecture: str, processor: str, kernel: str, tmp_path: Path
) -> None:
    is_foreign = architecture != platform.machine()
    target, emulator = f"{architecture}-unknown-linux-gnu", f"qemu-{architecture}"
    linker = f"{architecture}-linux-gnu-gcc" if is_foreign else "cc"
    if missing := [tool for tool in ("rustc", linker, emulator) if not shutil.which(tool)]:
        pytest.skip(f"not installed: {', '.join(missing)}")
    if not Path(run("rustc", "--print=target-libdir", f"--target={target}")).is_dir():
        pytest.skip(f"no Rust library: run `rustup target add {target}`")
    program = tmp_path / "standalone"
    # Static linking would replace the multiply-add routines that the extension uses with the C library's.
    run(
        "rustc", "--edition=2024", f"--target={target}", f"-Clinker={linker}",
        "-Copt-level=2", "-Dwarnings", "-o", program, SOURCE,
    )  # fmt: skip
    assert run(emulator, "-cpu", processor, "-L", f"/usr/{architecture}-linux-gnu", program) == kernel
