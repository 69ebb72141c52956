"""Parse a node's RPC URL."""

from __future__ import annotations

from typing import Final
from urllib.parse import SplitResult, urlsplit

from noria.primitives.errors import Error

DEFAULT_URL: Final = "http://127.0.0.1:8545"
MAX_ANSWER_BYTES: Final = 48 * 1024 * 1024
"""Longest answer that is read from a node. It exceeds the node's own limit, which holds any block."""
WAIT_SECONDS: Final = 30.0
"""Longest wait for an answer."""
_SOCKETS: Final = {"http": "ws", "https": "wss", "ws": "ws", "wss": "wss"}


class InvalidUrl(Error, ValueError):
    """Not the URL of a node."""


def parse_url(url: str, schemes: tuple[str, ...] = ("http", "https")) -> SplitResult:
    """Parse a URL; raise `InvalidUrl` if its scheme is not in `schemes` or its host or port is invalid."""
    try:
        parts = urlsplit(url)
        usable = parts.scheme in schemes and parts.hostname and parts.port != 0
    except ValueError:
        usable = False
    if not usable:
        raise InvalidUrl(f"{url!r} is not a URL like {DEFAULT_URL}")
    return parts


def socket_url(url: str) -> str:
    """Return a node's WebSocket URL, with the same host and port as its HTTP URL, or raise `InvalidUrl`."""
    parts = parse_url(url, tuple(_SOCKETS))
    return parts._replace(scheme=_SOCKETS[parts.scheme], path=parts.path or "/").geturl()
