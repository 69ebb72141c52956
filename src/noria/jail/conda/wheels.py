"""Download the wheel of a lock's line from the index that the machine's owner has chosen."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from noria.jail.conda.locks import CondaArchive
from noria.jail.interpreter import describe
from noria.jail.packages.index import PackageIndex
from noria.work.distributions import normalised

REMEDY: Final = (
    "The machine's index must have the very file of the conda lock, with its SHA-256 hash: make the lock "
    "again with that index, or list the package among conda's."
)


def fetch_wheel(wheel: CondaArchive, file: Path, check: Callable[[], None]) -> None:
    """Write a wheel to `file`, or raise `MachineFailure` or `OSError`. It is neither built nor installed."""
    name, version, *_, pythons, abis, platforms = wheel.file.removesuffix(".whl").split("-")
    # Of a set such as py2.py3, one tag is enough to match the file.
    python = pythons.rpartition(".")[2]
    options = [f"--implementation={python[:2]}", f"--python-version={python[2:]}"]
    options += [f"--abi={abi}" for abi in abis.split(".")]
    options += [f"--platform={platform}" for platform in platforms.split(".")]
    # The tag names the oldest Python that can read the file. The set-up jail checks the real one.
    options.append("--ignore-requires-python")
    line = f"{normalised(name)}=={version}"
    index = PackageIndex(describe(Path(sys.executable)))
    with TemporaryDirectory(dir=file.parent) as scratch:
        [found] = index.download([line], Path(scratch), check, options, sha256=wheel.sha256, remedy=REMEDY)
        found.rename(file)
