"""Fills the placeholders of a command, which mean what they mean in GNU parallel.

In the text after ``sh -c``, a value must not become code. One with special characters goes into a variable,
and the placeholder becomes a reference to that: ``echo {}`` runs as ``noria_0='a $b'; echo "${noria_0}"``.
A shell never parses a variable's content, so even a misjudged quotation mark cannot run the value.

Nothing shows whether another program gives an argument to a shell, as ``su -c`` does. So only an ordinary
value may become a part of a longer text, which could be a command, unless that text is merely printed.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from noria.primitives.errors import BadArgument

_EXTENSION: Final = re.compile(r"\.[^/.]*\Z")
_PARTS: Final[dict[str, Callable[[str], str]]] = {
    "": str,
    ".": lambda path: _EXTENSION.sub("", path),
    "/": posixpath.basename,
    "//": lambda path: posixpath.dirname(path.rstrip("/")).rstrip("/") or ("/" if path[0] == "/" else "."),
    "/.": lambda path: _EXTENSION.sub("", posixpath.basename(path)),
}
_PLACEHOLDER: Final = re.compile(
    r"(?:(?<!\$)|(?=\{\}))\{(?!0\})(-?[0-9]{1,9})?([+./#%]*|=.*?=|[#%/][^\s{},]+|(?<=\{):[-0-9][^\s{}]*)\}"
)
"""Also those that are refused, such as ``{%}`` and ``{= … =}``. A shell's ``${1}`` is none."""
_AFTER_PATTERN: Final = re.compile(r"(?:[\])@]|\\\w)\Z")
"""A number in braces after this is a count, as in ``[0-9]{2}``, or belongs to git's ``HEAD@{1}``."""
_READS_PATTERNS: Final = re.compile(r"\b(?:\w*grep|sed|\w?awk|perl|rg)\b")
_SHELL: Final = (
    r"(?<![\w.-])(?:(?:[bd]?a|z|m?k|fi|t?c)?sh|flock(?: \S+){1,4})"
    r"(?=.* -[a-zA-Z]*c)(?: +[-+]\w*[oO] \w+| +--(?:rc|init-)file \S+| +[-+]\S*)+"
)
"""A shell with its options, of which one is ``-c``."""
_READS_AGAIN: Final = re.compile(
    rf"{_SHELL}|\|\s*\S*\b(?<!\.)(?:[bd]?a|z)?sh\s*(?:$|[-;&|)>\n])|sh\s*<<<|\$\(\s*case\b"
    r"|(?:^|[;&|({`\n!]|\b(?:then|do|else|if|elif|while|until|time|command|exec))"
    r"\s*(?:(?:eval|trap|ssh|parallel)\s|(?:\.|source) +<\()"
)
"""Shell code that may run a variable's content, or whose brackets do not pair up."""
_SEPARATOR: Final = re.compile(r"[\s;|&<>`]|\$\(")
"""An argument with one of these could be a command, and not only a name such as ``--out=dir/{}.txt``."""
_PRINTS: Final = re.compile(r"(?:^|[\s;|&({])(?:echo|printf)\s[^;|&\n]*\Z")
_EVALUATED: Final = re.compile(r"[\[(].*(?:\$[({]|`|[<>]\()", re.DOTALL)
"""A command inside brackets. Bash runs that even from a variable, wherever it expects a number or a name."""
_ORDINARY: Final = re.compile(r"[\w@%+=:,./-]+")
_SPECIAL: Final = {"%s": r'[$`"\\]', "'\"%s\"'": "'", '"%s"': r"[^\w@%+=:,./-]"}
"""By `_Place.reference`: the characters that are no text to a shell at such a place."""
_ENDS: Final = {"'": "'", '"': '"', "`": "`", "(": ")", "$(": ")", "${": "}", "$'": "'", "#": "\n"}
_TOKENS: Final = {"'": "'", "$'": r"\\.|'", "#": "\n", '"': r'\\.|\$[({]|["`]'}
"""What matters to a shell inside each kind of quotation."""
_UNQUOTED: Final = r"""\\.|\$[({']|<<<?|(?<![^\s;])#|[()}'"`]"""


class _Place(NamedTuple):
    """A placeholder, with the indices of the lists that fill it.

    In a shell's code, `reference` has a ``%s`` for a variable. It is empty if none would be safe there, and
    None outside such code. If the place `is_joined`, as in ``$a{}`` or ``{}>b``, any value needs one.
    """

    found: re.Match[str]
    lists: Sequence[int]
    reference: str | None = None
    is_joined: bool = False

    def text_for(self, value: str, settings: list[str]) -> str:
        """Return what replaces the placeholder, and add the variable that this needs to `settings`."""
        if self.reference is None or (_ORDINARY.fullmatch(value) and not (self.is_joined and self.reference)):
            return value
        in_subscript = "[" * bool(re.search(r"\w\[[^\]]*\Z", self.found.string[: self.found.start()]))
        if _EVALUATED.search(in_subscript + value):
            raise BadArgument(f"Bash could read {value!r:.60} as code where it computes: remove that line")
        if not self.reference:
            raise BadArgument(
                f"a shell could read {value!r:.60} as code at {self.found[0]}: pass it as an argument, "
                f"""as in sh -c 'echo "$1"' sh {self.found[0]}"""
            )
        name = f"noria_{len(settings)}"
        settings.append(f"{name}={shlex.quote(value)}; ")
        return self.reference % f"${{{name}}}"


class CommandTemplate:
    """A command whose placeholders take values from `count` lists. An unclear one raises `BadArgument`.

    It `runs_lines` as code if it has ``sh -c {}``.
    """

    def __init__(self, words: Sequence[str], count: int) -> None:
        self.runs_lines = False
        self._words: list[tuple[str, list[_Place], bool]] = []
        for index, word in enumerate(words):
            before = " ".join(words[:index])
            shell = re.search(rf"{_SHELL}\Z", before)
            found = [each for each in _PLACEHOLDER.finditer(word) if not _is_count(each, before, count)]
            is_whole = bool(found) and found[0][0] == word
            self.runs_lines |= is_whole and bool(shell)
            code_of = shell[0] if shell and not is_whole else ""
            is_text = not index or words[0] in ("echo", "printf")
            places = [_place(each, count, code_of, is_text=is_text) for each in found]
            self._words.append((word, places, is_whole and not shell))
        self._places = [place for _, each, _ in self._words for place in each]
        if unused := set(range(count)).difference(*(place.lists for place in self._places)):
            missing = "{}" if count == 1 else f"{{{min(unused) + 1}}}"
            raise BadArgument(
                f"the command has no {missing}, so every line of that --map would run the same: write "
                f"{missing} where the line belongs, and -- before the command"
            )

    def is_plain(self, values: Sequence[str]) -> bool:
        """Return whether it would do to paste the line over each ``{}``, as releases up to 0.8.0 did."""
        return len(values) == 1 and not any(
            found[0] != "{}" or (reference and (is_joined or re.search(_SPECIAL[reference], values[0])))
            for found, _, reference, is_joined in self._places
        )

    def fill(self, values: Sequence[str], number: int) -> tuple[tuple[str, ...], list[str]]:
        """Return the words of a call, and the values of its placeholders."""
        words: list[str] = []
        used: list[str] = []
        for word, places, is_argument in self._words:
            settings: list[str] = []
            for place in reversed(places):
                part = _PARTS.get(place.found[2])
                texts = [part(values[index]) for index in place.lists] if part else [str(number)]
                used += texts
                text = " ".join(place.text_for(each, settings) for each in texts)
                word = word[: place.found.start()] + text + word[place.found.end() :]
            # As an argument of its own, {} gives one argument for each list.
            words += texts if is_argument else ["".join(settings) + word]
        return tuple(words), used


def _is_count(found: re.Match[str], earlier_words: str, count: int) -> bool:
    """Return whether a number in braces is text, as in ``a{2}``. Raise `BadArgument` if it may be either."""
    if found[1] is None or found[2]:
        return False
    before = found.string[: found.start()]
    is_count = bool(_AFTER_PATTERN.search(before)) or "{0}" in found.string
    may_count = before[-1:].isalnum() or before.endswith(".")
    if int(found[1]) > count:
        return is_count or may_count
    if is_count or (may_count and _READS_PATTERNS.search(f"{earlier_words} {before}")):
        raise BadArgument(
            f"{found[0]} in {found.string!r:.80} may be a placeholder or a part of a pattern: write a count "
            f"""as {{{found[1]},{found[1]}}}, or pass the line as in sh -c '… "$1"' sh {found[0]}"""
        )
    return False


def _place(found: re.Match[str], count: int, shell: str, *, is_text: bool) -> _Place:
    """Read a placeholder. It stands in the code of `shell`, unless that is empty.

    Its word `is_text` if that names the program, or is only printed.
    """
    number = int(found[1] or 1)
    if not (found[2] in _PARTS or found[0] == "{#}") or not 0 < abs(number) <= count:
        raise BadArgument(
            f"{found[0]!r:.60} is no placeholder of Noria with {count} --map: use {{}}, {{.}}, {{/}}, "
            "{//}, {/.}, {#}, or {1}, {2.} and so on for several --map. If it is text, move it into a script"
        )
    lists = range(count) if found[1] is None else [number - 1 if number > 0 else number + count]
    before, after = found.string[: found.start()], found.string[found.end() :]
    if not shell:
        return _Place(found, lists, "" if _SEPARATOR.search(found.string) and not is_text else None)
    is_joined = bool(re.search(r"\$[A-Za-z_]\w*\Z", before)) or after.startswith(("<", ">"))
    is_unsafe = shell.startswith(("fish", "csh", "tcsh")) or _READS_AGAIN.search(found.string)
    return _Place(found, lists, "" if is_unsafe else _reference_after(before), is_joined)


def _reference_after(code: str) -> str:
    """Return the `_Place.reference` that fits the quotation marks which are open at the end of `code`."""
    opened = [""]
    texts = [""]
    """The code since each of the `opened` marks, up to the next one."""
    at = 0
    while token := re.compile(_TOKENS.get(opened[-1], _UNQUOTED), re.DOTALL).search(code, at):
        texts[-1] += code[at : token.start()]
        at = token.end()
        if token[0] == _ENDS.get(opened[-1]):
            opened.pop()
            texts.pop()
        elif token[0] in _ENDS or token[0] == "<<":
            opened.append(token[0])
            texts.append("")
    texts[-1] += code[at:]
    for mark, (command, text) in zip(opened[1:], pairwise(texts), strict=True):
        if mark in ("'", '"') and _SEPARATOR.search(text) and not _PRINTS.search(command):
            return ""
    # Arithmetic, an expansion and a here-document have other rules for quotation marks.
    if code[at:].endswith(("\\", "$")) or re.search(r"\(\(|\$[{']|<<", "".join(opened)):
        return ""
    return {'"': "%s", "'": "'\"%s\"'"}.get(opened[-1], '"%s"')
