"""How a version keeps its home folder, and what an owner is told of files that will not last.

A kept home folder lies in ``/data``, and so counts towards that folder's limit. It is therefore an option.
The version sets it with variables.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from noria.hosting.version import KEPT_HOME

MARKER: Final = ".home/.noria"
"""A file of the version, without which the kept home folder would not exist at first."""
MOVE_HOME: Final = f"rm -rf ~/.cache; cp -a ~/. {KEPT_HOME['HOME']}"
"""The cache would end with the jail anyway, and could exceed the limit of ``/data``."""
HOME_IS_DATA: Final = (
    f"the home folder is {KEPT_HOME['HOME']}, so its secrets are in copies and unencrypted backups, and open "
    "to the visitors of a server that shares all of /data"
)


def about_lasting(*, keeps_home: bool) -> str:
    """Say which of a deployed service's files last."""
    home = "" if keeps_home else ", and without --keep-home the home folder too"
    return f"Only files in /data last. Each restart, update and takeover empties /tmp{home}."


def is_in_home(path: str) -> bool:
    """Return whether one of `ServiceStatus.fleeting` is in the home folder."""
    return path.startswith("~/")


def about_fleeting(name: str, paths: Sequence[str], *, will_keep_home: bool = False) -> str:
    """Name the files that a service keeps outside ``/data``, and say how to keep them.

    `will_keep_home` says that the present command installs a version with ``--keep-home``.
    """
    text = (
        "these files are in no copy or backup, and end with the next restart, update or takeover: "
        f"{', '.join(f'{path:.200}' for path in paths)}. "
    )
    if not any(map(is_in_home, paths)):
        return text + "What must last belongs in /data"
    move = f"`noria app exec {name} -- sh -c '{MOVE_HOME}'`"
    if will_keep_home:
        return text + f"The new home folder has only what {move} has copied before this command"
    return text + (
        f"To keep the home folder, first run {move}, and then deploy with --keep-home. What the server "
        f"writes there in between is lost. Afterwards {HOME_IS_DATA}"
    )
