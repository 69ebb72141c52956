"""Lets a call on a child's newest state see the present. An idle child has no block that shows it."""

from __future__ import annotations

from functools import lru_cache
from typing import Final

import msgspec
from msgspec import Raw

from noria.execution.moments import beacon_root_override
from noria.rpc.context import Services
from noria.rpc.params import BlockRef

_object: Final = msgspec.json.Decoder(dict[str, Raw])


def with_present_time(
    node: Services, block: BlockRef, state_overrides: bytes | None, block_overrides: bytes | None
) -> tuple[bytes | None, bytes | None]:
    """Return a call's state and block overrides, with the time that the child's next block would have.

    A block that is named by its number or hash keeps its own time, and so does a caller that overrides it.
    """
    if node.child is None or block.tag not in ("latest", "pending"):
        return state_overrides, block_overrides
    head = node.chain.head
    now = node.child.now()
    if now <= head.timestamp:
        return state_overrides, block_overrides
    if state_overrides is None and block_overrides is None:
        return _only_time(now, head.parent_beacon_block_root)
    return _with_time(now, head.parent_beacon_block_root, state_overrides, block_overrides)


@lru_cache(maxsize=1)
def _only_time(now: int, anchor: bytes) -> tuple[bytes | None, bytes | None]:
    """Most calls have no overrides of their own, so all calls of one second share these."""
    return _with_time(now, anchor, None, None)


def _with_time(
    now: int, anchor: bytes, state_overrides: bytes | None, block_overrides: bytes | None
) -> tuple[bytes | None, bytes | None]:
    try:
        accounts = _object.decode(state_overrides or b"{}")
        fields = _object.decode(block_overrides or b"{}")
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        return state_overrides, block_overrides  # The engine names the mistake.
    fields = {name: value for name, value in fields.items() if bytes(value) != b"null"}
    if fields.keys() & {"time", "timestamp"}:
        return state_overrides, block_overrides
    # Contracts look the anchor up by the block's time, so that time needs the entry that a block would write.
    # Of two overrides for one account, the caller's comes later and counts.
    state = beacon_root_override(now, anchor) | accounts
    return msgspec.json.encode(state), msgspec.json.encode({**fields, "time": hex(now)})
