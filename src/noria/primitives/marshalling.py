"""Marshal values whose bytes are hashed."""

from __future__ import annotations

import marshal
from typing import Any


def stable_marshal(value: Any) -> bytes:
    """Return the same bytes for the same value in every process. `marshal.loads` reads them."""
    # Versions after 2 record which objects are shared or interned. That depends on reference counts, and so
    # on whether code was compiled or read from a cache.
    return marshal.dumps(value, 2)
