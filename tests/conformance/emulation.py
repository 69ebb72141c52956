"""Build Rust programs for a processor architecture, and run them under qemu."""

import platform
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest


def run(*command: str | Path, timeout_seconds: float = 600, **options) -> str:
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=timeout_seconds, check=False, **options
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


@dataclass(frozen=True, slots=True)
class Toolchain:
    target: str
    linker: str
    emulator: tuple[str, ...]


def toolchain_or_skip(architecture: str, processor: str) -> Toolchain:
    target, emulator = f"{architecture}-unknown-linux-gnu", f"qemu-{architecture}"
    linker = "cc" if architecture == platform.machine() else f"{architecture}-linux-gnu-gcc"
    if missing := [tool for tool in ("rustc", linker, emulator) if not shutil.which(tool)]:
        pytest.skip(f"not installed: {', '.join(missing)}")
    if not Path(run("rustc", "--print=target-libdir", f"--target={target}")).is_dir():
        pytest.skip(f"no Rust library: run `rustup target add {target}`")
    return Toolchain(target, linker, (emulator, "-cpu", processor, "-L", f"/usr/{architecture}-linux-gnu"))
