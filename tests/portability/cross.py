"""The tools that `make portability` fetches, and a Python for AArch64 that runs under qemu."""

import os
import shlex
import shutil
import sys
from pathlib import Path

import pytest

from tests.conformance.emulation import run

REPOSITORY = Path(__file__).parents[2]
BUILD = REPOSITORY / "build"
TARGETS = BUILD / "cross"
BUILD_SECONDS = 3_600
LIBRARIES = Path("/usr/aarch64-linux-gnu")
TOOLS = Path(sys.executable).parent
TEST_PACKAGES = (
    "gguf",
    "httpx",
    "hypothesis",
    "joblib",
    "numpy",
    "pytest",
    "pytest-asyncio",
    "pytest-timeout",
    "tokenizers",
)


def cross_rust() -> dict[str, str]:
    """Return an environment whose Rust has the library for macOS, and the sources of that for AArch64."""
    programs = BUILD / "cross-rust" / "bin"
    if not programs.is_dir():
        pytest.skip("Rust for other systems is missing: run `make portability`")
    return os.environ | {"PATH": f"{programs}:{TOOLS}:{os.environ['PATH']}"}


def script(path: Path, command: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\nexec {command}\n")
    path.chmod(0o755)
    return path


def build_aarch64_wheel(folder: Path) -> Path:
    """Build the wheel with the sandbox's portable paths, which are those of a Mac."""
    # Only with this variable does a stable compiler build its own library.
    environment = cross_rust() | {"RUSTC_BOOTSTRAP": "1"}
    run(
        TOOLS / "maturin", "build", "--release", "--locked", "--zig", "--features=portable",
        "--target=aarch64-unknown-linux-gnu", "-Zbuild-std", "--compatibility=manylinux2014",
        "--auditwheel=check", f"--target-dir={TARGETS}", f"--out={folder}",
        cwd=REPOSITORY, env=environment, timeout_seconds=BUILD_SECONDS,
    )  # fmt: skip
    [wheel] = folder.glob("*.whl")
    return wheel


def aarch64_base() -> Path:
    base = BUILD / "aarch64-python" / "bin" / "python3.11"
    if not (base.exists() and shutil.which("qemu-aarch64") and LIBRARIES.is_dir()):
        pytest.skip("install qemu-user and libstdc++6-arm64-cross, and run `make portability`")
    return base


def aarch64_python(folder: Path, wheel: Path) -> Path:
    """Create a virtual environment with the wheel. Its interpreter is a script that starts qemu."""
    base = aarch64_base()
    packages = folder / "lib" / "python3.11" / "site-packages"
    run(
        TOOLS / "uv", "pip", "install", "--quiet", "--python-platform=aarch64-manylinux_2_28",
        "--python-version=3.11", f"--target={packages}", "--compile-bytecode",
        "--constraints", REPOSITORY / "requirements/dev.lock", wheel, *TEST_PACKAGES,
    )  # fmt: skip
    (folder / "pyvenv.cfg").write_text(f"home = {base.parent}\n")
    emulator = f"{shutil.which('qemu-aarch64')} -cpu cortex-a72 -L {LIBRARIES}"
    return script(folder / "bin" / "python", f'{emulator} -0 "$0" {shlex.quote(str(base))} "$@"')
