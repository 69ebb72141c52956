"""The user's locale."""

from __future__ import annotations

import locale
import os


def locale_variables() -> dict[str, str]:
    """Return the variables by which the user's programs sort and format."""
    return {name: value for name, value in os.environ.items() if name == "LANG" or name.startswith("LC_")}


def collation() -> str:
    """Return the locale by which the user's programs sort; nothing if they sort by code points."""
    before = locale.setlocale(locale.LC_COLLATE)
    try:
        name = locale.setlocale(locale.LC_COLLATE, "")
    except locale.Error:
        return ""
    locale.setlocale(locale.LC_COLLATE, before)
    return "" if name.partition(".")[0] in ("C", "POSIX") else name
