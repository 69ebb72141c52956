"""The user's locale, and the files of settings in the home folder."""

from __future__ import annotations

import locale
import os
import re
from collections.abc import Collection
from pathlib import Path
from typing import Final

from noria.workflows.files.inputs import normal_name, quoted_in

SETTINGS: Final = (
    ".Rprofile",
    ".Renviron",
    ".config/matplotlib/matplotlibrc",
    ".matplotlib/matplotlibrc",
    ".julia/config/startup.jl",
    ".octaverc",
    ".gnuplot",
    ".sqliterc",
    ".duckdbrc",
    ".jq",
)
"""The files in the home folder that common programs read unasked, and that can change their results."""
FINDS_HOME: Final = re.compile(r"home\(|expanduser|path\.expand|\bHOME\b|user_config")
DEPTH_MAX: Final = 4


def home_settings(without: Collection[str], codes: Collection[str]) -> dict[str, int]:
    """Return the sizes of the user's files of settings, except for those that jobs may run `without`.

    Code that looks for the home folder may also put a path together from its quoted words.
    """
    texts = (text for code in codes if FINDS_HOME.search(code) for text in quoted_in(code))
    parts = {part for text in texts for part in text.split("/") if len(part) < 256} - {"", ".", ".."}
    paths = {f"~/{name}": Path.home() / name for name in (*SETTINGS, *_spelled(parts))}
    kept = {name: path for name, path in paths.items() if normal_name(path) not in without}
    return {name: path.stat().st_size for name, path in kept.items() if os.path.isfile(path)}  # noqa: PTH113


def _spelled(parts: set[str]) -> list[str]:
    """Return the hidden paths in the home folder that consist of some `parts`."""
    level = [part for part in parts if part.startswith(".")]
    found = []
    for _ in range(DEPTH_MAX):
        found += level
        folders = [name for name in level if os.path.isdir(Path.home() / name)]  # noqa: PTH112
        level = [f"{folder}/{part}" for folder in folders for part in parts]
    return found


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
