"""Take the calls' standard output from a unit's untrusted output. `print_guest` gives the format."""

from __future__ import annotations

import struct
from itertools import accumulate, pairwise
from typing import TypeAlias

from noria.work.carried.print_guest import CALLS_MAX, HEADER_BYTES, MARK
from noria.work.results.decode import MalformedResult

Prints: TypeAlias = list[bytes]
"""The standard output of each call that a unit has begun. The list is empty if they have written too much."""


def split_prints(output: bytes) -> tuple[Prints | None, bytes]:
    """Return the prints in an output, if it has any, and the output without them.

    Raises
    ------
    MalformedResult
        If the lengths do not fit the output.
    """
    if not output.startswith(MARK, HEADER_BYTES):
        return None, output
    table = HEADER_BYTES + len(MARK) + 4
    count = int.from_bytes(output[table - 4 : table])
    start = table + 4 * count
    if count > CALLS_MAX or start > len(output):
        raise MalformedResult(f"malformed result: the standard output of {count:,} calls")
    offsets = list(accumulate(struct.unpack_from(f">{count}I", output, table), initial=start))
    if offsets[-1] > len(output):
        raise MalformedResult("malformed result: its standard output is truncated")
    prints = [output[begin:end] for begin, end in pairwise(offsets)]
    return prints, output[:HEADER_BYTES] + output[offsets[-1] :]
