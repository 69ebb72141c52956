"""The rules for the paths in a manifest and in a unit's output."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from noria.primitives.errors import Error

PATH_BYTES_MAX: Final = 4096
NAME_BYTES_MAX: Final = 255
RESERVED_NAMES: Final = ("tmp", "dev")
"""The sandbox provides these top-level directories itself."""
SHOWN_CHARACTERS_MAX: Final = 200


class InvalidPath(Error, ValueError):
    """A path breaks a rule, alone or beside the other paths."""

    def __init__(self, path: bytes, reason: str) -> None:
        shown = path.decode(errors="replace")
        if len(shown) > SHOWN_CHARACTERS_MAX:
            shown = shown[:SHOWN_CHARACTERS_MAX] + "..."
        super().__init__(f"the path {shown!r} {reason}")


def check_paths(paths: Iterable[bytes], nodes_max: int) -> None:
    """Raise `InvalidPath` unless the paths are valid, strictly sorted, and the leaves of one tree.

    A path that ends with ``/`` is an empty directory. The tree may have `nodes_max` files and directories.
    """
    # Numbers stand for parents, because the prefixes of deep paths would fill the memory.
    nodes: dict[tuple[int, bytes], int] = {}
    leaves: set[int] = set()
    previous = b""
    for path in paths:
        names = _names(path)
        if path <= previous:
            raise InvalidPath(path, "appears twice" if path == previous else "is out of order")
        previous = path
        node = 0
        for name in names:
            node = nodes.setdefault((node, name), len(nodes) + 1)
            if node in leaves:
                raise InvalidPath(path, "clashes with a file or an empty directory")
        if len(nodes) > nodes_max:
            raise InvalidPath(path, f"exceeds the limit of {nodes_max:,} files and directories")
        # A parent sorts before its children, so no earlier path lies below this one.
        leaves.add(node)


def _names(path: bytes) -> list[bytes]:
    if len(path) > PATH_BYTES_MAX:
        raise InvalidPath(path, f"has more than {PATH_BYTES_MAX} bytes")
    try:
        path.decode()
    except UnicodeDecodeError:
        raise InvalidPath(path, "is not UTF-8") from None
    names = path.removesuffix(b"/").split(b"/")
    if b"\0" in path or not {b"", b".", b".."}.isdisjoint(names):
        raise InvalidPath(path, "is absolute, or contains an empty name, '.', '..' or NUL")
    if max(map(len, names)) > NAME_BYTES_MAX:
        raise InvalidPath(path, f"contains a name of more than {NAME_BYTES_MAX} bytes")
    if names[0].decode() in RESERVED_NAMES:
        raise InvalidPath(path, "starts with a name that the sandbox uses")
    return names
