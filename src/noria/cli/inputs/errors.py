"""Errors and size limits for input files."""

from __future__ import annotations

from typing import Final

from noria.cli.errors import CommandError

LINE_BYTES_MAX: Final = 64 << 20
"""Maximum length of a line, row or element, equal to the size limit of a call's archive."""


class InputError(CommandError):
    """The input is unreadable or ambiguous. The message gives the location and the remedy."""


class MalformedLine(ValueError):
    """One line, row or element is invalid. The others are unaffected."""
