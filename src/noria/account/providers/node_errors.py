"""Classify a node's errors as unreachable, permanent or temporary.

Nodes use the same codes for many errors, so only the words tell them apart. Only this module reads them.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from noria.bindings.access import ChainAccessError
from noria.primitives.backoff import Backoff
from noria.primitives.hexes import parse_data

REVERTED: Final = 3
"""Error code of a reverted call. Some nodes use other codes and mention the revert in the message."""
EXECUTING: Final = ("eth_call", "eth_estimateGas")
NO_METHOD: Final = -32601
BUSY_CODES: Final = (-32002, -32005, -32603)
"""Temporary errors: the node is not ready, limits requests, or failed internally (EIP-1474)."""
BUSY_WORDS: Final = re.compile(
    r"pool is full|not found|unknown block|missing trie node|syncing|not synced|not ready|in progress|"
    r"time[d -]*out|too many|rate limit|try again|overload|busy|unavailable"
)
FINAL_WORDS: Final = re.compile(r"funds|balance|nonce|underpriced|gas (?:limit )?too low|revert|invalid")
"""Refusals that some nodes send with the code of an internal error."""
LIMIT_EXCEEDED: Final = -32005
BUSY_SECONDS: Final = 20.0
"""How long a client waits for a busy node. It is below the limit of a call, so the user sees the reason."""


class NodeUnreachable(ChainAccessError):
    """The node cannot be reached or did not answer in time."""


class NodeBusy(NodeUnreachable):
    """The node has put off every repetition of a call."""


class WrongNetwork(NodeUnreachable):
    """The node follows another chain than the expected one."""


class CallFailed(ChainAccessError):
    """The node answered with an error.

    Attributes
    ----------
    code
        The JSON-RPC error code.
    data
        Revert data or None.
    is_final
        False if the node may answer later: it is busy, or does not have a block yet.
    is_known
        Whether the node has the transaction already.
    """

    def __init__(self, method: str, code: int, message: str, data: object) -> None:
        super().__init__(f"the node refused {method}: {message} (code {code})")
        self.code = code
        self.reason = message
        self.data = data
        self.is_final = _is_final(code, message)
        self.is_known = "already known" in message.lower()
        kept = re.search(r"keeps blocks from ([0-9]{1,19})", message)
        self.oldest_block = None if kept is None else int(kept[1])


def _is_final(code: int, message: str) -> bool:
    """Return whether a retry would fail too. The code is not enough, because most nodes send -32000."""
    words = message.lower()
    if code != NO_METHOD and BUSY_WORDS.search(words):
        return False
    return code not in BUSY_CODES or FINAL_WORDS.search(words) is not None


def is_server_busy(code: int, message: str) -> bool:
    """Return whether a Noria node has put a call off, because the client or all clients make too many."""
    return code == LIMIT_EXCEEDED and message.startswith("server busy")


def busy_pauses() -> Iterator[float]:
    """Yield the seconds to wait before each repetition of such a call, about `BUSY_SECONDS` in total.

    The pauses stay short, so that a connection's 24 concurrent calls can use a public node's 50 a second.
    """
    backoff = Backoff(0.05, 0.5)
    waited = 0.0
    while waited < BUSY_SECONDS:
        waited += backoff.next_pause()
        yield backoff.pause


def revert_data(error: CallFailed) -> bytes | None:
    """Return the output of a reverted call, if the node has sent it."""
    try:
        return parse_data(error.data) if isinstance(error.data, str) else None
    except ValueError:
        return None


def is_revert(method: str, error: CallFailed) -> bool:
    """Return whether the error comes from a contract rather than the node."""
    return error.code == REVERTED or (method in EXECUTING and "revert" in error.reason.lower())
