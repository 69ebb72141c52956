"""Reads the command of ``noria job submit``, so that it means on a member what it means here."""

from __future__ import annotations

import os
import re
import shlex
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from noria.client.files.spellings import real_path
from noria.hosting.services.binaries import build_of
from noria.hosting.services.client.programs import PYTHON
from noria.native.commands.checks import CODE_SUFFIXES, INPUT_NAME, require_file, script_word
from noria.native.commands.shell_scripts import SHELL_SUFFIXES, adapted
from noria.primitives.errors import BadArgument


@dataclass(frozen=True, slots=True)
class ScriptCommand:
    """The words that a member runs, and the path of the sent file that they start; empty if there is none.

    That path is `INPUT_NAME` if they run their standard input.
    """

    words: tuple[str, ...]
    script: str


def path_in(base: Path, word: str) -> str:
    """Return the path that a word would have in the folder. Shells and editors like to give absolute ones."""
    path = Path(os.path.normpath(word))
    if path.is_absolute() and (folder := real_path(str(path.parent))).is_relative_to(base):
        return str(folder.relative_to(base) / path.name)
    return str(path)


def read_command(base: Path, argv: Sequence[str], code: Mapping[str, bytes]) -> ScriptCommand:
    """Put a script's interpreter before it, or raise `BadArgument`. `code` has all sent files by path."""
    first, *arguments = argv
    path = path_in(base, first)
    # As in a shell, a bare name means an installed program rather than a file.
    if path in code and ("/" in first or first.endswith(CODE_SUFFIXES) or not shutil.which(first)):
        start = _interpreter(base, path, adapted(code[path]))
        name = path if start and not path.startswith("-") else f"./{path}"
        return ScriptCommand(_with_python([*start, name, *arguments]), path)
    return _program_command(base, argv, code)


def _interpreter(base: Path, path: str, data: bytes) -> list[str]:
    """Return the words that come before a file, or none for a compiled program."""
    line = data.partition(b"\n")[0].decode(errors="replace")
    if line.startswith("#!") and (words := line[2:].split()):
        if Path(words[0]).name != "env":
            return words
        if words[1:2] == ["-S"]:
            with suppress(ValueError):
                words = [words[0], *shlex.split(line.partition("-S")[2])]
        # Without `env`, the member is asked for the interpreter itself.
        return words[1:] if words[1:] and not re.match(r"-|\w+=", words[1]) else words
    if path.endswith(".py"):
        return ["python"]
    is_executable = os.access(base / path, os.X_OK)
    # A very large file comes without its content.
    if is_executable and (build_of(data) or not data):
        return []
    if path.endswith(SHELL_SUFFIXES) or (is_executable and not path.endswith(".ipynb")):
        return ["bash"]
    raise BadArgument(
        f"{path:.200} is not an executable program, and has no #! line: put the program that runs it first"
    )


def _program_command(base: Path, argv: Sequence[str], code: Mapping[str, bytes]) -> ScriptCommand:
    """Read a command whose first word is no sent file."""
    first = argv[0]
    if first == "noria":
        return ScriptCommand(("python", "-m", "noria.cli.main", *argv[1:]), "")
    words = _with_python(argv)
    is_relative = "/" in first and not Path(path_in(base, first)).is_absolute()
    if word := script_word(words):
        if (path := path_in(base, word)) in code or word == INPUT_NAME:
            return ScriptCommand(words, path)
        if word.endswith(CODE_SUFFIXES):
            raise _not_sent(base, word)
    elif "/" in first and shutil.which(first) and _is_in_environment(first):
        return ScriptCommand((Path(first).name, *argv[1:]), "")
    elif is_relative or (first.endswith(CODE_SUFFIXES) and not shutil.which(first)):
        raise _not_sent(base, first)
    return ScriptCommand(words, "")


def _is_in_environment(program: str) -> bool:
    """Return whether a program belongs to a virtual environment, which the member makes anew."""
    return (Path(program).absolute().parent.parent / "pyvenv.cfg").exists()


def _with_python(words: Sequence[str]) -> tuple[str, ...]:
    """Replace this machine's Python by the jail's, which has the packages."""
    return ("python" if PYTHON.fullmatch(words[0]) else words[0], *words[1:])


def _not_sent(base: Path, word: str) -> BadArgument:
    require_file(base, word)
    return BadArgument(
        f"{word:.200} would not be sent: the member gets only the files in {base} that are neither hidden "
        "nor ignored. Copy it there, or name it in --files"
    )
