"""The option ``mirror``: the folder in which its calls work, and the miners that cannot give them that."""

from __future__ import annotations

from pathlib import Path

from noria.jail.protocol.calls import is_plain_path
from noria.primitives.errors import InvalidOption


def mirrored_folder(current: Path) -> str:
    """Return the name of the current folder for a call's header, or raise `InvalidOption`."""
    if not is_plain_path(str(current)):
        raise InvalidOption(
            "mirror",
            f"needs an ordinary folder below the root, not {str(current)!r:.200}: work in another one",
        )
    return str(current)
