"""Refuse a Slurm array without its index, and name the options that replace a script's other directives."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from itertools import islice
from pathlib import Path
from typing import Final

from noria.client.files.unit_files import UnitFiles
from noria.jail.folder import WORK
from noria.jail.protocol.calls import Call
from noria.native.commands.sbatch import SlurmRequest, read_request
from noria.native.commands.scripts import SHELL_WORD
from noria.primitives.errors import Error
from noria.primitives.system.descriptors import borrowed_file
from noria.primitives.text import one_line
from noria.primitives.voice import warn
from noria.work.carried.lookup_guest import sent_name
from noria.work.files.manifest import Entry, Folder
from noria.work.files.source import ChunkUnavailable

SCRIPT_BYTES_MAX: Final = 128 << 10
"""Larger files are taken for data. The limit keeps the search cheap for commands that name their inputs."""
NAMED_MAX: Final = 8
"""The most files of one command that are read, and the most variables or commands that a warning lists."""
INDEX: Final = "SLURM_ARRAY_TASK_ID"
_COMMENT: Final = re.compile(r"^[ \t]*#.*", re.MULTILINE)
_VARIABLE: Final = re.compile(r"\bSLURM_[A-Z_]{1,40}\b")
_ENVIRONMENT: Final = re.compile(r"\b(?:module (?:load|add)|(?:conda|mamba|micromamba|source) activate)\b")


class SlurmLinesIgnored(Error, UserWarning):
    """A command's script has ``#SBATCH`` lines, which have no effect on a native call."""


def check_slurm_scripts(call: Call, files: UnitFiles, base: Path, *, is_command_line: bool) -> None:
    """Warn once of each batch script that a command names. Its relative paths begin at `base`.

    Raises
    ------
    SlurmLinesIgnored
        If a script is an array's, and the command gives it no index.
    """
    if SlurmLinesIgnored.__name__ in files.allowed:
        return
    for name, script in islice(_named_scripts(call, files, base), NAMED_MAX):
        if advice := advice_for(script, call, is_command_line=is_command_line):
            message = f"{one_line(name)} {advice}"
            if lacks_index(script, _given(call)):
                files.allowed.check(SlurmLinesIgnored, message.removesuffix("."))
            if files.told.claim((SlurmLinesIgnored, hash(script))):
                warn(message, SlurmLinesIgnored, may_raise=False)


def lacks_index(script: str, given: Collection[str]) -> bool:
    """Return whether a batch script would run as an array's task without an index, given these variables."""
    request = read_request(script)
    code = _COMMENT.sub("", script)
    if request is None or INDEX in given or re.search(rf"\b{INDEX}=", code):
        return False
    # The array may come from sbatch's command line. A script with a default also runs without one.
    return bool(request.array or re.search(rf"{INDEX}(?!:?[-=+])", code))


def _named_scripts(call: Call, files: UnitFiles, base: Path) -> Iterator[tuple[str, str]]:
    """Yield the names and texts of the small files that a command names, and that its call can read."""
    small = _small_files(files.source.folder) if files.source else {}
    # A shell's command, as after ``sh -c``, names files too.
    words = (word for whole in call.command for word in (whole, *SHELL_WORD.findall(whole)))
    for name in dict.fromkeys(map(posixpath.normpath, words)):
        # The call reports a file that has changed or cannot be read.
        with suppress(ChunkUnavailable, OSError, ValueError):
            if files.source and (entry := small.get(sent_name(name))):
                yield name, b"".join(map(files.source.read, entry.chunks)).decode(errors="replace")
            elif files.roots and (path := base / name).is_file() and path.stat().st_size <= SCRIPT_BYTES_MAX:
                with borrowed_file(str(path)) as file:
                    data = file.read(SCRIPT_BYTES_MAX)
                yield name, data.decode(errors="replace")


def _given(call: Call) -> set[str]:
    return {*dict(call.env), *_VARIABLE.findall(" ".join(call.command))}


def advice_for(script: str, call: Call, *, is_command_line: bool) -> str:
    """Return the warning that follows a script's name; empty unless it has ``#SBATCH`` lines."""
    request = read_request(script)
    if request is None:
        return ""
    code = _COMMENT.sub("", script)
    sentences = ["has #SBATCH lines, which Noria ignores."]
    if options := _options(request):
        if is_command_line:
            listed = " ".join(f"--{name.replace('_', '-')} {value}" for name, value in options.items())
        else:
            listed = ", ".join(f"{name}={value!r}" for name, value in options.items())
        sentences.append(f"The equivalent options are `{listed}`.")
    if request.nodes > 1:
        sentences.append(f"A call has one machine, not {request.nodes:,}.")
    sentences += _variable_advice(request, code, call, is_command_line)
    if re.search(r"\bsrun\b", code):
        sentences.append("Remove `srun`, and start the program directly.")
    # On the command line, a script can activate the environment of --conda.
    found = dict.fromkeys(_ENVIRONMENT.findall(code))
    if commands := [one for one in found if not (is_command_line and call.conda and "activate" in one)]:
        listed = " and ".join(f"`{command}`" for command in commands)
        option = "--packages" if is_command_line else "packages="
        sentences.append(
            f"A call has no {listed}, so the script would go on with the machine's own programs: name Python "
            f"packages in {option}, and ask the miners' owners to offer other programs with --native-path."
        )
    return " ".join(sentences)


def _options(request: SlurmRequest) -> dict[str, int | str]:
    """Return the keywords of `NativeExecutor` for a request. The command line has the same names."""
    size = request.mebibytes
    minutes = request.minutes
    options: dict[str, int | str] = {
        "cores_per_call": request.cores,
        "memory": size and (f"{size}MiB" if size % 1024 else f"{size // 1024}GiB"),
        "time_limit": minutes and (f"{minutes}min" if minutes % 60 else f"{minutes // 60}h"),
        "gpus": request.gpus,
        "signal": request.signal,
    }
    return {name: value for name, value in options.items() if value}


def _variable_advice(request: SlurmRequest, code: str, call: Call, is_command_line: bool) -> Iterator[str]:
    """Say how to set those of Slurm's variables that the script needs and the call lacks."""
    given = _given(call)
    needed = [INDEX] if request.array else []
    unset = [name for name in dict.fromkeys([*needed, *_VARIABLE.findall(code)]) if name not in given]
    known = {
        INDEX: "{}" if is_command_line else "{index}",
        "SLURM_CPUS_PER_TASK": str(request.cpus_per_task or 1),
        "SLURM_SUBMIT_DIR": WORK,
    }
    if settings := [f"{name}={known[name]}" for name in unset if name in known]:
        quoted = (f'f"{one}"' if "{" in one else f'"{one}"' for one in settings)
        start = " ".join(["env", *settings]) if is_command_line else ", ".join(['"env"', *quoted])
        yield f"Slurm's variables are not set: begin the command with `{start}`."
    if INDEX in unset:
        indices = f"the array {request.array[:60]}" if request.array else "the array"
        how = "Give --map a file with a line" if is_command_line else "Submit one command"
        yield f"{how} for each index of {indices}."
    if others := [name for name in unset if name not in known]:
        yield f"The script also reads {', '.join(others[:NAMED_MAX])}, which Noria does not set."


@lru_cache(4)
def _small_files(folder: Folder) -> Mapping[str, Entry]:
    return {entry.path: entry for entry in folder.entries if 0 < entry.size <= SCRIPT_BYTES_MAX}
