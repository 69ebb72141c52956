"""Finds the folders of which a jail has other entries than the user's machine. A job that lists one fails."""

from __future__ import annotations

import os

from noria.workflows.jail.links import ProjectLinks, moved_folders
from noria.workflows.jail.orders import JobOrder


def partial_folders(order: JobOrder, links: ProjectLinks) -> dict[str, str]:
    """Return the place of each such folder, and the path by which an error names it."""
    top = os.readlink(order["mount"])
    moved = moved_folders(top)
    names = {path: path for path in order["ways"] if path == "/tmp" or _is_scaffold(path)}
    if order["real_home"] in order["ways"]:
        names[os.path.expanduser("~")] = order["home"]
    for path, is_listed in order["ways"].items():
        place = links.place_of(path)
        if not is_listed and (place == path or order["checks_paths"]):
            names[place] = path
    if moved and order["checks_paths"]:
        names |= {folder: folder for folder in moved}
        # All its true entries may be there, but so are the moved folders.
        if top in order["ways"]:
            names[top] = top
    return names


def _is_scaffold(folder: str) -> bool:
    """Return whether a jail has made a folder in its read-only root, or in a like part of its ``/tmp``."""
    root = "/".join(folder.split("/")[:3]) if folder.startswith("/tmp/") else "/"
    try:
        is_fixed = bool(os.statvfs(folder).f_flag & os.ST_RDONLY)
        return is_fixed and os.stat(folder).st_dev == os.stat(root).st_dev
    except OSError:
        return False
