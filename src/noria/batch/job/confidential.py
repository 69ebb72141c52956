"""Read a confidential job's rule, and keep its map from being resumed with less protection.

Each record of its results file ends with the key ``confidential``. A marker file beside it covers a run that
was killed before its first result.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from noria.batch.results import RECORD_BYTES_MAX
from noria.market.enclaves.rule import EnclaveRule, InvalidRule
from noria.primitives.errors import BadArgument, bad_argument

PROTECTIONS: Final = ("", "simulated", "attested")
"""From the weakest to the strongest; see `noria.market.enclaves.rule.protection_of`."""


def rule_option(path: Path | None, option: str) -> EnclaveRule | None:
    """Read the rule file that an option names, or raise `BadArgument`."""
    with bad_argument(InvalidRule, prefix=f"{option} "):
        return None if path is None else EnclaveRule.from_file(path)


@contextmanager
def protected_results(output: Path | None, protection: str) -> Iterator[None]:
    """Guard a run that writes to `output`. Only its owner can read a new file of confidential results.

    Raises
    ------
    BadArgument
        If an earlier run with this file had more protection.
    """
    if output is None:
        yield
        return
    path = output.resolve()
    markers = {each: path.parent / f".{path.name}.{each}" for each in PROTECTIONS[1:]}
    stronger = PROTECTIONS[PROTECTIONS.index(protection) + 1 :]
    if not path.is_file():
        _remove(markers)
    elif any(markers[each].exists() for each in stronger) or _has_record(path, stronger):
        raise BadArgument(
            f"{output} belongs to a confidential run, and this command would show its inputs to the miners: "
            "pass --confidential with the same rule, or choose another --output"
        )
    if not protection:
        yield
        return
    # The mask also covers the sorted copy that replaces the file at the end.
    mask = os.umask(0o077)
    try:
        if path.parent.is_dir() and (path.is_file() or not path.exists()):
            markers[protection].touch()
        yield
        _remove(markers)
    finally:
        os.umask(mask)


def _has_record(path: Path, protections: tuple[str, ...]) -> bool:
    endings = tuple(f'"confidential": "{each}"}}'.encode() for each in protections)
    with path.open("rb") as file:
        return any(
            line.rstrip().endswith(endings) for line in iter(lambda: file.readline(RECORD_BYTES_MAX), b"")
        )


def _remove(markers: dict[str, Path]) -> None:
    for marker in markers.values():
        with suppress(OSError):
            marker.unlink()
