"""Warn that a call's change to a global does not reach the later calls."""

from __future__ import annotations

from typing import Final

from noria.functions.results.notices import SandboxWarning
from noria.primitives.voice import Once, warn

SHARED_NAMES_MAX: Final = 10
"""A miner chooses the names, so their number needs a limit."""


class DroppedGlobals:
    """Gives one executor's only warning of a lost change, and one for each shared value."""

    def __init__(self) -> None:
        self._once = Once()
        self._shared = Once(SHARED_NAMES_MAX)

    def dismiss(self) -> None:
        """Never warn. The use of a returned object reports its changes itself."""
        self._once.claim()

    def warn_of_sharing(self, name: str) -> None:
        """Name a value whose change other calls see. It may be only a buffer, so this is no error either."""
        if self._shared.claim(name):
            warn(
                f"a call changed {name:.100} in place, and later calls of its worker see that change, so "
                "results may depend on how calls are grouped: let each call change its own copy.deepcopy",
                SandboxWarning,
                may_raise=False,
            )

    def warn(self, name: str) -> None:
        """Name a variable. The result may be right, as with a cache, so no filter makes this an error."""
        if self._once.claim():
            warn(
                f"a call changed the global {name:.100}, and later calls start without that change, which a "
                "process pool's worker would keep. Set it up in initializer=, whose globals a native worker "
                "keeps, or pass each call what it needs, such as its own seed. For a model that loads at its "
                "first use, pass the function that loads it as the initializer",
                SandboxWarning,
                may_raise=False,
            )
