"""Read a script so that its reviewer sees all that Python runs. Nothing here executes it."""

from __future__ import annotations

import ast
import codecs
import io
import re
import tokenize
from collections.abc import Collection
from pathlib import Path
from typing import Final

import regex

from noria.datasets.errors import DataError
from noria.datasets.wording import COMMAND, Wording
from noria.primitives.decoding import UndecodableText, decode_text
from noria.primitives.hashes import blake3
from noria.primitives.syntax import parse_quietly
from noria.primitives.types import Hash32

SCRIPT_BYTES_MAX: Final = 1 << 20

HIDING: Final = regex.compile(
    r"(?![ \t\n])[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\p{bc=R}\p{bc=AL}\p{bc=AN}\u2800]|\p{M}{6}"
)
"""Controls, invisible and stacked marks, and right-to-left letters, which reorder their neighbours."""
_GAP: Final = re.compile(r" {100}|(?:\n *+){30}")
_FOREIGN: Final = re.compile(r"[^\x00-\xff]")
"""Other alphabets have letters that look like Latin ones, so two names could seem to be one."""


class BadScript(DataError):
    """A script cannot be approved, or does not take the given arguments."""


def read_approvable(path: Path) -> bytes:
    """Return a script as UTF-8 with plain line feeds, however Windows or e-mail has saved it.

    Raises
    ------
    BadScript
        If the file is unreadable, too long or no Python, has no ``main``, or could hide code.
    """
    try:
        if not path.is_file():
            raise BadScript(f"{path} is not a file: name the script, which is one Python file")
        with path.open("rb") as file:
            data = file.read(SCRIPT_BYTES_MAX + 1)
        if len(data) > SCRIPT_BYTES_MAX:
            raise BadScript(f"{path} is longer than 1 MiB: shorten the script")
        text = decode_text(data).replace("\r\n", "\n").rstrip("\n") + "\n"
    except OSError as error:
        raise BadScript(f"cannot read {path}: {error.strerror}") from error
    except UndecodableText as error:
        raise BadScript(f"{path}, {error}") from None
    try:
        _check_text(text)
        _check_tree(parse_quietly(text))
    except SyntaxError as error:
        raise BadScript(f"{path}{f', line {error.lineno}' if error.lineno else ''}: {error.msg}") from None
    except (RecursionError, MemoryError):
        raise BadScript(f"{path} is nested too deeply: simplify the script") from None
    return text.encode()


def script_hash(script: bytes) -> Hash32:
    """Return the hash by which a question names the result of `read_approvable`."""
    return blake3(b"noria/data/script/1" + script)


def check_arguments(script: bytes, names: Collection[str], wording: Wording = COMMAND) -> None:
    """Raise `BadScript` unless the ``main`` of an approvable script takes exactly such arguments."""
    main = _main(parse_quietly(script))
    given = main.args
    positional = [each.arg for each in (*given.posonlyargs, *given.args)]
    required = positional[: len(positional) - len(given.defaults)]
    required += [
        each.arg for each, value in zip(given.kwonlyargs, given.kw_defaults, strict=True) if not value
    ]
    known = [each.arg for each in (*given.args, *given.kwonlyargs)]
    if main.decorator_list:
        return
    if unknown := [name for name in names if name not in known and given.kwarg is None]:
        raise BadScript(f"main({', '.join(known)}) has no argument {unknown[0]!r}: correct the name")
    if missing := [name for name in required if name not in names]:
        advice = wording.argument % missing[0]
        raise BadScript(f"main({', '.join(known)}) needs a value for {missing[0]!r}: add {advice}")


def _check_text(text: str) -> None:
    if found := HIDING.search(text):
        advice = f"remove it, or write {found[0][0]!a} in a string"
        what = f"the character U+{ord(found[0][0]):04X} can hide code from a reader: {advice}"
        raise _problem(what, text.count("\n", 0, found.start()) + 1)
    if gap := _GAP.search(wide := text.expandtabs()):
        what = "so much blank space can push code out of a reader's sight: remove it"
        raise _problem(what, wide.count("\n", 0, gap.start()) + 1)
    try:
        declared = codecs.lookup(tokenize.detect_encoding(io.BytesIO(text.encode()).readline)[0]).name
    except SyntaxError:
        declared = ""
    if declared != "utf-8":
        raise _problem("its coding declaration names another encoding than UTF-8: remove that comment")


def _check_tree(tree: ast.Module) -> None:
    for node in ast.walk(tree):
        for _, value in () if isinstance(node, ast.Constant) else ast.iter_fields(node):
            for name in value if isinstance(value, list) else [value]:
                if isinstance(name, str) and _FOREIGN.search(name):
                    what = f"the name {name!a:.80} can be mistaken for another: use Latin letters"
                    raise _problem(what, getattr(node, "lineno", None))
    _main(tree)


def _main(tree: ast.Module) -> ast.FunctionDef:
    found = [node for node in tree.body if isinstance(node, ast.FunctionDef) and node.name == "main"]
    if len(found) != 1:
        raise _problem("a script has exactly one `def main(...)` at its top level, which returns the result")
    return found[0]


def _problem(what: str, line: int | None = None) -> SyntaxError:
    return SyntaxError(what, (None, line, None, None))
