"""The header with which a fetch tells a gateway which request it is for.

The URL cannot say it, because it is part of the source, whose name contracts have stored.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, Self

from noria.oracle.sources.document import PageRule, SourceDocument
from noria.primitives.types import Hash32

REQUEST_HEADER: Final = "noria-request-id"
_NAME: Final = re.compile(r"([0-9a-f]{64})-([0-9]{1,12})")


@dataclass(frozen=True, slots=True)
class RequestName:
    """A request's question and the time of its block. Both are public, so a name proves nothing.

    A reorganisation can move a question to a later block. The time keeps that request from getting the
    earlier result, which somebody may already know.
    """

    question: Hash32
    time: int

    def __str__(self) -> str:
        return f"{self.question.hex()}-{self.time}"

    @classmethod
    def parse(cls, text: str) -> Self | None:
        """Read an untrusted header's value, or return None if it is malformed."""
        found = _NAME.fullmatch(text)
        return None if found is None else cls(Hash32(bytes.fromhex(found[1])), int(found[2]))


def page_headers(source: SourceDocument, rule: PageRule, request: RequestName | None) -> Mapping[str, str]:
    """Return the headers with which a page is fetched. Only a gateway is told the request."""
    # A real gateway's source has no headers. In an imitation, one more could exceed their limit.
    if request is None or rule.headers or not source.is_gateway:
        return rule.headers
    return {REQUEST_HEADER: str(request)}
