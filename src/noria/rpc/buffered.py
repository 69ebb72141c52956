"""The memory that all requests and responses of one server hold together."""

from __future__ import annotations

import math
from dataclasses import dataclass


@dataclass(slots=True)
class BufferedBytes:
    """A count that each holder raises, and lowers again when it is done. Use it in one event loop."""

    limit: float = math.inf
    held: int = 0

    @property
    def is_exceeded(self) -> bool:
        """Whether a holder of a large buffer must give up."""
        return self.held > self.limit
