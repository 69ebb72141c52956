"""A fetched page, and the priority and the errors of a fetch."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import IntEnum
from typing import Final

from noria.primitives.errors import Error

CONTENT_BYTES_MAX: Final = 64 << 10
TRUSTED_CONTENT_BYTES_MAX: Final = 16 << 20
EVIDENCE_BYTES_MAX: Final = 64 << 10


@dataclass(frozen=True, slots=True)
class Page:
    """A server's complete response.

    Attributes
    ----------
    date
        The ``Date`` header in Unix seconds, or 0.
    certificate
        Keccak-256 of the server's certificate; zeros for plain HTTP.
    evidence
        An enclave's signature and attestation for `noria.oracle.evidence`, or nothing.
    age
        The ``Age`` header: the seconds that the page has spent in caches. It is neither signed nor recorded.
    is_trusted
        Whether this machine's user chose the URL. No other machine has to read such a page in the same way.
    """

    url: str = field(repr=False)
    status: int
    date: int
    certificate: bytes
    content: bytes
    evidence: bytes = field(default=b"", repr=False)
    age: int = field(default=0, compare=False)
    is_trusted: bool = field(default=False, compare=False)


class FetchError(Error):
    """A fetch gave no page. `rule` names the reason. The message can describe the local network."""

    def __init__(self, rule: str, message: str) -> None:
        super().__init__(rule, message)
        self.rule = rule

    def __str__(self) -> str:
        return str(self.args[1])


class Priority(IntEnum):
    """The order in which waiting fetches start."""

    FEED = 0
    REQUEST = 1
