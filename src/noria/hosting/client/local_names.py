"""Advice for the names below ``localhost``, which Safari cannot find on many Macs.

An application must keep such a name, because a node trusts the pages of plain ``localhost`` and 127.0.0.1.
"""

from __future__ import annotations

import re
from typing import Final

from noria.primitives.system import is_macos

# A node supplies the URL, so only a plain name may reach the advice.
_LOCAL_URL: Final = re.compile(r"http://((?:[a-z0-9-]{1,63}\.){1,4}localhost)(?::\d+)?/?")


def browser_advice(url: str) -> str | None:
    """Return how to open an application's URL, if this system's own browser may not find it."""
    if not is_macos() or not (found := _LOCAL_URL.fullmatch(url)):
        return None
    name = found[1]
    return f"if Safari cannot find {name}, use Chrome or Firefox, or add `127.0.0.1 {name}` to /etc/hosts"
