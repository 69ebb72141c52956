"""Locate test data that is stored outside the repository.

NORIA_FIXTURES overrides the folder of public test data. NORIA_RELEASED overrides the folder of data written
by a released version.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

REPOSITORY = Path(__file__).resolve().parent.parent


def fixture_root() -> Path:
    """Return the folder that holds ``ethereum-tests``, which may not exist.

    A relative NORIA_FIXTURES is resolved against the repository's root.
    """
    return REPOSITORY / os.environ.get("NORIA_FIXTURES", "../shared/fixtures")


def require_fixture(relative: str) -> Path:
    """Return the path of a test file or folder, or skip the test if it is missing."""
    path = fixture_root() / relative
    if not path.exists():
        pytest.skip(f"no test data: {relative} is not in {fixture_root()} (set NORIA_FIXTURES)")
    return path


def require_released(name: str) -> Path:
    """Return the path of data written by a release, or skip the test if it is missing."""
    path = REPOSITORY / os.environ.get("NORIA_RELEASED", "../shared/released") / name
    if not path.exists():
        pytest.skip(f"no stored data: {name} is not in {path.parent} (set NORIA_RELEASED)")
    return path


def fixture_files(relative: str, pattern: str = "*.json") -> list[str]:
    """List the files under a test data folder in sorted order, as arguments for `require_fixture`.

    If there are none, return the folder's own name, so that a parametrised test reports the missing data.
    """
    return list(_files(relative, pattern)) or [relative]


def _files(relative: str, pattern: str) -> Iterator[str]:
    root = fixture_root()
    for path in sorted((root / relative).rglob(pattern)):
        yield path.relative_to(root).as_posix()
