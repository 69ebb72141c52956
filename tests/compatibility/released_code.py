"""The code of a release, from the repository's history."""

import io
import shutil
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
    command = ["git", "archive", commit, "src", "Cargo.toml", "pyproject.toml"]
    try:
        archive = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, check=True)
    except (OSError, subprocess.CalledProcessError):
        pytest.skip(f"this copy lacks the commit {commit}")
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
        files.extractall(folder, filter="tar")
    extension = Path(_core.__file__)
    # A symbolic link would lead nowhere in a submitted script's jail.
    try:
        (folder / "src/noria" / extension.name).hardlink_to(extension)
    except OSError:
        shutil.copy(extension, folder / "src/noria")
    _write_metadata(folder)
    return folder / "src"


def _write_metadata(folder):
    """Hide the installed package's metadata, from which Noria reads its version.

    A submitted script's jail gets the requirements and the files that the metadata lists.
    """
    manifest = tomllib.loads((folder / "Cargo.toml").read_text())
    version = Version(manifest["workspace"]["package"]["version"])
    metadata = folder / f"src/noria-{version}.dist-info"
    metadata.mkdir()
    requirements = tomllib.loads((folder / "pyproject.toml").read_text())["project"]["dependencies"]
    lines = ["Metadata-Version: 2.1", "Name: noria", f"Version: {version}"]
    lines += [f"Requires-Dist: {each}" for each in requirements]
    (metadata / "METADATA").write_text("\n".join(lines) + "\n")
    (metadata / "RECORD").write_text(f"{metadata.name}/METADATA,,\n")
