"""An HTTP proxy's URL, and the messages that open a tunnel through it (``CONNECT`` in RFC 9110)."""

from __future__ import annotations

import base64
import re
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import unquote_to_bytes

from noria.primitives.errors import Error
from noria.primitives.internet.names import join_authority, split_authority

PROXY_HEAD_BYTES_MAX: Final = 16 << 10
PROXY_DNS_SUFFIX: Final = "?dns=proxy"
# After status 101, a connection no longer speaks HTTP, so no final answer follows.
_INTERIM_ANSWERS: Final = re.compile(rb"(?:HTTP/1\.[01] (?!101)1\d\d\b.*?\r\n\r\n)*", re.DOTALL)


class InvalidProxy(Error, ValueError):
    """A proxy's URL is malformed. The message does not quote it, because it can hold a password."""


@dataclass(frozen=True, slots=True)
class Proxy:
    """An HTTP proxy. `credentials` are in Base64, or empty.

    If it `resolves_names`, this machine looks no destination up, and so cannot apply the rules for addresses.
    Only the owner may choose that.
    """

    host: str
    port: int
    credentials: str = field(repr=False)
    resolves_names: bool = False


def parse_proxy(url: str) -> Proxy:
    """Read ``http://[user:password@]host[:port][?dns=proxy]``, or raise `InvalidProxy`."""
    scheme, _, rest = url.strip().partition("://")
    user, _, place = rest.removesuffix(PROXY_DNS_SUFFIX).removesuffix("/").rpartition("@")
    authority = split_authority(place, 80)
    if scheme.lower() != "http" or authority is None:
        raise InvalidProxy("this is not an HTTP proxy: write http://[user:password@]host:port")
    if user and ":" not in user:
        user += ":"  # RFC 7617 requires the colon even without a password.
    credentials = base64.b64encode(unquote_to_bytes(user)).decode()
    return Proxy(*authority, credentials, resolves_names=rest.endswith(PROXY_DNS_SUFFIX))


def tunnel_request(proxy: Proxy, host: str, port: int) -> bytes:
    """Return the request that asks a proxy for a tunnel to a checked host."""
    authority = join_authority(host, port)
    login = f"proxy-authorization: Basic {proxy.credentials}\r\n" if proxy.credentials else ""
    return f"CONNECT {authority} HTTP/1.1\r\nhost: {authority}\r\n{login}\r\n".encode()


def final_answer(received: bytes) -> bytes:
    """Return what follows the complete answers of status 1xx, which a client must skip (RFC 9110, 15.2)."""
    return _INTERIM_ANSWERS.sub(b"", received, count=1)


def answer_status(head: bytes) -> int | None:
    """Return the status with which a proxy's answer begins, or None if the answer is not HTTP."""
    found = re.match(rb"HTTP/1\.[01] (\d{3})\b", head)
    return None if found is None else int(found[1])
