"""An earlier revision of Noria as a baseline."""

import shutil
import subprocess
from pathlib import Path
from typing import Final

from benchmarks.baselines.peers import ROOT
from noria import _core

TIMEOUT_SECONDS: Final = 120


def export_source(revision: str, folder: Path, *further: str) -> Path:
    """Extract a revision's ``src`` and `further` folders, add the current extension and return ``src``."""
    archive = folder / "source.zip"
    command = ["git", "archive", "--output", str(archive), "--end-of-options", revision, "src", *further]
    done = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
    )
    if done.returncode:
        raise SystemExit(f"cannot export {revision!r} ({done.stderr.strip()}): fetch the whole history")
    shutil.unpack_archive(archive, folder)
    extension = Path(_core.__file__)
    (folder / "src" / "noria" / extension.name).symlink_to(extension)
    # The extension imports the base of its errors, which older revisions lack.
    with (folder / "src/noria/primitives/errors.py").open("a") as errors:
        errors.write("\nglobals().setdefault('Error', Exception)\n")
    return folder / "src"
