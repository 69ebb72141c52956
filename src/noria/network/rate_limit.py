"""Token buckets for a bounded number of senders."""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Hashable

from noria.network.config import Budget


class RateLimit:
    """One token bucket per key, on the event loop's clock.

    Parameters
    ----------
    budget
        The rate and the burst size of each bucket.
    keys_max
        Maximum number of buckets. A new key evicts the least recently used one.
    """

    def __init__(self, budget: Budget, keys_max: int = 1_024) -> None:
        self._budget = budget
        self.keys_max = keys_max
        self._buckets: OrderedDict[Hashable, tuple[float, float]] = OrderedDict()

    def take(self, key: Hashable = None) -> bool:
        """Take a token from a key's bucket. Return `False` if the bucket is empty."""
        now = asyncio.get_running_loop().time()
        tokens, at = self._buckets.pop(key, (self._budget.burst, now))
        tokens = min(self._budget.burst, tokens + (now - at) * self._budget.per_second)
        self._buckets[key] = (tokens - 1 if tokens >= 1 else tokens, now)
        if len(self._buckets) > self.keys_max:
            self._buckets.popitem(last=False)
        return tokens >= 1
