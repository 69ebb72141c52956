"""Warn if a loop that creates executors gets the same random sample or kept result in each round."""

from __future__ import annotations

import builtins
from functools import lru_cache

from noria.client.random_streams import RepeatedRandomNumbers
from noria.client.resume.tables import KeyedCall
from noria.primitives.voice import Once, warn


class RepeatDetector:
    """Warns if an executor returns a result that an earlier executor of the same script has returned.

    Each executor counts its calls from zero. A loop that creates executors therefore gets the same keys in
    each round, and with them the same random numbers. With a seed, that is intended.
    """

    def __init__(self, folder_id: bytes, *, is_seeded: bool) -> None:
        shell = getattr(builtins, "get_ipython", object)()
        self._returned = _returned_in(getattr(shell, "execution_count", None)).setdefault(folder_id, {})
        self._once = Once()
        self._is_seeded = is_seeded

    def add(self, name: str, call: KeyedCall, *, may_repeat: bool, is_kept: bool = False) -> None:
        """Note that the script gets a call's result, and warn if it has got one for this key before."""
        before = self._returned.get(call.key)
        self._returned[call.key] = call.fingerprint.digest
        if before is None:
            return
        if is_kept and before != call.fingerprint.digest and self._once.claim(name):
            warn(
                f"an earlier executor has made this call of {name} with other code or variables, and "
                'changed="keep" may mix up their results: pass what differs as an argument, or give each '
                "executor its own folder",
                RuntimeWarning,
            )
        if may_repeat and not self._is_seeded and self._once.claim(RepeatedRandomNumbers):
            warn(
                "an earlier executor has made the same call, so any random numbers in this result of "
                f"{name} are no new sample: pass the round as an argument, or give each executor its own "
                "folder",
                RepeatedRandomNumbers,
            )


@lru_cache(maxsize=1)
def _returned_in(_cell: int | None) -> dict[bytes, dict[bytes, bytes]]:
    """Return the fingerprints by folder and key, for this process or for one run of a notebook's cell."""
    return {}
