"""Let an agent and its miner work together if they are at most one release apart.

The newer side decides, because only it knows which release came before it. A miner admits the agents of its
own and the previous release. It tells a newer agent its version, and that agent may join under this version.
"""

from __future__ import annotations

import re
from functools import cache
from importlib.metadata import version
from typing import Final

from noria.primitives.releases import PEER_TOO_OLD, is_too_old, release_of

# A refusal has no field for the version. Release 0.7.0 uses these words for any version but its own.
_MISMATCH: Final = re.compile(r"the miner runs Noria ([\w.+!-]{1,64}), and this agent ")


@cache
def own_version() -> str:
    """Return the version of Noria on this machine."""
    return version("noria")


def objection_to(agent_version: str) -> str:
    """Return why a miner refuses an agent of this version; empty if it admits it."""
    if is_too_old(agent_version):
        return f"this agent's machine {PEER_TOO_OLD} (the miner runs {own_version()})"
    if _is_known(agent_version):
        return ""
    return (
        f"the miner runs Noria {own_version()}, and this agent {agent_version}: "
        "install the miner's version here"
    )


def miner_version_in(refusal: str) -> str | None:
    """Return the version that a refusal asks for; None if it has another reason, or the miner is newer."""
    found = _MISMATCH.match(refusal)
    return found[1] if found and _is_known(found[1]) else None


def _is_known(other_version: str) -> bool:
    """Return whether a version belongs to this release or to an earlier one."""
    other, own = release_of(other_version), release_of(own_version())
    return other is not None and own is not None and other <= own
