"""Warn if a loop that creates executors gets the same random sample in each round."""

from __future__ import annotations

import builtins
from functools import lru_cache

from noria.client.job.warnings import warn_of_job
from noria.client.random_streams import RepeatedRandomNumbers


class Samples:
    """The results of one executor that may hold random numbers. With a seed, they repeat on purpose."""

    def __init__(self, folder_id: bytes, *, is_seeded: bool) -> None:
        shell = getattr(builtins, "get_ipython", object)()
        self._returned = _returned_in(getattr(shell, "execution_count", None)).setdefault(folder_id, set())
        self._may_warn = not is_seeded

    def add(self, key: bytes) -> None:
        """Note that the program gets a call's result."""
        self._returned.add(key)

    def add_reused(self, name: str, key: bytes) -> None:
        """Note a stored result, and warn once if the program has got it before."""
        if self._may_warn and key in self._returned:
            self._may_warn = False
            warn_of_job(
                f"an earlier executor has already returned this result of {name}, so any random numbers in "
                "it are no new sample: pass the round as an argument, or give each executor its own folder",
                RepeatedRandomNumbers,
            )
        self.add(key)


@lru_cache(maxsize=1)
def _returned_in(_cell: int | None) -> dict[bytes, set[bytes]]:
    """Return the keys by folder, for this process or for one run of a notebook's cell."""
    return {}
