"""Choose the `Path` objects of a native executor's ``initargs`` that join its ``files=``."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.client.files.inputs.arguments import paths_in
from noria.client.files.inputs.trees import Tree
from noria.client.files.spellings import real_path

COPIED_BYTES_MAX: Final = 16 << 20
"""Calls get a writable copy of a path up to this size. Copying a model would slow each call."""


def initializer_paths(initargs: Sequence[object], named: Sequence[Path]) -> Iterator[Path]:
    """Yield the existing paths that neither hold nor lie in one that the options have `named`.

    For those, the user has chosen already which part is sent, and which holds results.
    """
    for path in paths_in(initargs):
        if os.path.lexists(path) and str(path) != os.devnull:
            real = real_path(path)
            if not any(real.is_relative_to(one) or one.is_relative_to(real) for one in map(real_path, named)):
                yield path


def refuse_written(tree: Tree) -> None:
    """Raise `ValueError` if this process writes to a file of a tree, which would change during its upload."""
    written = set(_written_files())
    for name, file in tree.files.items():
        status = Path(file.real).stat()
        if (status.st_dev, status.st_ino) in written:
            raise ValueError(f"this program has {f'{tree.path}{name}'!r} open for writing")


def _written_files() -> Iterator[tuple[int, int]]:
    for entry in Path("/dev/fd").glob("*"):
        descriptor = int(entry.name)
        with suppress(OSError):
            if fcntl.fcntl(descriptor, fcntl.F_GETFL) & (os.O_WRONLY | os.O_RDWR):
                status = os.fstat(descriptor)
                yield status.st_dev, status.st_ino
