"""A hint to the C library's memory allocator."""

from __future__ import annotations

from typing import Final

BUFFER_BYTES: Final = 8 << 20
"""Twice this size holds the pieces that a fast transfer has on their way."""


def keep_freed_buffers() -> None:
    """Let glibc reuse the buffers of large messages, which it would otherwise return to the system at once.

    After it has freed a mapped block, it keeps up to twice that size in each heap: see the dynamic threshold
    in mallopt(3). Unlike a call of that function, this never overrides a higher threshold or the user's own.
    """
    bytes(BUFFER_BYTES)
