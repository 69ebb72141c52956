"""The code of a release, from the repository's history."""

import io
import subprocess
import tarfile
import tomllib
from pathlib import Path

import pytest
from packaging.version import Version

from noria import _core

COMMIT_4 = "144357cd"
COMMIT_5 = "0d8796d8"
COMMIT_6 = "7db0d9d2"
COMMIT_7 = "0efde242"
COMMIT_8 = "0b9d2e0e"


def unpack_release(commit, folder):
    """Return the folder with the release's Python code, which runs on today's extension.

    With this folder in ``PYTHONPATH``, the code reports the version of its commit, such as 0.7.0.dev0.
    """
    command = ["git", "archive", commit, "src/noria", "Cargo.toml"]
    try:
        archive = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, check=True)
    except (OSError, subprocess.CalledProcessError):
        pytest.skip(f"this copy lacks the commit {commit}")
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
        files.extractall(folder, filter="tar")
    extension = Path(_core.__file__)
    (folder / "src/noria" / extension.name).symlink_to(extension)
    _write_metadata(folder)
    return folder / "src"


def _write_metadata(folder):
    """Hide the installed package's metadata, from which Noria reads its version."""
    manifest = tomllib.loads((folder / "Cargo.toml").read_text())
    version = Version(manifest["workspace"]["package"]["version"])
    metadata = folder / f"src/noria-{version}.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text(f"Metadata-Version: 2.1\nName: noria\nVersion: {version}\n")
