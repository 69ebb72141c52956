"""Makes a service's version from a folder and a command, and refuses what cannot work."""

from __future__ import annotations

import os
import warnings
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from pathlib import Path
from typing import Final

from msgspec import UNSET

from noria.client.files.inputs.selection import FileRule, secret_in
from noria.client.files.inputs.withheld import WithheldPaths
from noria.hosting.client.first_version import Say
from noria.hosting.client.kept_options import NOTHING_KEPT, KeptOptions
from noria.hosting.client.packing import (
    MODULES,
    OwnFiles,
    about_files,
    chunked,
    encode_settings,
    read_folder,
    read_variables,
    rule_for,
)
from noria.hosting.services.binaries import BINARIES_MAX, Binary
from noria.hosting.services.client.node_imports import npm_command
from noria.hosting.services.client.node_modules import choose_node_modules
from noria.hosting.services.client.packages import choose_packages
from noria.hosting.services.client.programs import (
    ServiceCommand,
    ServiceCommandReader,
    commands_in,
    gives_shell,
    own_path,
    split,
)
from noria.hosting.services.settings import (
    EVERY_SECONDS_MIN,
    SCHEDULES_MAX,
    SENT_PACKAGES,
    SERVICE,
    Schedule,
    ServiceSettings,
    Visitors,
)
from noria.hosting.version import CHUNK_BYTES, FILES, OPTIONS, SETTINGS, CannotHost, Settings
from noria.jail.connections.destinations import InvalidDestination, parse_destinations
from noria.jail.protocol.calls import InvalidCall, check_env
from noria.native.functions import PYTHON
from noria.work.files.manifest import Folder
from noria.work.units.ids import BlobId

STREAMLIT_SETTINGS: Final = ".streamlit/config.toml"
BUILDS: Final = ("build", "dist", "public", "staticfiles")
"""Where the usual tools put their output. Git does not tell a build from other ignored files."""
SCRIPT_SUFFIXES: Final = (".js", ".cjs", ".mjs", ".py")


@dataclass(frozen=True, slots=True)
class ServiceOptions:
    """The owner's options for a service. An update keeps omitted ones, except `schedules` and `connect`.

    `packages` is the option of native calls. Each of `schedules` has seconds and a command line.
    `check` is a path that the new version must answer with a status below 400. Without `node_modules`,
    that folder is sent if a command runs Node. `connect` names the destinations that the service may reach.
    With `fast_writes`, no response waits for a copy of the data.
    """

    command: Sequence[str]
    visitors: Visitors | None = None
    port: int | None = None
    cores: int | None = None
    memory_bytes: int | None = None
    packages: Sequence[str] = ()
    schedules: Sequence[tuple[int, str]] = ()
    check: str = ""
    node_modules: bool | None = None
    connect: str | Sequence[str] = ()
    fast_writes: bool = False

    @property
    def given(self) -> KeptOptions:
        """The options that later versions keep."""
        packages = tuple(self.packages) or None
        return KeptOptions(
            self.cores,
            self.memory_bytes,
            self.port,
            self.check or None,
            packages,
            self.node_modules,
            fast_writes=self.fast_writes or None,
        )


@dataclass(frozen=True, slots=True)
class PackedService:
    """A service's version, ready to upload. `lines` tell the owner what it holds and leaves out.

    Attributes
    ----------
    visitors
        Those that the owner has named. `settings` have the default in their place.
    foreign
        The commands whose programs the hosts themselves must have.
    gives_shell
        Whether a visitor can run any code.
    binaries
        The compiled files about which the hosts are asked.
    """

    version: Folder
    chunks: Mapping[BlobId, bytes]
    settings: ServiceSettings
    visitors: Visitors | None
    foreign: tuple[tuple[str, ...], ...]
    gives_shell: bool
    lines: list[str]
    binaries: tuple[Binary, ...] = ()


def pack_service(
    folder: Path,
    wishes: ServiceOptions,
    env_file: Path | None = None,
    kept: KeptOptions = NOTHING_KEPT,
    *,
    named: Sequence[str] = (),
    sends_ignored: bool = False,
) -> PackedService:
    """Pack a folder, with the versions of this environment's packages. Raise `CannotHost`.

    See `rule_for` for the last two options.
    """
    # These folders have a reader of their own.
    modules_named = [name for name in named if Path(name).name == MODULES]
    if modules_named:
        wishes = replace(wishes, node_modules=True)
    rule = rule_for(folder, set(named).difference(modules_named), sends_ignored=sends_ignored)
    options = wishes.given.over(kept)
    variables = read_variables(env_file) if env_file else {}
    try:
        check_env(tuple(sorted(variables.items())))
    except InvalidCall as error:
        raise CannotHost(f"{env_file}: {error}") from None
    if len(wishes.schedules) > SCHEDULES_MAX or any(each < EVERY_SECONDS_MIN for each, _ in wishes.schedules):
        raise CannotHost(
            f"--every takes at most {SCHEDULES_MAX} commands, with periods of {EVERY_SECONDS_MIN} s or more"
        )
    destinations = _destinations_of(wishes, options.port)
    written = [wishes.command, *(split(line) for _, line in wishes.schedules)]
    found = _with_hidden_settings(folder, _read_with_builds(folder, rule, written))
    own = found.files
    commands = [each for words in written for each in commands_in(words, own)]
    modules = choose_node_modules(folder, own, found.left_out, commands, options.node_modules)
    found.left_out = [name for name in found.left_out if name not in modules.folders]
    programs = ServiceCommandReader(own | modules.files)
    server, *scheduled = map(programs.read, written)
    programs.check_scripts(npm_command(server.words, own))
    with warnings.catch_warnings(record=True) as remarks:
        warnings.simplefilter("always")
        chosen = choose_packages(folder, own, [server, *scheduled], options.packages or ())

    def command(program: ServiceCommand) -> tuple[str, ...]:
        """Call a sent package's function, because only an installer makes its program."""
        point = programs.entry_points.get(program.words[0])
        top = point.module.partition(".")[0] if point else ""
        if point is None or not (top in chosen.sent or f"{top}.py" in own or f"{top}/__init__.py" in own):
            return program.words
        code = f"import sys, pkgutil; sys.exit(pkgutil.resolve_name('{point.module}:{point.attr}')())"
        return "python", "-c", code, *program.words[1:]

    periods = (seconds for seconds, _ in wishes.schedules)
    settings = ServiceSettings(
        command=command(server),
        python=PYTHON,
        packages=chosen.pins,
        port=options.port or 0,
        visitors=wishes.visitors or "members",
        cores=options.cores or 1,
        memory_bytes=options.memory_bytes or 1 << 30,
        schedules=tuple(map(Schedule, periods, map(command, scheduled))),
        connect=destinations or UNSET,
        fast_writes=options.fast_writes or UNSET,
    )
    files = {FILES + name: data for name, data in (own | modules.files).items()}
    files |= {f"{FILES}{SENT_PACKAGES}/{name}": data for name, data in chosen.files.items()}
    files |= {SETTINGS: encode_settings(Settings("native", "", variables)), SERVICE: settings.encode()}
    files[OPTIONS] = options.encode()
    version, chunks = chunked(files)
    lines = [f"a native service for Python {PYTHON}, {version.size / 2**20:.1f} MiB"]
    lines += [*about_files(found, variables), *modules.lines, *chosen.lines]
    if destinations:
        lines.append(f"it may connect to {', '.join(destinations)}")
    lines += dict.fromkeys(f"warning: {each.message}" for each in remarks)
    lines += [each.warning for each in (server, *scheduled) if each.warning]
    foreign = tuple(each.words for each in (server, *scheduled) if each.is_foreign)
    lines += [
        f"warning: {first} means a program of the hosts; for your own file, write ./{first}"
        for first, *_ in foreign
        if "/" not in first and first in own
    ]
    binaries = [*(each.binary for each in (server, *scheduled) if each.binary), *modules.binaries]
    is_shell = gives_shell(server.words, own)
    return PackedService(
        version,
        chunks,
        settings,
        wishes.visitors,
        foreign,
        is_shell,
        lines,
        tuple(binaries[:BINARIES_MAX]),
    )


def warn_of_omissions(present: ServiceSettings | None, new: ServiceSettings, report: Say) -> None:
    """Name the options that an update loses, because the owner has not repeated them."""
    if present and present.schedules and not new.schedules:
        report("warning: the scheduled commands end with this version, unless you repeat --every")
    if present and present.destinations and not new.destinations:
        report("warning: this version can open no outgoing connections, unless you repeat --connect")


def _destinations_of(wishes: ServiceOptions, port: int | None) -> tuple[str, ...]:
    """Return the canonical entries of `connect`, or raise `CannotHost`."""
    try:
        destinations = parse_destinations(wishes.connect)
    except InvalidDestination as error:
        raise CannotHost(f"--connect: {error}") from None
    for each in destinations:
        # The host's relay listens on every listed port inside the jail.
        if each.port == port:
            raise CannotHost(
                f"the server cannot listen on port {each.port}, because --connect uses it for {each}: "
                "give the server another --port"
            )
    return tuple(map(str, destinations))


def _read_with_builds(folder: Path, rule: FileRule, written: Sequence[Sequence[str]]) -> OwnFiles:
    """Read a service's folder with its builds: the ignored `BUILDS`, and what its commands name."""
    real = folder.resolve()
    while True:
        own = read_folder(folder, rule)
        lines = (line for words in written for line in commands_in(words, own.files))
        commands = (each for line in lines for each in commands_in(npm_command(line, own.files), own.files))
        paths = {path for words in commands for path in _paths_in(words, real)}
        builds = {name for name in own.ignored if Path(name).name in BUILDS and (real / name).is_dir()}
        for path in paths - own.files.keys():
            top = next((name for name in own.ignored if f"{path}/".startswith(f"{name}/")), None)
            if top and "/." not in path and MODULES not in path.split("/"):
                # A script loads its neighbours, but a compiled program lies among the compiler's leftovers.
                builds.add(top if path.endswith(SCRIPT_SUFFIXES) else path)
        keeps = rule.keeps.union(real / name for name in builds)
        # A kept script may name further paths.
        if keeps == rule.keeps:
            return own
        rule = replace(rule, keeps=keeps)


def _paths_in(words: Sequence[str], folder: Path) -> Iterator[str]:
    """Yield the existing paths among a command's words. A bare word, such as ``run``, means no folder."""
    for before, word in pairwise(["", *words]):
        path = own_path(word.rpartition("=")[2])
        may_be_folder = "/" in word or "=" in word or before.startswith("-")
        if os.path.isfile(folder / path) or (may_be_folder and os.path.isdir(folder / path)):  # noqa: PTH112, PTH113
            yield path


def _with_hidden_settings(folder: Path, own: OwnFiles) -> OwnFiles:
    """Add Streamlit's settings, but not the secrets beside them."""
    file = folder / STREAMLIT_SETTINGS
    hidden = file.parent.name
    if hidden not in own.left_out or file.is_symlink() or file.parent.is_symlink() or not file.is_file():
        return own
    if WithheldPaths(folder.resolve()).list_of(str(file.resolve())):
        return own
    try:
        others = [f"{hidden}/{each.name}" for each in file.parent.iterdir() if each != file]
        data = file.read_bytes()
    except OSError as error:
        raise CannotHost(f"cannot send {file}: {error.strerror}; make it readable") from error
    if secret := secret_in(str(file), data):
        raise CannotHost(f"cannot send {file}: it seems to hold {secret}; move that to --env-file")
    left_out = sorted({*own.left_out, *others} - {hidden})
    return replace(own, files=own.files | {STREAMLIT_SETTINGS: data}, left_out=left_out)


def with_settings(
    version: Folder, chunks: Mapping[BlobId, bytes], settings: ServiceSettings
) -> tuple[Folder, dict[BlobId, bytes]]:
    """Return a version with other settings, and `chunks` with theirs."""
    return with_file(version, chunks, SERVICE, settings.encode())


def with_file(
    version: Folder, chunks: Mapping[BlobId, bytes], path: str, data: bytes
) -> tuple[Folder, dict[BlobId, bytes]]:
    """Return a version in which one file has other content, and `chunks` with that."""
    file, added = chunked({path: data})
    entries = [entry for entry in version.entries if entry.path != path]
    return Folder([*entries, *file.entries], CHUNK_BYTES, version.salt), {**chunks, **added}
