"""Turn the pieces of calls into parts, so that equal data is held, hashed and uploaded once."""

from __future__ import annotations

import threading
import weakref
from collections import OrderedDict
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from noria.functions.capture.buffers import BUFFER_MIN
from noria.market.messages import INLINE_BYTES_MAX, PARTS_MAX
from noria.market.requester.units import BLOB_FROM_BYTES, Part, make_part
from noria.work.units.ids import BlobId, blob_id

RECENT_BYTES_MAX: Final = 128 << 20
RECENT_MAX: Final = 256
"""Limits on the parts that are kept for later calls."""
BUFFERS_MAX: Final = PARTS_MAX - 2
"""The function and the arguments each take one part."""
SPARE_CUTS: Final = 1
"""Only the second call shows which buffer changes. Cutting that off must not change the other parts."""
SOUGHT_BYTES: Final = 256
"""The length of the prefix that locates a moved part. Searching for the whole is slower than hashing it."""


def edited(parts: Sequence[Part], data: bytes) -> tuple[Part, ...]:
    """Return the parts of `data`, which is an earlier input with added steps.

    Unchanged parts stay, so miners need not get them again. The number of parts does not grow.
    """
    kept: list[Part] = []
    done = 0
    is_changed = False
    for part in parts[:-1]:
        start = data.find(part.data[:SOUGHT_BYTES], done) if is_changed and part.blob else done
        is_changed = start < 0 or not data.startswith(part.data, start)
        if is_changed:
            continue
        if start > done:
            kept.append(make_part(data[done:start], is_shared=start - done >= BUFFER_MIN))
        kept.append(part)
        done = start + len(part.data)
    return *kept, make_part(data[done:])


def with_shared(parts: tuple[Part, ...], data: bytes) -> tuple[Part, ...]:
    """Cut data that many units contain out of its part, unless the unit would then have too many parts."""
    if len(parts) + 2 > PARTS_MAX:
        return parts
    for position, part in enumerate(parts):
        # A blob is already shared, or so large that `data` adds little to it.
        start = -1 if part.blob else part.data.find(data[:SOUGHT_BYTES])
        if start >= 0 and part.data.startswith(data, start):
            before = make_part(part.data[:start])
            after = make_part(part.data[start + len(data) :])
            return *parts[:position], before, make_part(data, is_shared=True), after, *parts[position + 1 :]
    return parts


class SharedParts:
    """A cache of the parts of a job's inputs, through which equal data is held and uploaded only once.

    It recognises data by its content, because the user may change an array between two calls.
    """

    def __init__(self, buffers_max: int = BUFFERS_MAX) -> None:
        self._buffers_max = buffers_max
        self._lock = threading.Lock()
        self._recent: OrderedDict[BlobId, Part] = OrderedDict()
        self._recent_bytes = 0
        self._in_use: weakref.WeakValueDictionary[BlobId, Part] = weakref.WeakValueDictionary()

    def split(self, pieces: Sequence[bytes]) -> tuple[Part, ...]:
        """Return at most `PARTS_MAX` parts for a function, any number of buffers, and the arguments."""
        function, *buffers, arguments = pieces
        with self._lock:
            parts = [self._share(function)[0]]
            room = INLINE_BYTES_MAX
            for buffer in buffers if len(buffers) <= self._buffers_max else self._merged(buffers):
                part, is_new = self._share(buffer)
                if is_new and len(buffer) < min(room, BUFFER_MIN):
                    # A blob costs a request and a file. For little data, that pays only if it comes again.
                    part = Part(part.data, None)
                    room -= len(buffer)
                parts.append(part)
        return (*parts, make_part(arguments))

    def clear(self) -> None:
        """Free the parts that no unit uses."""
        with self._lock:
            self._recent.clear()
            self._recent_bytes = 0

    def _share(self, data: bytes) -> tuple[Part, bool]:
        """Return the part with this content, and whether it is new."""
        if len(data) < BLOB_FROM_BYTES:
            return Part(data, None), False
        # Comparing is faster than hashing, and stops at the first difference.
        for blob, part in reversed(self._recent.items()):
            if part.data == data:
                self._recent.move_to_end(blob)
                return part, False
        blob = blob_id(data)
        new = Part(data, blob)
        part = self._recent[blob] = self._in_use.setdefault(blob, new)
        self._recent_bytes += len(data)
        while len(self._recent) > RECENT_MAX or self._recent_bytes > RECENT_BYTES_MAX:
            self._recent_bytes -= len(self._recent.popitem(last=False)[1].data)
        return part, part is new

    def _merged(self, buffers: list[bytes]) -> list[bytes]:
        """Join neighbours. Prefer to cut between repeated and new data, and then beside large buffers."""
        is_new = [len(buffer) < BUFFER_MIN or self._share(buffer)[1] for buffer in buffers]

        def worth(cut: int) -> tuple[int, bool, int]:
            size = max(len(buffers[cut - 1]), len(buffers[cut]))
            # A call's own data is often first or last. The lowest set bit spreads the other cuts evenly.
            return size.bit_length(), cut in (1, len(buffers) - 1), cut & -cut

        ranked = sorted(range(1, len(buffers)), key=worth, reverse=True)
        borders = [cut for cut in ranked if is_new[cut - 1] != is_new[cut]]
        cuts_max = self._buffers_max - 1
        cuts = list(dict.fromkeys([*borders, *ranked[: cuts_max - SPARE_CUTS]]))[:cuts_max]
        return [b"".join(buffers[start:end]) for start, end in pairwise([0, *sorted(cuts), len(buffers)])]
