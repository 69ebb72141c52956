"""Compile the guests reproducibly: ``python -m noria.inference.engine.build``.

They are part of every model's programs, so any change of their bytes gives all these new ids.
"""

import subprocess
import sys
from pathlib import Path
from typing import Final

from noria.inference.engine.program import GUEST, GUIDED_GUEST

_ARGUMENTS: Final = (
    *("build-exe", "-target", "wasm32-freestanding", "-O", "ReleaseFast", "--stack", "65536"),
    *("-fstrip", "-fno-entry", "-fno-compiler-rt", "blake3.zig"),
    *("-cflags", "-Wall", "-Wextra", "-Werror"),
)


def build(target: Path, *, guided: bool = False) -> None:
    """Compile with the package ``ziglang``, which ``make tools`` installs."""
    flags = (*_ARGUMENTS, "-DGUIDED") if guided else _ARGUMENTS
    command = [sys.executable, "-m", "ziglang", *flags, "--", "main.c", f"-femit-bin={target}"]
    done = subprocess.run(command, cwd=GUEST.parent, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise SystemExit(f"error: cannot compile the guest: {done.stderr.strip()}")
    target.chmod(0o644)


if __name__ == "__main__":
    build(GUEST)
    build(GUIDED_GUEST, guided=True)
