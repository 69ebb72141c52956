"""Finds keys and passwords in what a source would make public. No warning quotes the secret."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from noria.oracle.sources.document import SourceDocument
from noria.oracle.sources.doubts import Concern, SourceDoubt
from noria.oracle.sources.urls import decode_arguments
from noria.primitives.internet.credentials import credential_in

_SECRET: Final = re.compile(
    r"(^|[-_]|api|access)key$|([-_]|api|access|auth)token$|secret|password|authorization|cookie|^app[-_]?id$"
)
"""The names that mean a secret in a request."""
_CREDENTIAL: Final = re.compile(
    r"((api|access|app|auth|private|secret)[-_]?(key|token)|secret|password|authorization)$"
)
"""The names that suggest one anywhere. In code, a mere key or token is usually a dictionary's, or a coin."""
_TOKEN_SECRET: Final = re.compile(r"(?!0x)(?=.*[0-9]).{16,}")
"""A value of ``token`` that is neither a coin's name nor its Ethereum address."""
_QUERY_PAIR: Final = re.compile(r"[?&]([\w-]+)=([^&]*)")
_CODE_PAIR: Final = re.compile(
    r"""(?<![\w-])([\w-]{1,64})["'\]]{0,2}(?:: ?(?:str|bytes|Final))? ?[=:] ?b?["'](?:Bearer |Basic )?"""
    r"""([^"'\s{]{6,200})["']"""
)
"""A name with a literal value. Comments count, because they become public too."""
_CODE_QUERY_PAIR: Final = re.compile(r"""[?&]([\w-]{1,64})=([^&"'\s{]{6,200})""")
_PATH_KEY: Final = re.compile(r"/(?:v\d+|(?:api[-_]?)?key)/(?!0x)[\w-]{0,32}?(?=[A-Za-z]*\d)[A-Za-z\d]{16}")
"""A long random word directly after an API's version, where providers of RPC put their keys."""


def exposed_secrets(source: SourceDocument, args: bytes = b"") -> list[SourceDoubt]:
    """Return a warning for each header, query parameter, argument or constant that looks like a secret."""
    pairs = [
        (f"page {number}:", name, value)
        for number, page in enumerate(source.pages, 1)
        for name, value in [*page.headers.items(), *_QUERY_PAIR.findall(page.url)]
    ]
    code = source.code
    in_code: list[tuple[str, str]] = []
    if (computation := source.computation) is None:
        pairs += [("the argument", name, value) for name, value in decode_arguments(args).items()]
    else:
        in_code += [("the argument", each.partition(" ")[2]) for each in computation.inputs]
        code = computation.code.decode() if computation.function else ""
    in_code += _constants(code)
    found = [(place, name) for place, name, value in pairs if _is_secret(name, value)]
    others = [(place, name) for place, name, value in pairs if not _is_secret(name, value)] + in_code
    guessed = [(place, name) for place, name in others if _CREDENTIAL.search(name.lower())]
    named = {place for place, _ in found + guessed}
    guessed += [(place, kind) for place, kind in _by_form(source, code) if place not in named]
    return [_warning(*each, is_guess=False) for each in found] + [
        _warning(*each, is_guess=True) for each in guessed
    ]


def _by_form(source: SourceDocument, code: str) -> Iterator[tuple[str, str]]:
    """Yield the place and kind of each secret that its form betrays, whatever its name."""
    texts = {f"page {number}:": f"{page.url} {page.headers}" for number, page in enumerate(source.pages, 1)}
    texts |= {f"line {line} of the code:": text for line, text in enumerate(code.split("\n"), 1)}
    for place, text in texts.items():
        if kind := credential_in(text.encode(errors="replace")):
            yield place, kind
        elif _PATH_KEY.search(text):
            yield place, "a part of the URL's path"


def _is_secret(name: str, value: str) -> bool:
    name = name.lower()
    if name == "token":
        return _TOKEN_SECRET.match(value) is not None
    return _SECRET.search(name) is not None


def _constants(code: str) -> Iterator[tuple[str, str]]:
    """Yield the place and name of each literal value, unless it only names a secret, as "api_key" does."""
    for line, text in enumerate(code.split("\n"), 1):
        for name, value in _CODE_PAIR.findall(text) + _CODE_QUERY_PAIR.findall(text):
            if not (re.fullmatch(r"[A-Za-z_-]+", value) and _CREDENTIAL.search(value.lower())):
                yield f"line {line} of the code:", name


def _warning(place: str, name: str, *, is_guess: bool) -> SourceDoubt:
    return SourceDoubt(
        Concern.SECRET,
        f"{place} {name} looks like a secret, and anyone can read a published source and its arguments for "
        "ever: remove it, or keep it on your machine with `noria oracle gateway` or `noria oracle serve`",
        is_guess=is_guess,
    )
