"""The option ``mirror``: the folder in which its calls work, and the miners that cannot give them that."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from noria.jail.protocol.calls import is_plain_path
from noria.primitives.errors import InvalidOption
from noria.primitives.releases import release_of

FIRST_RELEASE: Final = (0, 8)
LACKS_MIRROR: Final = "runs Noria 0.7, which lacks mirror: ask its owner to update, or remove that option"
LACKS_OUTPUTS: Final = "runs Noria 0.7, which lacks outputs: ask its owner to update"


def mirrored_folder(current: Path) -> str:
    """Return the name of the current folder for a call's header, or raise `InvalidOption`."""
    if not is_plain_path(str(current)):
        raise InvalidOption(
            "mirror",
            f"needs an ordinary folder below the root, not {str(current)!r:.200}: work in another one",
        )
    return str(current)


def predates_mirror(agent: str) -> bool:
    """Return whether an agent string names a release without ``mirror``. An unknown one does not."""
    return (release_of(agent) or FIRST_RELEASE) < FIRST_RELEASE


def refuses_mirror(message: str) -> bool:
    """Return whether a refusal comes from such a release, which says so only in its decoder's words."""
    return "unknown field `folder`" in message
