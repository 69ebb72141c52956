"""How a miner tells the client that it has started a call with connections more than once.

A *miss* is a note of something that a call has asked for and not got. It reaches the client as a row of a
kind, a name and a reason, in a marked line of the call's log (`noria.jail.protocol.notes`). A repeat uses
that form.
"""

from __future__ import annotations

from typing import Final

from noria.jail.protocol.notes import miss_line
from noria.work.units.logs import clip

REPEATED: Final = "repeated"
"""A kind of miss, without a name: an earlier attempt was lost or has failed, and may have had effects."""


def with_repeat(log: bytes) -> bytes:
    """Return the log of a call's last attempt, with the row that reports the earlier ones.

    The row comes last, because a full log loses its middle.
    """
    return clip(log + miss_line(REPEATED, [""]))
