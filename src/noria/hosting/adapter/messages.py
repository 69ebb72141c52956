"""A request and a response as HTTP/1.1 bytes. Texts are Latin-1, as in WSGI."""

import re
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Final

TOKEN: Final = re.compile(r"[-!#$%&'*+.^_`|~0-9A-Za-z]+")
CONTROL: Final = re.compile(r"[\0-\x08\n-\x1f\x7f]")
PHRASES: Final = {status.value: status.phrase for status in HTTPStatus}


class Request:
    """A request whose body is not chunked. The gateway's headers give the scheme and the client's address."""

    def __init__(self, data: bytes) -> None:
        head, _, self.body = data.partition(b"\r\n\r\n")
        first, *lines = head.decode("latin-1").split("\r\n")
        self.method, self.target, _ = first.split(" ")
        self.path, _, self.query = self.target.partition("?")
        pairs = (line.split(":", 1) for line in lines)
        self.headers = [(name.lower(), value.strip(" \t")) for name, value in pairs]
        last = dict(self.headers)
        if "transfer-encoding" in last or int(last.get("content-length", 0)) != len(self.body):
            raise ValueError("the body does not have its stated length")
        self.client = last.get("x-forwarded-for", "127.0.0.1")
        self.scheme = "https" if last.get("x-forwarded-proto") == "https" else "http"
        self.host, _, port = last.get("host", "localhost").partition(":")
        self.port = int(port or (443 if self.scheme == "https" else 80))


@dataclass(slots=True)
class Response:
    """A response, while the application makes it."""

    status: str = ""
    headers: list[tuple[str, str]] = field(default_factory=list)
    parts: list[bytes] = field(default_factory=list)

    def encode(self, method: str) -> bytes:
        """Return the bytes with the body's true length, or raise `ValueError`."""
        if not "200" <= self.status[:3] <= "599" or CONTROL.search(self.status):
            raise ValueError(f"the application answered with the status {self.status!r}")
        body, lines = b"".join(self.parts), [f"HTTP/1.1 {self.status}"]
        length = str(len(body)) if body or method != "HEAD" else None
        for name, value in self.headers:
            if not TOKEN.fullmatch(name) or CONTROL.search(value):
                raise ValueError(f"the response's header {name!r} has a forbidden character")
            if name.lower() == "content-length":
                length = length or value
            elif name.lower() != "transfer-encoding":
                lines.append(f"{name}: {value}")
        is_empty = self.status[:3] in ("204", "304")
        if length and not is_empty:
            lines.append(f"Content-Length: {length}")
        head = "\r\n".join([*lines, "", ""]).encode("latin-1")
        return head if is_empty or method == "HEAD" else head + body


def plain(code: int) -> Response:
    """Return a page that tells a visitor only the status."""
    status = f"{code} {PHRASES[code]}"
    return Response(status, [("Content-Type", "text/plain")], [f"{status}\n".encode()])
