"""Tell the user where a filter that turns warnings into errors does not reach a call.

The filters are not sent, because a test runner or ``-W error`` would then change every unit's id.
"""

from __future__ import annotations

import re
import sys
import warnings
from itertools import islice
from typing import Any, Final

from noria.functions.capture.origins import SCIENCE_RUNTIME
from noria.primitives.text import mask_unprintable
from noria.primitives.voice import LOGGER, Once, warn

_LOGGED: Final = Once(4096)
"""The messages quote the logs of miners, so their number needs a limit."""
WARNINGS_MAX: Final = 20
"""The number of warnings that are read from one log."""
_WARNING: Final = re.compile(rb"^[^:\n]{1,300}:\d{1,9}: (\w{1,60}): ([^\n]{0,300})", re.MULTILINE)
_FLOATING_POINT: Final = [
    f"{problem} encountered in {operation}"
    for problem, operation in (("divide by zero", "divide"), ("overflow", "exp"), ("invalid value", "divide"))
]
_HOMES: Final = (
    *("builtins", "numpy.exceptions", "pandas.errors", "sklearn.exceptions"),
    *("scipy.integrate", "scipy.linalg", "scipy.optimize", "scipy.stats"),
)
"""The modules that export the classes of common warnings."""


class FilterNotApplied(UserWarning):
    """A filter of this process would have turned a warning into an error, but the call runs elsewhere."""


class CallersFilters:
    """The script's warning filters at the moment of a call, with which the call's log is checked later.

    Parameters
    ----------
    runtime
        The name of the call's runtime.
    """

    def __init__(self, runtime: str) -> None:
        is_strict = any(action == "error" for action, *_ in warnings.filters)
        self._filters: list[Any] = list(warnings.filters) if is_strict else []
        if runtime == SCIENCE_RUNTIME and any(self._raises(RuntimeWarning, text) for text in _FLOATING_POINT):
            _warn_or_log(
                "the filter 'error' for RuntimeWarning, like np.errstate, has no effect on floating-point"
                " arithmetic in the sandbox, which returns inf or nan silently: test the values with"
                " np.isfinite"
            )

    def check(self, function: str, log: bytes) -> None:
        """Report the first warning in a call's log that the filters would have raised."""
        for found in islice(_WARNING.finditer(log if self._filters else b""), WARNINGS_MAX):
            name = found[1].decode()
            text = mask_unprintable(found[2].decode(errors="replace"))
            if self._raises(self._category(name), text):
                _warn_or_log(
                    f"{function} went on after {name}: {text}; this process's filter 'error' has no effect in"
                    " a call, so set it inside the function"
                )
                return

    def _category(self, name: str) -> type:
        """Find a warning's class by its bare name, which is all that the log has."""
        known = [category for _, _, category, *_ in self._filters if category.__name__ == name]
        known += [vars(sys.modules[home]).get(name) for home in _HOMES if home in sys.modules]
        return next(
            (kind for kind in known if isinstance(kind, type) and issubclass(kind, Warning)), UserWarning
        )

    def _raises(self, category: type, text: str) -> bool:
        for action, message, kind, module, _ in self._filters:
            is_about_text = message is None or re.match(message, text)
            # The log does not name the module, so only a filter that raises is assumed to cover it.
            if is_about_text and issubclass(category, kind) and (module is None or action == "error"):
                return bool(action == "error")
        return False


def _warn_or_log(message: str) -> None:
    try:
        warn(message, FilterNotApplied)
    except FilterNotApplied:
        # The same filter must not cost the user a result that may be right.
        if _LOGGED.claim(message):
            LOGGER.warning("%s", message)
