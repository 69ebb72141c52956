"""Learn whether a warning has said that calls may decide otherwise than on this machine.

A cleaner that cannot open JPEG files takes good pictures for broken ones. What such a call removes must stay.
"""

from __future__ import annotations

from typing import ClassVar


class CastsDoubt:
    """A mixin that counts a warning when it is made, wherever that is and even if a filter then hides it."""

    count: ClassVar[int] = 0

    def __init__(self, *arguments: object) -> None:
        super().__init__(*arguments)
        CastsDoubt.count += 1


class DoubtWatch:
    """Notices the warnings from its creation on. They name no executor, so those of others count too."""

    def __init__(self) -> None:
        self._start = CastsDoubt.count

    @property
    def has_doubts(self) -> bool:
        """Whether there has been such a warning."""
        return CastsDoubt.count != self._start
