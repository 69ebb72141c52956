"""The version string that the servers of the commands report."""

from __future__ import annotations

import platform
from importlib.metadata import version


def client_version() -> str:
    """Return the node's client version string."""
    return f"noria/v{version('noria')}/{platform.system().lower()}/python{platform.python_version()}"
