"""The check of a command that ``noria job run --native`` and ``noria job submit`` share.

It refuses what would fail, or do nothing, after its user has paid. For that it reads the scripts that the
command names, and those that they name. The calls get `adapted` copies of those that need it.
"""

from __future__ import annotations

import glob
import os
import re
import shlex
import warnings
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from noria.client.files.unit_files import SCRATCH, UnitFiles
from noria.jail.folder import escaped
from noria.jail.protocol.calls import FOLDER_BYTES_MAX, MEMORY_BYTES_MIN, Call, pack_header
from noria.native.commands.scripts import SCRIPT_BYTES_MAX, SCRIPTS_MAX, SHELL_WORD
from noria.native.commands.shell_scripts import SHELL, SHELL_SUFFIXES, activations, adapted, code_of
from noria.native.commands.variables import refuse_missed
from noria.primitives.errors import BadArgument, bad_argument
from noria.work.carried.lookup_guest import sent_name
from noria.work.files.source import FolderSource

if TYPE_CHECKING:
    from noria.native.project.source import ProjectSource

CODE_SUFFIXES: Final = (".py", ".ipynb", *SHELL_SUFFIXES)
INPUT_NAME: Final = "<stdin>"
CONDA_VARIABLES: Final = ("CONDA_PREFIX", "CONDA_DEFAULT_ENV")
_OTHER_CODE: Final = (".py", ".R")
_PYTHON: Final = re.compile(r"(.*/)?python[\d.]*")
_FLAG: Final = re.compile(r"-[BOeluvx]+|-[eux]*o|pipefail|--login")
"""The usual options of Python and the shells that come before a script."""
_IS_CODE: Final = re.compile(rf"(?<!\S){SHELL} (?:\S+ )*-\w*c\Z")
_COMPUTED_FOLDER: Final = re.compile(r"""\$(?:\((?:[^()\n]|\([^()\n]*\))*\)|\{[^}\n]{0,200}\}|\w+)"?/""")
_READER: Final = rf"""(?:{SHELL}(?:["', \t]+(?:-(?!s\b)\w+|pipefail))*["', \t]+|source[ \t]["' \t]*)"""
"""A shell may also start from a list of words in Python. The words after ``-s`` are no scripts."""
_LEAD: Final = (
    r"""(?:\A|[;&|({`!\[])["' \t]*(?:(?:then|do|else|if|while|until|for \w+ in|exec|env|nice|nohup|setsid"""
    rf"""|srun|time|timeout|(?!-){SHELL}|-\S*|\w+=\S*|\d\w*)[ \t]["' \t]*)*"""
)
"""The start of a command, and the words that may come before its program."""
_IS_READ: Final = re.compile(rf"""{_LEAD}(?:{_READER}|\.[ \t]+["']?)\Z""")
"""A shell reads the file that follows this text, whatever its name."""
_IS_STARTED: Final = re.compile(rf"(?:{_LEAD}|(?<![\w.-]){_READER})\Z")
"""The file that follows is run if it is a script. Elsewhere, as after ``wc``, a script is data."""


def script_word(command: Sequence[str]) -> str:
    """Return what a shell or Python is told to run: `INPUT_NAME` for standard input. Empty for others."""
    if not (_PYTHON.fullmatch(command[0]) or re.fullmatch(SHELL, command[0])):
        return ""
    word = next((each for each in command[1:] if not _FLAG.fullmatch(each)), "-")
    is_input = word in ("-", "/dev/stdin") or (word == "-s" and command[0].endswith("sh"))
    return INPUT_NAME if is_input else word


def check_words(command: Sequence[str], base: Path, name: str = "the command") -> None:
    """Raise `BadArgument` if the words cannot be sent, or if only a shell would understand them."""
    program = command[0]
    if not program:
        raise BadArgument("the command is empty: write it after --")
    first, space, _ = program.strip().partition(" ")
    # A program that only the miners have may lie in a folder with a space in its name.
    if space and not os.path.lexists(base / program) and (first[0] != "/" or os.path.isfile(first)):  # noqa: PTH113
        remedy = f"sh -c {shlex.quote(' '.join(command)):.200}"
        raise BadArgument(f"no shell reads {program!r:.100}: separate its words, or write -- {remedy}")
    if re.match(r"\w+=", program):
        raise BadArgument(f"a command cannot set {program.partition('=')[0]:.80}: put --env before it")
    with bad_argument(ValueError, prefix=f"{name} cannot be sent: "):
        pack_header(Call(1, MEMORY_BYTES_MIN, 1, bytes(32), tuple(command)))


@dataclass(eq=False)
class CommandCheck:
    """Checks a command that runs in the real folder `base`, and gets these variables and this `input`.

    Attributes
    ----------
    input
        The command's standard input. `run` adapts it if it is a shell's script.
    scripts, data
        After `run`: the adapted copies of the scripts that need one, by their paths from `base`, and the
        files that are named, but never run.
    """

    base: Path = field(default_factory=Path.cwd)
    variables: Collection[str] = ()
    has_conda: bool = False
    input: bytes = field(default=b"", repr=False)
    scripts: dict[str, bytes] = field(default_factory=dict, repr=False)
    data: set[str] = field(default_factory=set)

    def run(self, command: Sequence[str], further: Sequence[str] = (), *, is_own_python: bool) -> None:
        """Raise `BadArgument` unless a command can work. `further` are the lines of a map that name code.

        Python's syntax is checked only if the command's ``python`` `is_own_python`, this process's version.
        """
        if not {":::", "::::"}.isdisjoint(command) and "parallel" not in map(os.path.basename, command):
            raise BadArgument("only GNU parallel reads ::: lists: give each to `noria job run --map FILE`")
        word = script_word(command)
        is_python = bool(_PYTHON.fullmatch(command[0]))
        code = {"the command": code_of(os.fsencode("\n".join([" ".join(command), *further])))}
        if word == INPUT_NAME:
            if not self.input.strip():
                raise BadArgument(f"{command[0]:.80} needs a script: name one, or add < FILE")
            code |= {name: code_of(data) for name, data in self.script_of(command).items()}
            self.input = self.input if is_python else adapted(self.input)
        for name in word, command[0]:
            is_path = name.endswith(CODE_SUFFIXES) if name == word else name.startswith(("./", "../"))
            if is_path and name[0] != "/" and "{" not in name:
                require_file(self.base, name)
        if is_python and is_own_python and not re.search(r"\d\.\d+\Z", command[0]):
            _check_syntax(word, self.input if word == INPUT_NAME else _start_of(self.base / word))
        self._follow(code)
        self._check_conda(code)
        refuse_missed(code, {*self.variables, *(CONDA_VARIABLES if self.has_conda else ())})

    def script_of(self, command: Sequence[str]) -> dict[str, bytes]:
        """Return the input under the name of a script, if the command runs it."""
        suffix = ".sh" if command[0].endswith("sh") else ".py"
        return {INPUT_NAME + suffix: self.input} if script_word(command) == INPUT_NAME else {}

    def applied_to(self, call: Call, files: UnitFiles, project: ProjectSource | None) -> Call:
        """Put the copies into a call's folder. Return its header, with the code after ``sh -c`` adapted."""
        if self.scripts:
            files.source = _with_copies(self, files.source, project)
        words = list(call.command)
        for at, word in enumerate(words):
            if _IS_CODE.search(" ".join(words[max(0, at - 6) : at])):
                words[at] = os.fsdecode(adapted(os.fsencode(word)))
        return msgspec.structs.replace(call, command=tuple(words), input_bytes=len(self.input))

    def _follow(self, code: dict[str, str]) -> None:
        """Add the scripts that the code names, and those that they name."""
        run: set[str] = set()
        folders = {""}
        waiting = list(code)
        for holder in waiting:
            folders.update([os.path.dirname(holder), *re.findall(r"\bcd +([\w./-]+)", code[holder])])  # noqa: PTH120
            may_run = holder in run or holder not in self.data or holder.endswith(_OTHER_CODE)
            for name, before in self._files_in(code[holder], folders):
                if name in run or len(code) > SCRIPTS_MAX:
                    continue
                is_script = name.endswith(SHELL_SUFFIXES) or b"#!" in _start_of(self.base / name, 5)
                is_run = bool(_IS_READ.search(before) or (is_script and _IS_STARTED.search(before)))
                # A further job, with an environment of its own, checks its scripts itself.
                is_run &= may_run and " --conda" not in before
                if not (is_run or (name not in code and (is_script or name.endswith(_OTHER_CODE)))):
                    continue
                content = _start_of(self.base / name)
                (run if is_run else self.data).add(name)
                if is_run and len(content) <= SCRIPT_BYTES_MAX and (copy := adapted(content)) != content:
                    self.scripts[name] = copy
                code[name] = code_of(content)
                waiting.append(name)
        self.data -= run

    def _files_in(self, text: str, folders: set[str]) -> Iterator[tuple[str, str]]:
        """Yield the files that a text may name from these folders, each with the start of its line."""
        # A script usually computes its own folder, as in "$(dirname "$0")/helper.sh".
        text = _COMPUTED_FOLDER.sub("", text).replace("\\\n", " ")
        found: dict[str, list[str]] = {}
        for word in SHELL_WORD.finditer(text):
            if word[0] not in found:
                paths: Iterable[str] = (os.path.join(self.base, folder, word[0]) for folder in folders)  # noqa: PTH118
                if word[0].endswith("*.sh"):
                    paths = (each for path in paths for each in glob.glob(path))  # noqa: PTH207
                found[word[0]] = [os.path.relpath(path, self.base) for path in filter(os.path.isfile, paths)]
            for name in found[word[0]]:
                yield name, text[max(0, word.start() - 200) : word.start()].rpartition("\n")[2]

    def _check_conda(self, code: dict[str, str]) -> None:
        used: dict[str, str] = {}
        for holder in code.keys() - self.data:
            names = [] if holder.endswith(".py") else activations(code[holder])
            if names and not self.has_conda:
                raise BadArgument(
                    f"{holder:.200} uses the conda environment {names[-1]!r:.80}, which other machines lack: "
                    "add --conda FILE, as from `conda env export --from-history`, or remove that line"
                )
            # Many scripts activate base only to load conda. A variable's value is checked when it is known.
            own = [name for at, name in enumerate(names) if name != "base" or set(names[:at]) - {"base"}]
            used |= {name: holder for name in own if not re.search("[$`{]", name)}
        if len(used) > 1:
            listed = " and ".join(f"{name!r:.80} ({used[name]:.200})" for name in sorted(used)[:2])
            raise BadArgument(
                f"the scripts use the conda environments {listed}, but a job has only that of --conda: merge "
                "them under one name, or give each step a job of its own"
            )


def require_file(base: Path, word: str) -> None:
    """Raise `BadArgument` if a script does not exist."""
    if not os.path.lexists(base / word):
        raise BadArgument(f"{word:.200} does not exist in {base}: correct the name, or go to its folder")


@lru_cache(4)
def _with_copies(
    check: CommandCheck, source: FolderSource | None, project: ProjectSource | None
) -> FolderSource | None:
    """Replace only the scripts that a call could read anyway. A sent file lies over the project view."""
    sent = {entry.path for entry in source.folder.entries} if source else set()
    copies = {}
    for name, copy in check.scripts.items():
        real = os.path.realpath(check.base / name)
        fact = project.fact(real) if project else None
        if escaped(sent_name(name)) in sent:
            copies[escaped(sent_name(name))] = copy
        elif project and fact and isinstance(project.disk.chunk(real, fact.version, 0), bytes):
            copies[escaped(sent_name(os.path.relpath(real, check.base)))] = copy
    return (source or SCRATCH).with_contents(copies, FOLDER_BYTES_MAX) if copies else source


def _start_of(path: Path, size: int = SCRIPT_BYTES_MAX + 1) -> bytes:
    """Return the first bytes of a file; none for anything else, since a pipe could block."""
    with suppress(OSError, ValueError):
        if path.is_file():
            with path.open("rb") as file:
                return file.read(size)
    return b""


def _check_syntax(path: str, data: bytes) -> None:
    # Python also runs a compiled file or an archive. A very long file is not read to its end.
    if b"\0" in data or len(data) > SCRIPT_BYTES_MAX:
        return
    try:
        with warnings.catch_warnings(action="ignore"), suppress(RecursionError, MemoryError):
            compile(data, path, "exec", dont_inherit=True)
    except (SyntaxError, ValueError) as error:
        raise BadArgument(f"{path:.200} has a syntax error, so nothing was sent: {error}") from None
