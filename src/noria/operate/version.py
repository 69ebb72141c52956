"""The version string that the servers of the commands report."""

from __future__ import annotations

import platform

from packaging.version import InvalidVersion, Version

from noria.primitives.releases import own_version


def client_version() -> str:
    """Return the node's client version string."""
    return f"noria/v{own_version()}/{platform.system().lower()}/python{platform.python_version()}"


def is_outdated(reported: str) -> bool:
    """Return whether a node's `client_version` shows an older Noria than the installed one."""
    try:
        return Version(reported.removeprefix("noria/").partition("/")[0]) < Version(own_version())
    except InvalidVersion:
        return False
