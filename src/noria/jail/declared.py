"""Finds the paths of ``outputs=`` after a successful call. See `docs/protocol/native.md`.

This module runs in the jail's worker, with only the standard library, while no process of a call does.
"""

from __future__ import annotations

import json
import os
import stat
from collections.abc import Callable, Sequence

LISTING = ".noria-outputs"
"""Returns beside the outputs. It holds what a manifest lacks: the executable files, and the links."""
APPENDIX = ".noria-result"
"""Holds the large values of a function's result, and so returns too."""
OUTSIDE = ".noria-up-"
"""Begins the name of a path outside the working folder."""
DEPTH_MAX = 64
_SHOWN = 100


class UnfitOutput(Exception):
    """A declared path cannot return. The text says why, and ends the sentence "the call failed: "."""


class FoundOutputs:
    """What lies at the declared paths, by their names in a manifest.

    `path_of` and `name_of` translate between these and absolute paths. `is_sent` says whether a name is a
    file or folder that the client has too. The search ends beyond `count_max` files, so that the node
    refuses them.

    Attributes
    ----------
    paths
        The absolute path of each file and empty folder. A folder's name and path end with a slash.

    Raises
    ------
    UnfitOutput
        If a path is missing or of the other kind, or if a link can return neither as such nor as a copy.
    """

    def __init__(
        self,
        outputs: Sequence[str],
        path_of: Callable[[str], str],
        name_of: Callable[[str], str],
        is_sent: Callable[[str], bool],
        count_max: int,
    ) -> None:
        self._path_of = path_of
        self._name_of = name_of
        self._is_sent = is_sent
        self._count_max = count_max
        self._modes: dict[str, int] = {}
        self._programs: list[str] = []
        self._links: dict[str, str] = {}
        self.paths: dict[str, str] = {}
        for output in outputs:
            try:
                self._check_kind(output)
                self._walk(output.removesuffix("/"))
            except OSError as error:
                raise UnfitOutput(f"its output {output[:_SHOWN]!r} is unreadable: {error.strerror}") from None
        parents = {name.rpartition("/")[0] for name in self._modes}
        for name, mode in sorted(self._modes.items()):
            if stat.S_ISLNK(mode):
                self._add_link(name)
            elif stat.S_ISREG(mode):
                self._add_file(name, mode)
            elif name not in parents:
                self.paths[f"{name}/"] = f"{path_of(name)}/"

    def listing(self) -> bytes:
        """Return the content of `LISTING`, which is equal on all replicas."""
        return json.dumps({"programs": self._programs, "links": self._links}).encode()

    def _check_kind(self, output: str) -> None:
        path = self._path_of(output.removesuffix("/"))
        shown = repr(output[:_SHOWN])
        if os.path.islink(path):
            return
        if not os.path.exists(path):
            raise UnfitOutput(f"it has not made its output {shown}")
        if output.endswith("/") and not os.path.isdir(path):
            raise UnfitOutput(f"its output {shown} is no folder: remove the final / in outputs")
        if not output.endswith("/") and not os.path.isfile(path):
            raise UnfitOutput(f"its output {shown} is no file: in outputs, a folder's name ends with /")

    def _walk(self, top: str) -> None:
        pending = [top]
        # Folders count here too, and a manifest may have as many of them as files.
        while pending and len(self._modes) <= 2 * self._count_max:
            name = pending.pop()
            path = self._path_of(name)
            mode = os.lstat(path).st_mode
            if name.count("/") >= DEPTH_MAX:
                raise UnfitOutput(f"its output {top[:_SHOWN]!r} is more than {DEPTH_MAX} folders deep")
            if stat.S_ISDIR(mode):
                _allow(path, mode, stat.S_IRUSR | stat.S_IXUSR)
                pending += [f"{name}/{each}" for each in os.listdir(path)]
            elif stat.S_ISREG(mode):
                _allow(path, mode, stat.S_IRUSR)
            elif not stat.S_ISLNK(mode):
                continue
            self._modes[name] = mode
        if pending:
            raise UnfitOutput(f"its outputs have more than {self._count_max:,} files: pack them")

    def _add_file(self, name: str, mode: int) -> None:
        self.paths[name] = self._path_of(name)
        if mode & stat.S_IXUSR:
            self._programs.append(name)

    def _add_link(self, name: str) -> None:
        path = self._path_of(name)
        for target in _targets_of(path) if os.path.exists(path) else ():
            inner = self._name_of(target)
            # The client would take a link out of the project for the user's own.
            if not inner or (inner.startswith(OUTSIDE) and not name.startswith(OUTSIDE)):
                continue
            if inner in self._modes or self._is_sent(inner):
                self._links[name] = inner
                return
        if not os.path.isfile(path) or not os.access(path, os.R_OK):
            raise UnfitOutput(
                f"its link {name[-_SHOWN:]!r} leads to no file, and to no folder that was sent or is an "
                "output, or leaves the working folder: copy the target, or add it to outputs"
            )
        self._add_file(name, os.stat(path).st_mode)


def is_declared(name: str, outputs: frozenset[str]) -> bool:
    """Return whether a name is one of the outputs, or lies in one. These keep their final slashes."""
    parts = name.split("/")
    return name in outputs or any("/".join(parts[:end]) + "/" in outputs for end in range(1, len(parts) + 1))


def _targets_of(link: str) -> list[str]:
    """Return the path that a link names, without links among its folders, and then where it finally leads."""
    parent, last = os.path.split(os.path.join(os.path.dirname(link), os.readlink(link)))
    return [os.path.normpath(f"{os.path.realpath(parent)}/{last}"), os.path.realpath(link)]


def _allow(path: str, mode: int, bits: int) -> None:
    # Other calls may share this inode, so its mode changes only if it must.
    if mode & bits != bits:
        os.chmod(path, mode & 0o777 | bits)
