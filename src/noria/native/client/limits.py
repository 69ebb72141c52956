"""The share of a machine that each call of a `NativeExecutor` reserves, and the options that it refuses."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from typing import Final

from noria.native.calls import CORES_MAX, MEMORY_BYTES_MIN, Call, pack_header
from noria.primitives.errors import InvalidOption

MEMORY_BYTES_PER_CORE: Final = 2 << 30
SECONDS: Final = 3600
BYTE_UNITS: Final = {
    **{f"{prefix}b": 1000**power for power, prefix in enumerate("mgt", 2)},
    **{f"{prefix}{end}": 1024**power for power, prefix in enumerate("mgt", 2) for end in ("", "ib")},
}
TIME_UNITS: Final = {"": 1, "s": 1, "m": 60, "min": 60, "h": 3600, "d": 86_400}
UNVERIFIED: Final = "needs the sandbox, because nobody can check a native call: use replicas=2, or Executor"
REFUSED: Final = {
    **dict.fromkeys(("audit", "sample", "confidence", "liars", "dispute"), UNVERIFIED),
    "confidential": "needs the sandbox, because the miners read a native call's data: use Executor",
    "public": "is impossible, because no block can show a native call: remove it",
    "fuel_limit": "follows from cores_per_call and time_limit: set these",
    "runtime": "is the sandbox's; a native call gets this version of Python and its packages: remove it",
}


def refuse_options(options: Mapping[str, object]) -> None:
    """Raise `InvalidOption` for an option of `Executor` that is in use, and `TypeError` for any other."""
    for name, value in options.items():
        if name not in REFUSED:
            raise TypeError(f"NativeExecutor got an unexpected keyword argument {name!r}")
        if value is not None and value is not False:
            raise InvalidOption(name, REFUSED[name])


def limits_of(cores: int | None, memory: str | int | None, time_limit: str | float | None) -> Call:
    """Return a header with only the limits, or raise `ValueError`. None selects a default."""
    cores = 1 if cores is None else cores
    if type(cores) is not int or not 1 <= cores <= CORES_MAX:
        raise InvalidOption("cores_per_call", f"must be an integer from 1 to {CORES_MAX}, not {cores!r:.40}")
    size = cores * MEMORY_BYTES_PER_CORE if memory is None else _amount(memory, {"": 1, **BYTE_UNITS})
    if not MEMORY_BYTES_MIN <= size <= 2**53:
        raise InvalidOption(
            "memory", f'must be a size of at least 64 MiB, such as "16 GiB", not {memory!r:.40}'
        )
    seconds = SECONDS if time_limit is None else _amount(time_limit, TIME_UNITS)
    if not 0 < seconds <= 2**32:
        raise InvalidOption(
            "time_limit", f'must be a time such as "90s", "30m", "6h" or "2d", not {time_limit!r:.40}'
        )
    pack_header(Call(cores, int(size), math.ceil(seconds), b"", ("true",)))
    return Call(cores, int(size), math.ceil(seconds), b"")


def _amount(value: object, units: Mapping[str, int]) -> float:
    """Return a number with its unit applied; 0 if it is malformed."""
    found = re.fullmatch(r"([0-9]+(?:\.[0-9]+)?) *([a-z]*)", str(value).strip().lower())
    return float(found[1]) * units.get(found[2], 0) if found else 0
