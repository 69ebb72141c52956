"""Recognise the pinned encoder's refusals for size. Only their text identifies them."""

from __future__ import annotations

import re
from typing import Final

from noria.work.guest.kinds import UnencodableValue

TOO_LONG: Final = re.compile(r"(the encoding is )?longer than \d+ bytes|an array of \d+ bytes; at most")
TOO_MANY: Final = re.compile(r"more than \d+ (values|containers)|too many values")
NATIVE_TIER: Final = "NativeExecutor takes and returns more, but verifies nothing"


def is_too_long(error: BaseException) -> bool:
    """Return whether an error says that a value's encoding has too many bytes."""
    return isinstance(error, UnencodableValue) and bool(TOO_LONG.match(str(error.reason)))


def is_too_much(error: BaseException) -> bool:
    """Return whether an error says that an encoding has too many bytes, values or containers."""
    if not isinstance(error, UnencodableValue):
        return False
    return is_too_long(error) or bool(TOO_MANY.match(str(error.reason)))


def name_native_tier(error: UnencodableValue) -> None:
    """Add the native tier to the remedy of a refusal for size."""
    if is_too_much(error):
        error.remedy = f"{error.remedy}. {NATIVE_TIER}"
