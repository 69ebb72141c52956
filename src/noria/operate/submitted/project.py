"""Reads the folder that ``noria job submit`` sends, and finds what its command needs."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Container, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import filterfalse
from pathlib import Path
from typing import Final

from noria.client.files.inputs.details import details_of
from noria.client.files.inputs.hidden import HiddenNames, is_hidden_entry
from noria.client.files.inputs.ignored import UNKNOWN
from noria.client.files.inputs.selection import FileRule
from noria.client.files.inputs.snapshot import RESERVED, hash_trees, source_of
from noria.client.files.inputs.trees import CACHE, LINK_LEAVES, Tree, amount_of, named_in, scan_project
from noria.client.files.inputs.withheld import IGNORE_FILE, UNLIST, WITHHELD_STAY
from noria.client.files.outside import OutsideNames
from noria.client.files.places import WHOLE, WrittenPlaces
from noria.functions.capture.origins import CannotTravel
from noria.hosting.services.client.packages import ChosenPackages, choose_packages
from noria.hosting.services.client.programs import ServiceCommand, ServiceCommandReader
from noria.hosting.version import CannotHost
from noria.jail.protocol.calls import FOLDER_BYTES_MAX
from noria.jail.usage import DEPTH_MAX
from noria.native.commands.checks import CODE_SUFFIXES, CONDA_VARIABLES, INPUT_NAME, CommandCheck, check_words
from noria.native.commands.sbatch import read_request
from noria.native.commands.shell_scripts import SHELL_SUFFIXES, adapted
from noria.native.commands.slurm_advice import SlurmLinesIgnored, lacks_index
from noria.native.commands.variables import missed_variables, parse_variables
from noria.native.conda import option as conda_option
from noria.native.conda.lock_files import LockedEnvironment
from noria.native.files.mirror import mirrored_folder
from noria.native.project.disk import ProjectDisk
from noria.operate.submitted.command import ScriptCommand, path_in, read_command
from noria.primitives.differences import NOTHING_ALLOWED, Allowed
from noria.primitives.errors import BadArgument, InvalidOption, bad_argument
from noria.work.files.manifest import InvalidFolder
from noria.work.files.source import FolderSource

CODE_BYTES_MAX: Final = 16 << 20
"""A larger file is data, and is not searched for imports."""
LEVELS_MAX: Final = DEPTH_MAX - 1
"""The host measures a script's files from the folder above the project."""
NAMES_SHOWN: Final = 8
RESUMES: Final = re.compile(rb"""\bresume\s*=(?!=)|["']resume["']\s*:|--output-dir\b""")
MAY_RESUME: Final = re.compile(rb"(?s)\A(?=.*noria).*(?:Executor|Pool|job\s+run)\b")
"""Matches code with calls that could be saved. The backend of joblib saves none."""
LEAVES_RUNNING: Final = re.compile(rb"(?m)^[^#\n]*[^&|>\n]&[ \t\r]*$(?!(?s:.*)\b(?:wait|kill)\b)")
BACKGROUND: Final = (
    "the script leaves a process in the background. The job waits for it, and pays for its core, while it "
    "computes or writes files: let the script end a monitor or a server that would go on for ever"
)
CONDA_SUFFIXES: Final = (".yml", ".yaml")
LOCK_SUFFIXES: Final = tuple(f".linux-{cpu}{gpu}.lock" for cpu in ("64", "aarch64") for gpu in ("", "-cuda"))
"""One of these follows the name of a conda environment's file in that of its lock."""
OWN_PYTHON: Final = (
    "a Python script keeps its own Python and wheels, so only the programs that it starts get the conda "
    "environment's Python. To run it with that one, put `env python` before it"
)
NO_RESUME: Final = (
    "the code seems to have no resume=: if its machine restarts, the script starts again from the top, and "
    'repeats and pays all its calls. Give its executors a folder, such as resume="sweep"'
)
NO_LEAVING: Final = (
    "a submitted script's calls end with it, so an executor's leave() fails there: read the results"
)
NO_SLURM: Final = (
    "has #SBATCH lines, which Noria ignores: it runs once, pays for one core, and has the --time-limit and "
    "--memory of `submit`. For an array, GPUs or more cores, use `noria job run --native --detach`"
)


@dataclass(frozen=True, slots=True)
class Project:
    """A folder as it will be sent, with the command that runs in it.

    Attributes
    ----------
    details
        The files' times and execute bits.
    program
        The program that the host itself must have; empty if Python or the packages bring it.
    conda, conda_variables
        The lock of the environment whose programs the script gets, and which `variables` come from its file.
    variables
        The environment variables that the script gets.
    input
        Its standard input.
    lines, warnings
        What the user should know before the folder leaves.
    """

    base: Path
    source: FolderSource
    details: bytes
    command: tuple[str, ...]
    program: str
    packages: tuple[str, ...]
    conda: tuple[str, ...]
    variables: dict[str, str] = field(repr=False)
    input: bytes = field(repr=False)
    lines: list[str]
    warnings: list[str]
    conda_variables: tuple[str, ...] = ()


def places_of(base: Path) -> WrittenPlaces:
    """Return the whole project as the place to which files return, or raise `BadArgument`."""
    try:
        mirrored_folder(base)
        return WrittenPlaces(
            [WHOLE], OutsideNames(base, is_native=True, mirror=True), is_native=True, mirror=True
        )
    except InvalidOption as error:
        problem = error.problem.removeprefix(f"names {WHOLE!r}, which ")
        raise BadArgument(f"the script's folder {base} {problem}") from error


def read_project(
    base: Path,
    argv: Sequence[str],
    files: Sequence[str],
    packages: Sequence[str],
    env: Sequence[str] = (),
    conda: str | None = None,
    allowed: Allowed = NOTHING_ALLOWED,
    standard_input: bytes = b"",
) -> Project:
    """List and hash the real folder `base`. `files` names what would otherwise stay or be refused.

    The file `conda` gets its lock first, so that the script's own executors find it.

    Raises
    ------
    BadArgument
        If the folder holds a key or is too large, or if the command cannot work on a member.
    SlurmLinesIgnored
        If the script is that of a Slurm array, and gets no index.
    """
    places_of(base)
    check_words(argv, base)
    variables = parse_variables(env)
    environment = LockedEnvironment() if conda is None else _lock(conda)
    stated = dict(environment.call_variables(base, is_absolute=True))
    conda_variables = tuple(sorted(stated.keys() - variables.keys()))
    variables = stated | variables
    files = [*files, *environment.files(base)]
    try:
        tree = _list(base, files)
        if _lock_rules(argv, tree):
            tree = _list(base, files)
        hash_trees([tree], lambda _done, _total: None)
        source = source_of({"": tree}, FOLDER_BYTES_MAX)
    except CannotTravel as error:
        remedy = "name it in --files" if error.reason == LINK_LEAVES else error.remedy
        remedy = remedy.replace("files=", "--files")
        other = "" if error.reason.startswith(UNKNOWN) or remedy == UNLIST else "; or list it in .gitignore"
        raise BadArgument(f"cannot send {error.what}: {error.reason}. Remedy: {remedy}{other}") from error
    if argv[0].endswith(CODE_SUFFIXES) and _is_ignored(tree, f"/{path_in(base, argv[0])}"):
        raise BadArgument(f"git ignores {argv[0]}: send it with --files {argv[0]}")
    code = _code_of(tree, {path_in(base, word) for word in argv[:2]})
    command = read_command(base, argv, code)
    check = CommandCheck(base, variables, bool(environment.lock), standard_input)
    check.run(command.words, is_own_python=True)
    copies = _script_copies(code, check)
    if command.script == INPUT_NAME:
        code[INPUT_NAME] = standard_input
    if command.script and lacks_index(code[command.script].decode(errors="replace"), variables):
        allowed.check(SlurmLinesIgnored, f"{command.script} {NO_SLURM}")
    needs, chosen = _needs_of(base, code, command, packages)
    program, *arguments = command.words
    # Python looks for modules beside the script.
    folder = posixpath.dirname(command.script)
    modules = {posixpath.join(folder, name): data for name, data in chosen.files.items()}
    modules = {name: data for name, data in modules.items() if f"/{name}" not in tree.files}
    warnings = [line.removeprefix("warning: ") for line in [*chosen.lines, needs.warning] if _warns(line)]
    warnings += _code_warnings(
        {**chosen.files, **code}, command, {*variables, *(CONDA_VARIABLES if conda else ())}
    )
    if program == "python" and any(re.search("/python-[0-9]", line) for line in environment.lock):
        warnings.append(OWN_PYTHON)
    with bad_argument(InvalidFolder, prefix="cannot add your modules to the folder: "):
        source = source.with_contents(modules | copies | _withholding(base, tree), FOLDER_BYTES_MAX)
    return Project(
        base=base,
        source=source,
        details=details_of({"": tree}),
        command=("python3" if program == "python" else program, *arguments),
        program=program if needs.is_foreign and "/" not in program else "",
        packages=chosen.pins,
        conda=environment.lock,
        conda_variables=conda_variables,
        variables=variables,
        input=check.input,
        lines=[
            *_describe(base, tree, sorted(copies), check.input),
            *(line for line in chosen.lines if not _warns(line)),
        ],
        warnings=warnings,
    )


def some_names(names: Sequence[str]) -> str:
    """Return the first few names, and the number of the others."""
    more = f" and {len(names) - NAMES_SHOWN:,} more" if len(names) > NAMES_SHOWN else ""
    return ", ".join(name[:200] for name in names[:NAMES_SHOWN]) + more


def _lock(name: str) -> LockedEnvironment:
    if not name:
        raise BadArgument("--conda names no file: name one, or remove the option")
    try:
        return conda_option.CondaLocks().environment(conda_option.source_of(name))
    except InvalidOption as error:
        raise BadArgument(error.for_flag()) from None


def _lock_rules(argv: Sequence[str], tree: Tree) -> bool:
    """Lock the environments of Snakemake's rules, since a script cannot solve. Return whether any exist."""
    names = rule_environments(argv, _code_of(tree, ())) if starts_snakemake(argv) else []
    for name in names:
        _lock(name)
    return bool(names)


def _warns(line: str) -> bool:
    return line.startswith("warning: ")


def _needs_of(
    base: Path, code: Mapping[str, bytes], command: ScriptCommand, packages: Sequence[str]
) -> tuple[ServiceCommand, ChosenPackages]:
    """Find the command's program and packages, as for a service."""
    with bad_argument(CannotHost):
        words = (command.words[0], INPUT_NAME) if command.script == INPUT_NAME else command.words
        needs = ServiceCommandReader(code).analyse(words)
        code = {**imports_as_python(snakefiles_of(command.words, code)), **code}
        if command.script and command.words[0] == "python":
            # Only a file with this suffix is searched for imports.
            name = command.script.removesuffix(".py") + ".py"
            code = {name: code[command.script], **code}
            needs.scripts.add(name)
        return needs, choose_packages(base, code, [needs], packages, has_noria=True)


def _code_warnings(code: Mapping[str, bytes], command: ScriptCommand, variables: Container[str]) -> list[str]:
    """Say what would go otherwise than at home."""
    texts = {**code, "the command": " ".join(command.words).encode()}
    warnings = []
    if missed := missed_variables(texts, variables):
        warnings.append(
            f"the code names variables that are set here, but that the script does not get: "
            f"{some_names(missed)}. Send each that it needs, as with --env {missed[0]}"
        )
    if command.script and read_request(code[command.script].decode(errors="replace")) is not None:
        warnings.append(f"{command.script} {NO_SLURM}")
    if command.words[0].endswith("sh") and LEAVES_RUNNING.search(texts[command.script or "the command"]):
        warnings.append(BACKGROUND)
    if any(map(MAY_RESUME.match, texts.values())) and not any(map(RESUMES.search, texts.values())):
        warnings.append(NO_RESUME)
    if any(b"detach" in text and b".leave(" in text for text in code.values()):
        warnings.append(NO_LEAVING)
    return warnings


def _list(base: Path, files: Sequence[str]) -> Tree:
    """Return the files to send."""
    with bad_argument(ValueError, prefix="--files: "):
        hidden = HiddenNames(filter(is_hidden_entry, files))
    with bad_argument(ValueError):
        rule = FileRule(base, named_in(base, filterfalse(is_hidden_entry, files)), levels_max=LEVELS_MAX)
    for name in sorted(str(path.relative_to(base)) for path in rule.named - {base}):
        if "/." in f"/{name}":
            raise BadArgument(
                f"--files names the hidden {name!r:.80}: write hidden://NAME to send such a file"
            )

    def is_cache(real: str) -> bool:
        return real.endswith(f"/{CACHE}")

    tree = scan_project(base, rule, FOLDER_BYTES_MAX, is_cache, hidden)
    # A script cannot solve, so a conda environment's lock goes wherever its file does.
    locks = (
        name + suffix for name in tree.files if name.endswith(CONDA_SUFFIXES) for suffix in LOCK_SUFFIXES
    )
    if unsent := frozenset(
        filter(Path.is_file, (base / name[1:] for name in locks if name not in tree.files))
    ):
        tree = scan_project(base, replace(rule, keeps=unsent), FOLDER_BYTES_MAX, is_cache, hidden)
    if taken := {name.split("/")[1] for name in tree.files}.intersection(RESERVED):
        raise BadArgument(f"a jail uses the name {min(taken)!r} itself: rename it, or list it in .gitignore")
    return tree


def _is_ignored(tree: Tree, name: str) -> bool:
    return name not in tree.files and any(f"{name}/".startswith(f"{each}/") for each in tree.ignored)


def _code_of(tree: Tree, named: Container[str]) -> dict[str, bytes]:
    """Return all files by their paths, but only the code and the `named` ones with their contents."""
    code = {}
    for name, file in tree.files.items():
        path = name.removeprefix("/")
        is_code = path.endswith(CODE_SUFFIXES + SNAKEFILE_SUFFIXES) or path in named
        if file.version is not None:
            code[path] = Path(file.real).read_bytes() if is_code and file.size <= CODE_BYTES_MAX else b""
    return code


def _withholding(base: Path, tree: Tree) -> dict[str, bytes]:
    """Return the list by which the host withholds from the script's calls what this machine would."""
    folders = {base, *base.parents, *(base / name[1:] for name in tree.details if name.endswith("/"))}
    if not any(os.path.lexists(folder / IGNORE_FILE) for folder in folders):
        return {}
    own = b""
    with suppress(OSError):
        own = (base / IGNORE_FILE).read_bytes() if (base / IGNORE_FILE).is_file() else b""
    # The host gets a link's target under the link's name, by which it would serve it.
    disk = ProjectDisk(base)
    paths = ((name, (f"{base}{name.rstrip('/')}", file.real)) for name, file in tree.files.items())
    names = (name for name, both in paths if [*map(disk.standing, both)] == ["served", "withheld"])
    patterns = (re.sub(r"([][*?\\ ])", r"\\\1", name).replace("\n", "?") for name in names)
    return {IGNORE_FILE: b"\n".join([own, *map(str.encode, patterns), b""])}


def _script_copies(code: Mapping[str, bytes], check: CommandCheck) -> dict[str, bytes]:
    """Return the sent scripts that need adapting. Code may also run one whose name it computes."""
    names = (name for name in code.keys() - check.data if name.endswith(SHELL_SUFFIXES))
    copies = {name: copy for name in names if (copy := adapted(code[name])) != code[name]}
    return copies | {name: copy for name, copy in check.scripts.items() if name in code}


def _describe(base: Path, tree: Tree, copies: Sequence[str], data: bytes) -> list[str]:
    sizes: dict[str, int] = {}
    for name, file in tree.files.items():
        top, slash, _ = name.removeprefix("/").partition("/")
        sizes[top + slash] = sizes.get(top + slash, 0) + file.size
    largest_first = sorted(sizes, key=lambda name: (-sizes[name], name))
    lines = [f"sending {base} ({amount_of([tree])}): {some_names(largest_first)}"]
    if data:
        lines.append(f"sending {len(data):,} bytes of standard input")
    if copies:
        lines.append(
            f"only the sent copies have their line ends or conda lines adapted: {some_names(copies)}"
        )
    if left_out := sorted(name[1:] for name in (*tree.ignored, *tree.environments)):
        lines.append(
            f"ignored files and environments stay here, unless --files names them: {some_names(left_out)}"
        )
    if tree.withheld:
        lines.append(WITHHELD_STAY.format(some_names(sorted(name[1:] for name in tree.withheld))))
    if hidden := sorted(name.removeprefix("./") for name in tree.hidden):
        lines.append(f"hidden files stay here: {some_names(hidden)}")
    return lines


# What a submitted Snakemake needs: the packages that its Snakefiles import, and locks for their rules.


SNAKEFILE_SUFFIXES: Final = ("Snakefile", "snakefile", ".smk")
IMPORT: Final = re.compile(rb"^[ \t]*(?:from|import) (\w+)", re.MULTILINE)
ENVIRONMENT: Final = re.compile(rb"""^[ \t]+conda:\s*["']([^"'{}\n]+\.ya?ml)["']""", re.MULTILINE)
PIN_SUFFIX: Final = ".linux-64.pin.txt"


def starts_snakemake(words: Sequence[str]) -> bool:
    """Return whether a command is ``snakemake`` or ``python -m snakemake``."""
    return words[0] == "snakemake" or tuple(words[1:3]) == ("-m", "snakemake")


def snakefiles_of(words: Sequence[str], code: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the project's Snakefiles if a command starts Snakemake."""
    if not starts_snakemake(words):
        return {}
    return {path: text for path, text in code.items() if path.endswith(SNAKEFILE_SUFFIXES)}


def imports_as_python(snakefiles: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return a Python file with the imports of each Snakefile, which itself is no Python."""
    return {
        f"{path}.py": b"".join(b"import %s\n" % name for name in IMPORT.findall(text))
        for path, text in snakefiles.items()
    }


def rule_environments(words: Sequence[str], code: Mapping[str, bytes]) -> list[str]:
    """Return the environment files that a command or its rules name literally, or their pin files."""
    common = re.findall(r"\0--noria-conda[\0=]([^\0]+)", "\0".join(words))
    has_own = any(word.endswith("conda") and word not in ("--conda", "--noria-conda") for word in words)
    paths = {
        posixpath.normpath(posixpath.join(posixpath.dirname(path), name.decode(errors="replace")))
        for path, text in snakefiles_of(words, code).items()
        for name in ENVIRONMENT.findall(text)
        if has_own
    }
    paths.update(map(posixpath.normpath, common))
    pins = {path: posixpath.splitext(path)[0] + PIN_SUFFIX for path in paths & code.keys()}
    return sorted(pin if pin in code else path for path, pin in pins.items())
