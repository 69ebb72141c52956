"""Split a unit's untrusted output into its result and the reports that guest code has put before it.

`lookup_guest` gives the format of the report on files, and `print_guest` that of the calls' standard output.
"""

from __future__ import annotations

import struct
from itertools import accumulate, pairwise
from typing import TypeAlias

from noria.work.carried import lookup_guest
from noria.work.carried.print_guest import CALLS_MAX, HEADER_BYTES, MARK
from noria.work.errors import MalformedResult

Prints: TypeAlias = list[bytes]
"""The standard output of each call that a unit has begun. The list is empty if they have written too much."""


def split_report(output: bytes) -> tuple[bytes | None, bytes]:
    """Return the report of `lookup_guest` before an untrusted output, if there is one, and the rest."""
    if not output.startswith(lookup_guest.MARK):
        return None, output
    start = len(lookup_guest.MARK) + 4
    end = start + int.from_bytes(output[start - 4 : start])
    return output[start:end], output[end:]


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
