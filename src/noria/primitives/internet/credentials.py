"""Recognises access tokens by the forms that their issuers give them."""

from __future__ import annotations

import re
from typing import Final

# Each pattern starts with a literal, which `re` finds many times faster than alternatives. The look-behinds
# rule out chance matches in Base64, and the digit of an AWS key rules out those in protein sequences.
_FORMS: Final = {
    "an AWS access key": re.compile(rb"AKIA(?<![\w+/]AKIA)(?=[A-Z]{0,15}[2-7])[A-Z2-7]{16}(?![\w+/])"),
    "a GitHub token": re.compile(rb"g(?:h[opsu]_[A-Za-z0-9]{36}|ithub_pat_\w{82})\b"),
    "a Hugging Face token": re.compile(rb"hf_(?<![\w-]hf_)[A-Za-z]{34}\b"),
    "an API key": re.compile(rb"sk-(?:ant|proj|svcacct)-[\w-]{40}"),
    "a URL with a password": re.compile(rb"://[\w.-]{1,64}:(?!password@)[\w%!*+.~-]{8,128}@\w"),
    "an agent's ticket": re.compile(rb"noria-ticket-1,/"),
}


def credential_in(text: bytes) -> str | None:
    """Name the kind of a credential that a text seems to hold, without quoting it."""
    return next((kind for kind, form in _FORMS.items() if form.search(text)), None)
