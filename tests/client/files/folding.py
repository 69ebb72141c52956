"""A stand-in for a disk that ignores case and Unicode form and keeps the first spelling, as APFS does.

It respells the paths that this process gives to `os` and `open`, and so needs no privileges.
"""

import builtins
import io
import os
import unicodedata

ONE_PATH = ("stat", "lstat", "access", "open", "mkdir", "rmdir", "unlink", "listdir", "scandir", "readlink")
TWO_PATHS = ("link", "rename", "replace")
LISTDIR = os.listdir


def key(name):
    return unicodedata.normalize("NFD", name).lower()


def fold_below(root, monkeypatch, stored=lambda name: name):
    """Make the disk fold names below `root`. `stored` gives the spelling of a new entry."""
    inside = f"{root}/"

    def respell(path, folder=None):
        if not isinstance(path, str | os.PathLike):
            return path
        given = os.fspath(path)
        if folder is not None:
            return entry(folder, given)
        whole = os.path.join(os.getcwd(), given)  # noqa: PTH109, PTH118
        if not whole.startswith(inside):
            return path
        place = str(root)
        for part in whole.removeprefix(inside).split("/"):
            place += f"/{entry(place, part)}"
        return path if place == whole else place

    def entry(folder, name):
        try:
            names = LISTDIR(folder)
        except OSError:
            return name
        return next((each for each in names if key(each) == key(name)), stored(name))

    def with_one(function):
        return lambda path=".", *rest, **named: function(respell(path, named.get("dir_fd")), *rest, **named)

    def with_two(function):
        return lambda old, new, **named: function(
            respell(old, named.get("src_dir_fd")), respell(new, named.get("dst_dir_fd")), **named
        )

    for name in ONE_PATH:
        monkeypatch.setattr(os, name, with_one(getattr(os, name)))
    for name in TWO_PATHS:
        monkeypatch.setattr(os, name, with_two(getattr(os, name)))
    opener = with_one(io.open)
    monkeypatch.setattr(io, "open", opener)
    monkeypatch.setattr(builtins, "open", opener)
