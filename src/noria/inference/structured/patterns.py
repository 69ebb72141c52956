"""The regular expressions of schemas (ECMA-262): safe to search with, and as terms."""

from functools import lru_cache
from typing import Any, Final

import regex

from noria.inference.structured.terms import Budget, Term, chain, either, one_of, repeat

LENGTH_MAX: Final = 2000
UNROLLED_MAX: Final = 10_000
WIDE: Final = 128
"""In a term over characters, the symbol for any beyond ASCII. Lower symbols are ASCII codes."""
LITERALS: Final = WIDE + 2
"""The first symbol for the characters beyond ASCII that a pattern spells out. The one before it is free."""

_ANYTHING: Final = repeat(one_of(range(WIDE + 1)))

_FOURTH: Final = "(0[48]|[2468][048]|[13579][26])"
_DATE: Final = (
    r"(\d{4}-((0[1-9]|1[0-2])-(0[1-9]|1\d|2[0-8])|(0[13-9]|1[0-2])-(29|30)|(0[13578]|1[02])-31)"
    rf"|(\d\d{_FOURTH}|{_FOURTH}00)-02-29)"
)
_MINUTE: Final = r"([01]\d|2[0-3]):[0-5]\d"
_TIME: Final = rf"{_MINUTE}:([0-5]\d|60)(\.\d+)?"
_ZONE: Final = rf"([Zz]|[+-]{_MINUTE})"
_OCTET: Final = r"(25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)"
_HOST: Final = r"[A-Za-z0-9-]+(\.[A-Za-z0-9-]+)*"
FORMATS: Final = {
    "date": f"^{_DATE}$",
    "time": f"^{_TIME}{_ZONE}$",
    "time-local": f"^{_TIME}$",
    "date-time": f"^{_DATE}[Tt]{_TIME}{_ZONE}$",
    "date-time-local": f"^{_DATE}[Tt]{_TIME}$",
    "duration": r"^-?P((\d+[YMWD]){1,4}|(\d+[YMWD]){0,4}T(\d+(\.\d+)?[HMS]){1,3})$",
    "email": r'^[^\s@"]+@[^\s@",]+$',
    "hostname": rf"^{_HOST}\.?$",
    "ipv4": rf"^({_OCTET}\.){{3}}{_OCTET}$",
    "uri": r'^[A-Za-z][A-Za-z0-9+.-]*:[^\s"]*$',
    "uuid": r"^[\da-fA-F]{8}(-[\da-fA-F]{4}){3}-[\da-fA-F]{12}$",
}
LOCAL_FORMATS: Final = {"time": "time-local", "date-time": "date-time-local"}
"""For each format that needs a time zone, the one without."""
WRITABLE_FORMATS: Final = FORMATS | {
    name: f"{FORMATS[local].removesuffix('$')}{_ZONE}?$"
    for zoned, local in LOCAL_FORMATS.items()
    for name in (zoned, local)
}
"""What the grammar allows. A model that may not choose invents a zone or drops one, or it writes zeros."""

_ESCAPE: Final = r"\\(?:[pP]\{[\w=]+\}|[pP]\w|u\w{4}|x\w\w|\d+|.)"
_COUNT: Final = regex.compile(r"(?:[*+?]|\{(?=,?[0-9])([0-9]*)(,?)([0-9]*)\})\??")
_TOKEN: Final = regex.compile(
    rf"(?s){_ESCAPE}|\[(?:\\.|[^\\\]])*+\]?|\(\?(?:[:=!]|<[=!]|P?<\w+>|)|{_COUNT.pattern}|."
)
# A property at each end keeps a neighbouring hyphen, as in [\w-.], from forming a range.
_IN_CLASS: Final = {r"\d": r"\p{posix_digit}", r"\w": r"\p{posix_digit}A-Z_a-z\p{posix_digit}", "[": r"\["}
_TRANSLATIONS: Final = {"$": r"\Z", "{": r"\{", "[^]": r"[\s\S]", "[]": r"[^\s\S]"} | {
    escape: f"(?a:{escape})" for escape in (r"\d", r"\D", r"\w", r"\W", r"\b", r"\B")
}


@lru_cache(64)
def compiled(pattern: str) -> Any:
    """Return the pattern for the `regex` package, or raise `ValueError`. Search only with a timeout."""
    if len(pattern) > LENGTH_MAX:
        raise ValueError("the pattern is too long")
    # The package unrolls counts when it compiles, so ((a{999}){999}){999} would exhaust the memory.
    tokens = _tokens(pattern.removeprefix("(?i)"))
    sizes = [[0]]
    for token in tokens:
        if token in ("(?", r"\g", r"\N"):
            raise ValueError("the pattern is not ECMA-262")
        if token[0] == "(":
            sizes.append([1])
        elif counts := _counts(token):
            sizes[-1][-1] *= counts[0] + 1
        else:
            size = sum(sizes.pop()) if token == ")" and sizes[1:] else len(token)
            sizes[-1].append(size)
    if sum(map(sum, sizes)) > UNROLLED_MAX:
        raise ValueError("the pattern repeats too much")
    flags = regex.IGNORECASE if pattern.startswith("(?i)") else 0
    try:
        return regex.compile("".join(map(_translated, tokens)), flags, cache_pattern=False)
    except Exception as error:  # its parser also raises several built-in errors
        raise ValueError("the pattern is invalid") from error


def pattern_term(pattern: str, budget: Budget) -> tuple[Term, list[str]]:
    """Return a term over characters, and those that have the symbols from `LITERALS` on.

    The term matches at least all strings in which a pattern that `compiled` accepts is found.
    """
    tokens = _tokens(pattern)[::-1]
    budget.spend(10 * len(tokens) + 200 * len(set(tokens)))
    if "(?" in tokens:
        return _ANYTHING, []
    literals = sorted({token for token in tokens if len(token) == 1 and not token.isascii()})

    def group(margin: Term) -> Term:
        options: list[Term] = []
        parts = [margin]
        after = margin
        while True:
            token = tokens.pop() if tokens else ")"
            if token in ("|", ")"):
                options.append(chain(*parts, after))
                if token == ")":
                    return either(*options)
                parts = [margin]
                after = margin
            elif counts := _counts(token):
                budget.spend(5 * (counts[1] or counts[0]))
                parts[-1] = repeat(parts[-1], *counts)
            elif token[0] == "(":
                inner = group(())
                parts.append(() if token[-1] in "=!" else inner)
            elif token in ("^", r"\A"):
                parts = [(), *parts[1:], ()]
            elif token in ("$", r"\Z", r"\z"):
                after = ()
            elif token in literals:
                parts.append(one_of([LITERALS + literals.index(token)]))
            else:
                budget.spend(10 * len(token))
                parts.append(_atom(token))

    return group(_ANYTHING), literals


@lru_cache(1024)
def _atom(token: str) -> Term:
    if token in (r"\b", r"\B"):
        return ()
    if regex.match(r"\\(?![dDwWsSpPuxfnrtv])\w", token):  # such as a backreference
        return _ANYTHING
    codes = set(map(ord, compiled(token).findall("".join(map(chr, range(128))))))
    if regex.search(r"^\.|^\[\^|\\[DWsShpPuUx\d]|[^\0-\x7f]", token):
        codes.add(WIDE)
    return one_of(codes)


def _tokens(pattern: str) -> list[str]:
    return [found[0] for found in _TOKEN.finditer(pattern)]


def _counts(token: str) -> tuple[int, int | None] | None:
    if not (found := _COUNT.fullmatch(token)):
        return None
    if token[0] != "{":
        return int(token[0] == "+"), 1 if token[0] == "?" else None
    most = found[3] if found[2] else found[1]
    return int(found[1] or 0), int(most) if most else None


def _translated(token: str) -> str:
    if token in _TRANSLATIONS or token[0] != "[":
        return _TRANSLATIONS.get(token, token)
    return "[" + "".join(_IN_CLASS.get(part, part) for part in regex.findall(r"(?s)\\.|.", token[1:]))
