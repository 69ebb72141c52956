"""Errors, warnings and size limits for input files."""

from __future__ import annotations

from typing import Final

from noria.batch.reporting import BatchReporter
from noria.primitives.errors import Error, OperationError
from noria.primitives.text import one_line

LINE_BYTES_MAX: Final = 64 << 20
"""Maximum length of a line, row or element, equal to the size limit of a call's archive."""


class InputError(OperationError):
    """The input is unreadable or ambiguous. The message gives the location and the remedy."""


class SummaryRow(InputError):
    """A table's row sums up other rows, and would become a call."""


class MalformedLine(Error, ValueError):
    """One line, row or element is invalid. The others are unaffected."""


def warn(reporter: BatchReporter, name: str, text: str) -> None:
    """Tell the user that a file may not mean what it was read as."""
    reporter.warn(f"{name}: {one_line(text)}")
