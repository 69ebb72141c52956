"""The ``[[batch]]`` tables, each of which describes one kind of batch job."""

from __future__ import annotations

import difflib
import re
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass, field
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from noria.cluster.jobqueue.options import RefusedOption, request_of
from noria.cluster.jobqueue.systems import SYSTEMS
from noria.cluster.tickets import CORES_MAX
from noria.jail.connections.destinations import AllowList, InvalidDestination
from noria.primitives.decoding import decode_text
from noria.primitives.errors import BadArgument
from noria.primitives.hashes import blake3
from noria.primitives.internet.http_proxy import InvalidProxy, parse_proxy
from noria.primitives.sizes import BYTE_UNITS, quantity
from noria.primitives.system import require_linux
from noria.primitives.text import one_line
from noria.primitives.times import DAY_SECONDS, duration_seconds

JAILLESS_MAX: Final = 3
"""So many agents without a jail show that a profile's nodes have none. Fewer may have met a faulty node."""
FILE_BYTES_MAX: Final = 1 << 20
PROFILES_MAX: Final = 16
MEMORY_BYTES_MIN: Final = 1 << 30
SECONDS_MAX: Final = 365 * DAY_SECONDS
START_SECONDS: Final = 120
"""The part of an allocation that is set aside for ``setup``, and for the agent to join and to leave."""
_OWN_FLAGS: Final = (
    "--ticket",
    "--name",
    "--cores",
    "--memory",
    "--lifetime",
    "--idle-exit",
    "--native",
    "--gpus",
)
_FLAG_SETTINGS: Final = {"--native-connect": "connect", "--native-proxy": "proxy"}


class InvalidProfile(BadArgument):
    """The settings for batch systems cannot be used."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Profile:
    """One checked table. ``docs/operate/batch-systems.md`` explains each setting."""

    name: str
    system: str
    cores: int
    memory_bytes: int
    seconds: int
    jobs_max: int
    gpus: int = 0
    gpu_memory_bytes: int = 0
    native: bool = False
    hours_per_day: float | None = None
    options: tuple[str, ...] = ()
    setup: str = ""
    command: tuple[str, ...] = ()
    agent_options: tuple[str, ...] = ()
    folder: Path | None = None
    host: str | None = None
    wait_seconds: int = 10
    poll_seconds: int = 60
    idle_seconds: int = 300
    connect: AllowList = field(default_factory=AllowList, repr=False)
    proxy: str = field(default="", repr=False)

    @property
    def connections_digest(self) -> str:
        """A hash of `connect` and `proxy`; empty without them. Every hash of the `repr` must add it.

        The `repr` omits both, so that it shows no password, and other tables keep their stored hashes.
        """
        return blake3(ascii((str(self.connect), self.proxy)).encode()).hex() if self.connect else ""

    @property
    def work_seconds(self) -> int:
        """The time that a new agent has left for work."""
        return max(self.seconds - START_SECONDS, 0)

    def fits(
        self, cores: int, memory_bytes: int, seconds: float = 0, gpus: int = 0, gpu_memory_bytes: int = 0
    ) -> bool:
        """Return whether one job is large and long enough."""
        return (
            cores <= self.cores
            and memory_bytes <= self.memory_bytes
            and seconds <= self.work_seconds
            and gpus <= self.gpus
            and gpu_memory_bytes <= self.gpu_memory_bytes
        )


class _ProfileTable(msgspec.Struct, kw_only=True):
    """A ``[[batch]]`` table as the operator has written it, before sizes and times are parsed."""

    system: str
    cores: Annotated[int, msgspec.Meta(ge=1, le=CORES_MAX)]
    memory: Any
    time: Any
    jobs_max: Annotated[int, msgspec.Meta(ge=1, le=CORES_MAX)]
    name: str | None = None
    gpus: Annotated[int, msgspec.Meta(ge=0, le=16)] = 0
    gpu_memory: Any = None
    native: bool = False
    hours_per_day: Annotated[float, msgspec.Meta(gt=0, le=1e9)] | None = None
    options: tuple[str, ...] = ()
    setup: str = ""
    command: tuple[str, ...] = ()
    agent_options: tuple[str, ...] = ()
    folder: str | None = None
    host: str | None = None
    wait: Any = "10s"
    poll: Any = "1m"
    idle: Any = "5m"
    connect: str | tuple[str, ...] = ()
    proxy: str = ""


def require_parsl() -> None:
    """Raise `InvalidProfile` if the extra is not installed, or `NeedsLinux`."""
    require_linux("a batch system")
    if find_spec("parsl") is None:
        raise InvalidProfile("batch systems need Parsl: run `pip install '.[batch]'` in Noria's clone")


def check_folder(folder: Path) -> None:
    """Raise `InvalidProfile` unless a path needs no quotes, because Parsl gives it to a shell without any."""
    if not re.fullmatch(r"/[\w./@+-]*", str(folder)):
        raise InvalidProfile(
            f"batch jobs cannot use the folder {str(folder)!r:.200}:"
            " set `folder` to an absolute path without spaces or special characters"
        )


def read_profiles(path: Path) -> tuple[Profile, ...]:
    """Read a TOML file of ``[[batch]]`` tables, or raise `InvalidProfile`."""
    profiles = list[Profile]()
    for number, table in enumerate(_read_tables(path), 1):
        try:
            profile = parse_profile(table)
        except InvalidProfile as error:
            raise InvalidProfile(f"{path}, table {number}: {error}") from None
        if any(profile.name == other.name for other in profiles):
            raise InvalidProfile(f"{path} has two tables named {profile.name}: give each its own `name`")
        profiles.append(profile)
    if (cores := capacity(profiles)) > CORES_MAX:
        raise InvalidProfile(
            f"{path} allows {cores:,} cores, but a miner uses at most {CORES_MAX:,}: lower `jobs_max`"
        )
    return tuple(profiles)


def capacity(profiles: Sequence[Profile]) -> int:
    """Return the cores of all jobs that may run at once."""
    return sum(profile.cores * profile.jobs_max for profile in profiles)


def _read_tables(path: Path) -> list[dict[str, Any]]:
    try:
        with path.open("rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
        if len(data) > FILE_BYTES_MAX:
            raise InvalidProfile(f"{path} is larger than 1 MiB: check the path")
        document = tomllib.loads(decode_text(data))
    except OSError as error:
        raise InvalidProfile(f"{path} cannot be read: {error.strerror}; check the path") from None
    except (ValueError, RecursionError) as error:
        raise InvalidProfile(f"{path} is not valid TOML: {one_line(str(error))}") from None
    tables = document.pop("batch", None)
    if document or not isinstance(tables, list) or not all(isinstance(table, dict) for table in tables):
        raise InvalidProfile(f"{path} must hold only tables that begin with the line [[batch]]")
    if not 1 <= len(tables) <= PROFILES_MAX:
        raise InvalidProfile(f"{path} has {len(tables)} tables: give 1 to {PROFILES_MAX}")
    return tables


def parse_profile(values: dict[str, Any]) -> Profile:
    """Check one table, or raise `InvalidProfile`."""
    for name in sorted(values.keys() - _ProfileTable.__struct_fields__):
        close = difflib.get_close_matches(name, _ProfileTable.__struct_fields__, 1)
        remedy = f"did you mean `{close[0]}`?" if close else "the batch system's own options go in `options`"
        raise InvalidProfile(f"{name!r:.60} is not a setting; {remedy}")
    try:
        table = msgspec.convert(values, _ProfileTable)
    except msgspec.ValidationError as error:
        problem, _, place = str(error).partition(" - at `$.")
        problem = problem.replace("Object missing required field", "add the setting").lower()
        raise InvalidProfile(f"`{place}: {problem}" if place else problem) from None
    _check_script(table)
    profile = Profile(
        name=table.system if table.name is None else table.name,
        system=table.system,
        cores=table.cores,
        memory_bytes=_size("memory", table.memory),
        # Slurm and LSF count whole minutes.
        seconds=_seconds("time", table.time, 60) // 60 * 60,
        jobs_max=table.jobs_max,
        gpus=table.gpus,
        gpu_memory_bytes=0 if table.gpu_memory is None else _size("gpu_memory", table.gpu_memory),
        native=table.native,
        hours_per_day=table.hours_per_day,
        options=table.options,
        setup=table.setup,
        command=table.command,
        agent_options=table.agent_options,
        folder=None if table.folder is None else Path(table.folder),
        host=table.host,
        wait_seconds=_seconds("wait", table.wait, 0),
        poll_seconds=_seconds("poll", table.poll, 1),
        idle_seconds=_seconds("idle", table.idle, 1),
        connect=_allow_list(table.connect),
        proxy=table.proxy.strip(),
    )
    _check_terms(profile)
    _check_connections(profile)
    return profile


def _check_script(table: _ProfileTable) -> None:
    system = SYSTEMS.get(table.system)
    if system is None:
        raise InvalidProfile(f"`system`: {table.system!r:.40} is not one of {', '.join(SYSTEMS)}")
    if system.prefix and re.search(rf"^\s*{re.escape(system.prefix)}", table.setup, re.MULTILINE):
        raise InvalidProfile(f"`setup` has a line with {system.prefix.strip()}: move it to `options`")
    # This comes before the checks that quote a word, which may be a proxy's password.
    for flag, setting in _FLAG_SETTINGS.items():
        if any(word.startswith(flag) for word in table.agent_options):
            raise InvalidProfile(f"`agent_options` has {flag}: move its value to the setting `{setting}`")
    for word in (*table.command, *table.agent_options, *table.setup.split()):
        if not word.isprintable():
            raise InvalidProfile(f"{word!r:.80} has a control character: remove it")
    for word in table.agent_options:
        if word.partition("=")[0] in _OWN_FLAGS:
            raise InvalidProfile(f"`agent_options`: {word!r:.40} follows from the other settings: remove it")


def _check_terms(profile: Profile) -> None:
    if not re.fullmatch(r"[a-zA-Z0-9][\w-]{0,31}", profile.name, re.ASCII):
        raise InvalidProfile(f"`name`: {profile.name!r:.40} must be 1 to 32 letters, digits or hyphens")
    if profile.gpus and not profile.native:
        raise InvalidProfile("`gpus`: only native calls use GPUs, so add `native = true`")
    if bool(profile.gpus) != bool(profile.gpu_memory_bytes):
        raise InvalidProfile('set both `gpus` and `gpu_memory`, the memory of each GPU, such as "24 GiB"')
    if profile.hours_per_day is not None and profile.hours_per_day * 3600 < profile.seconds:
        raise InvalidProfile("`hours_per_day` is less than one job's `time`: raise it, or shorten the jobs")
    if profile.folder is not None:
        check_folder(profile.folder)
    try:
        request_of(profile)
    except RefusedOption as error:
        raise InvalidProfile(f"`options`: {error}") from error


def _allow_list(entries: str | tuple[str, ...]) -> AllowList:
    try:
        return AllowList.parse(entries)
    except InvalidDestination as error:
        raise InvalidProfile(f"`connect`: {error}") from None


def _check_connections(profile: Profile) -> None:
    if profile.connect and not profile.native:
        raise InvalidProfile("`connect`: only native calls make connections, so add `native = true`")
    if not profile.proxy:
        return
    if not profile.connect:
        raise InvalidProfile("`proxy` carries only the connections that `connect` allows: add that setting")
    if not profile.proxy.isprintable():
        raise InvalidProfile("`proxy` has a control character: remove it")
    try:
        parse_proxy(profile.proxy)
    except InvalidProxy as error:
        raise InvalidProfile(f"`proxy`: {error}") from None


def _size(name: str, value: object) -> int:
    size = quantity(value, BYTE_UNITS)
    if not MEMORY_BYTES_MIN <= size <= 1 << 50:
        raise InvalidProfile(
            f'`{name}` must be a size of at least 1 GiB, such as "64 GiB", not {value!r:.40}'
        )
    return int(size) >> 20 << 20


def _seconds(name: str, value: object, least: int) -> int:
    seconds = duration_seconds(value)
    # A bare number means minutes to Slurm, and seconds to PBS.
    if not (least <= seconds <= SECONDS_MAX and str(value).strip()[-1].isalpha()):
        raise InvalidProfile(
            f'`{name}` must be a time with a unit, such as "4h", from {least} s to a year, not {value!r:.40}'
        )
    return int(seconds)
