"""The one way in which the client tells its user things.

- `warn` says that a result, money or privacy may suffer. A program can filter the warning by its class.
- `tell` prints a note, which no filter can hide or turn into an error. A right run has three at most.
- `show` prints what has a form of its own, such as a call's log or a step of progress.
- `LOGGER` keeps the details of jobs, for those who ask for them.

`Once` remembers what has been said. Any thread may call all of these, and so may a finaliser, because they
take no lock.
"""

from __future__ import annotations

import logging
import sys
import traceback
import warnings
from contextlib import suppress
from typing import Any, Final

from noria.primitives.diagnostics.short_tracebacks import HIDDEN_PACKAGES

LOGGER: Final = logging.getLogger("noria.jobs")
NO_FILE: Final = "<noria>"
"""The place of a warning from one of Noria's own threads, whose stack has no line of the user."""
_SHOWN: Final[dict[Any, Any]] = {}
"""Python's registry of the warnings that were shown. Python empties it whenever the filters change.

Its keys hold a text, a class and a line. Noria adds keys with a word in place of the line.
"""


def show(text: str) -> None:
    """Print whole lines on standard error. They appear above a progress bar, which replaces that stream."""
    # A missing or closed stream must not cost a result.
    with suppress(AttributeError, OSError, ValueError):
        # One write, so that the lines of two threads do not mix.
        sys.stderr.write(f"{text}\n")
        sys.stderr.flush()


def tell(note: str) -> None:
    """Print a note of Noria's own."""
    show(f"noria: {note}")


def warn(
    message: str,
    category: type[Warning] = UserWarning,
    *,
    may_raise: bool = True,
    blames_caller: bool = False,
) -> None:
    """Give a warning at the user's line. By default, Python shows an equal one only once.

    Parameters
    ----------
    may_raise
        Whether a filter can turn the warning into an error. If not, such a filter shows it. Pass False
        where no caller could catch the error, or where it would end paid work.
    blames_caller
        Whether the user's line itself is at fault. Each such line is then warned of, and a filter's
        ``module`` matches the user's module. Otherwise it matches Noria's.
    """
    level, file, line = _users_place()
    module = str(sys._getframe(1).f_globals.get("__name__"))
    # Python would show it again for each line, but a map meets the same cause in several threads.
    if (message, category, "anywhere") in _SHOWN:
        _SHOWN[message, category, line] = True
    try:
        if blames_caller and level:
            warnings.warn(message, category, stacklevel=level)
        else:
            warnings.warn_explicit(message, category, file, line, module, _SHOWN)
    except Warning as error:
        if may_raise:
            raise
        if (message, category, "as error") not in _SHOWN:
            _SHOWN[message, category, "as error"] = True
            warnings.showwarning(error, category, file, line)
    if (message, category, line) in _SHOWN:
        _SHOWN[message, category, "anywhere"] = True


def _users_place() -> tuple[int, str, int]:
    """Return the ``stacklevel``, file and line of the user's code that has led to the caller; 0 for none."""
    for level, (frame, line) in enumerate(traceback.walk_stack(sys._getframe(1)), 1):
        if str(frame.f_globals.get("__name__")).partition(".")[0] not in HIDDEN_PACKAGES:
            return level, frame.f_code.co_filename, line or 1
    return 0, NO_FILE, 1


class Once:
    """The topics that have been said. Its owner, such as a job, an executor or a module, is their scope.

    After `topics_max` topics, all count as said. Set that limit if a peer chooses the topics.
    """

    __slots__ = ("_topics", "_topics_max")

    def __init__(self, topics_max: int = sys.maxsize) -> None:
        self._topics: dict[object, object] = {}
        self._topics_max = topics_max

    def claim(self, topic: object = None) -> bool:
        """Count a topic as said, and return whether the caller is the first, and so should say it."""
        own = object()
        # `setdefault` is atomic, so only one of two threads gets its own object back.
        return topic not in self and self._topics.setdefault(topic, own) is own

    def __contains__(self, topic: object) -> bool:
        return topic in self._topics or len(self._topics) >= self._topics_max
