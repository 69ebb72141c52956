"""Recognises access tokens by the forms that their issuers give them."""

from __future__ import annotations

import re
from typing import Final

from noria._core import find_bytes


def _begins_word(size: int) -> bytes:
    """Return a pattern that holds if the last `size` bytes begin a word, also after an escape sequence."""
    return rb"(?:(?<![\w-].{%d})|(?<=\\[nrt].{%d})|(?<=%%[0-9A-Fa-f]{2}.{%d}))" % (size, size, size)


# The look-behinds rule out chance matches in Base64, and the digit of an AWS key rules out those in protein
# sequences.
_FORMS: Final = (
    ("an AWS access key", b"AKIA", rb"(?<![\w+/]AKIA)(?=[A-Z]{0,15}[2-7])[A-Z2-7]{16}(?<!EXAMPLE)(?![\w+/])"),
    *(("a GitHub token", b"gh%c_" % letter, _begins_word(4) + rb"[A-Za-z0-9]{36}\b") for letter in b"opsu"),
    ("a GitHub token", b"github_pat_", rb"\w{82}\b"),
    ("a Hugging Face token", b"hf_", _begins_word(3) + rb"[A-Za-z]{34}\b"),
    ("an API key", b"sk-", _begins_word(3) + rb"(?:ant|proj|svcacct)-[\w-]{40}"),
    # In a pickle, this key's length precedes it as a letter.
    ("an API key", b"sk-ant-", rb"[a-z]+\d\d-[\w-]{40}"),
    ("a URL with a password", b"://", rb"[\w.-]{1,64}:(?!password@)[\w%!*+.~-]{8,128}@\w"),
    ("an agent's ticket", b"noria-ticket-1,/", b""),
)
"""Each credential's kind, the bytes with which it begins, and a pattern for the rest."""


def credential_in(text: bytes) -> str | None:
    """Name the kind of a credential that a text seems to hold, without quoting it."""
    return next((kind for kind, start, rest in _FORMS if has_form(text, start, rest)), None)


def has_form(text: bytes, start: bytes, rest: bytes) -> bool:
    """Return whether a text holds `start`, followed by a match of the pattern `rest`.

    All sent data is searched, and `re` alone would take a second for each GiB and each form.
    """
    found = find_bytes(text, start)
    return found is not None and re.compile(re.escape(start) + rest).search(text, found) is not None
