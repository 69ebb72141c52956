"""Describes any exception in one line, for a user who must see no traceback."""

from __future__ import annotations

from typing import Final

from noria.primitives.disk.storage_faults import is_disk_full
from noria.primitives.errors import OperationError
from noria.primitives.text import one_line

DEBUG_VARIABLE: Final = "NORIA_DEBUG"


def describe(error: BaseException) -> str:
    """Return a one-line description of an exception for the user."""
    if isinstance(error, OperationError):
        return one_line(str(error))
    if isinstance(error, OSError) and error.strerror:
        prefix = f"{error.filename}: " if error.filename else ""
        advice = "; free some space and repeat the command" if is_disk_full(error) else ""
        return one_line(f"{prefix}{error.strerror}{advice}")
    if any(_is_ours(base) and "__str__" in vars(base) for base in type(error).__mro__):
        # Such an error joins its parts itself, for example a problem and its remedy.
        return one_line(str(error))
    if any(map(_is_ours, type(error).__mro__)):
        # Engine errors are raised as (kind, message) or (message,): the message is the last part.
        return one_line(str(error.args[-1]) if error.args else str(error)) or type(error).__name__
    because = f": {error}" if str(error) else ""
    return one_line(
        f"unexpected {type(error).__name__}{because} (this is a bug; set {DEBUG_VARIABLE}=1 for a traceback)"
    )


def _is_ours(kind: type) -> bool:
    """Return whether Noria or its engines define a class. Their errors have messages written for users."""
    return kind.__module__.split(".")[0] in ("noria", "_core")
