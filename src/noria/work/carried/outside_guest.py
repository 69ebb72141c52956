"""Guest code that lets a call reach files outside the current folder. See `noria.client.files.outside`.

Nothing lies above the sandbox's root. The call's files therefore move down into nested folders, and return to
their places at its end, where the sandbox finds the untouched ones unchanged.
"""

import os
import sys
from typing import Any


def install(working_folder: bytes, links: bytes) -> None:
    """Start the call in a nested folder. Each line of `links` has a name, a tab and a target."""
    harness: Any = sys.modules["noria_guest.harness"]
    flush = harness.flush
    work = working_folder.decode()
    # Each level's folder in the manifest, and in the call. The inner ones come first.
    levels = {"/": work}
    while (outer := work.rsplit("/", len(levels))[0]) != "":
        levels[f"/.noria-up-{len(levels)}"] = outer
    os.makedirs(work)
    for sent, nested in levels.items():
        os.makedirs(sent, exist_ok=True)
        move_entries(sent, nested)
        if sent != "/":
            os.rmdir(sent)
            os.symlink(nested[1:], sent)
    made: list[str] = []
    for line in links.decode().splitlines():
        name, target = line.split("\t")
        if not os.path.lexists(name) and os.path.realpath(name) == name:
            os.makedirs(os.path.dirname(name), exist_ok=True)
            os.symlink(os.path.relpath(target or work, os.path.dirname(name)), name)
            made.append(name)
    os.chdir(work)
    roots = {f"{nested}/": "../" * level for level, nested in enumerate(levels.values())}
    vars(sys.modules["noria_lookups"])["roots"] = roots | {"/": ""}

    def finish() -> None:
        flush()
        noted = sys.modules["noria_lookups"].notes.copy()
        for name in filter(os.path.islink, (*made, *levels)):
            os.unlink(name)
        for sent, nested in levels.items():
            os.makedirs(sent, exist_ok=True)
            move_entries(nested, sent)
        vars(sys.modules["noria_lookups"])["notes"] = noted

    harness.flush = finish


def move_entries(old: str, new: str) -> None:
    """Move the user's entries of a folder into another, and merge the folders that both have."""
    for name in os.listdir(old):
        source = os.path.join(old, name)
        target = os.path.join(new, name)
        if name.startswith(".noria") or source == "/usr":
            continue
        if os.path.isdir(target):
            move_entries(source, target)
        else:
            os.rename(source, target)
