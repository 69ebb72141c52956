"""The code of a release, from the repository's history."""

import io
import subprocess
import tarfile
from pathlib import Path

import pytest

from noria import _core

COMMIT_5 = "0d8796d8"
COMMIT_6 = "7db0d9d2"


def unpack_release(commit, folder):
    """Return the folder with the release's Python code, which runs on today's extension."""
    command = ["git", "archive", commit, "src/noria"]
    try:
        archive = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, check=True)
    except (OSError, subprocess.CalledProcessError):
        pytest.skip(f"this copy lacks the commit {commit}")
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
        files.extractall(folder, filter="tar")
    extension = Path(_core.__file__)
    (folder / "src/noria" / extension.name).symlink_to(extension)
    return folder / "src"
