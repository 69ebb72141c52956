"""Leave out the warnings that an executor has shown already.

Python shows a warning once in each process, but the sandbox starts afresh for each unit. A log is plain text,
so a warning is known only by its form. A print may have that form too, so only exact repetitions are dropped.
"""

from __future__ import annotations

import re
from typing import Final

WARNINGS_MAX: Final = 4096
"""Nobody reads more distinct warnings. Further ones are shown each time, which bounds the memory."""
_PLACE: Final = r"(?:[^:\n]{1,300}\.py|<[^:\n]{1,100}>|sys):\d{1,9}: [A-Z]\w{0,60}: "
_MORE_TEXT: Final = rf"(?:(?!{_PLACE}).*\n){{0,30}}"
"""The longest messages of pandas and scikit-learn have about half as many lines."""
_LINK: Final = rf"(?!{_PLACE})(?=.*https://)(?=.*\.html).*\n"
NATIVE_WARNING: Final = re.compile(rf"^{_PLACE}.*\n(?:{_MORE_TEXT}?  \S.*\n)?", re.MULTILINE)
"""Python ends a warning with its line of source, after two spaces."""
SANDBOX_WARNING: Final = re.compile(rf"^{_PLACE}.*\n(?:{_MORE_TEXT}{_LINK}\n?)?", re.MULTILINE)
"""The sandbox shows no source, so nothing marks the end of a message with several lines.

Those of its libraries end with a link to their manual. Of any other, the later lines count as prints.
"""


class ShownWarnings:
    """The warnings that one executor has shown. One thread at a time may use it."""

    def __init__(self, form: re.Pattern[str]) -> None:
        self.form = form
        self._hashes: set[int] = set()

    def without_repeats(self, text: str) -> str:
        """Return whole lines without the warnings that came before, and remember the others."""
        return self.form.sub(self._unless_shown, text)

    def _unless_shown(self, warning: re.Match[str]) -> str:
        key = hash(warning[0])
        if key in self._hashes:
            return ""
        if len(self._hashes) < WARNINGS_MAX:
            self._hashes.add(key)
        return warning[0]
