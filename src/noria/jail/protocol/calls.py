"""The input and output of a native unit. See `docs/protocol/native.md`.

::

    input  = header length u32 ‖ header (a `Call` in MessagePack) ‖ payload
    output = stdout length u32 ‖ stdout ‖ manifest of the new files        with status OK
           = the reason, in UTF-8                                          with any other status
           = the reason ‖ 0 ‖ manifest of the checkpoint                   if that call has left one

Lengths are little-endian. A payload may end with `noria.jail.protocol.hints`, and a command's has only its
standard input before them. That of a Python call is ``bootstrap length u32 ‖ bootstrap ‖ rest``: the
bootstrap is a zip file with the module ``noria_kit``, whose ``main(rest)`` returns the stdout and whether the
call has succeeded. The client thus brings its own codec, and a miner needs to know none.
"""

from __future__ import annotations

import re
from typing import Annotated, Final, TypeAlias

import msgspec
from msgspec import Meta

from noria.jail.conda.locks import Lock
from noria.jail.connections.destinations import ENTRIES_MAX, InvalidDestination, check_canonical
from noria.market.messages import (
    BLOB_BYTES_MAX,
    DRIVER_NAME,
    GPU_CORES_MAX,
    GPUS_MAX,
    NATIVE_FUEL_MAX,
    NATIVE_PROGRAM,
    Message,
)
from noria.primitives.errors import Error
from noria.primitives.system.environment import ENV_BYTES_MAX, ENV_COUNT_MAX
from noria.work.files.manifest import MANIFEST_BYTES_MAX

PROGRAM: Final = NATIVE_PROGRAM
DEFAULT_SECONDS: Final = 3600
"""The time limit of a call whose user has set none."""
FUEL_PER_CORE_SECOND: Final = 10**10
"""The fuel that a reserved core costs in a second, whether the call uses it or not."""
FOLDER_BYTES_MAX: Final = 16 << 30
STDOUT_BYTES_MAX: Final = BLOB_BYTES_MAX
OUTPUT_BYTES_MAX: Final = STDOUT_BYTES_MAX + MANIFEST_BYTES_MAX + (8 << 10)
"""The last term leaves room for the lengths, and for the reason of a failure."""
HEADER_BYTES_MAX: Final = 128 << 10
INPUT_BYTES_MAX: Final = 16 << 20
"""A node holds a command's standard input in memory, and that of a submitted script in its record too."""
CORES_MAX: Final = 1024
MEMORY_BYTES_MIN: Final = 64 << 20
PLATFORMS: Final = tuple(
    {"os_name": "posix", "sys_platform": "linux", "platform_system": "Linux", "platform_machine": machine}
    for machine in ("x86_64", "aarch64")
)
"""The markers of the machines on which a call may run."""
SENT: Final = "@source"
"""Follows the name of a package that the call brings itself, so that the miner does not install it."""
JAILS_VARIABLES: Final = frozenset({"HOME", "PATH", "PYTHONHOME", "PYTHONPATH", "PYTHONPLATLIBDIR"})
"""These lead to the jail's programs, packages and caches, so no call may set them."""
REPLICATED_VARIABLE: Final = "NORIA_REPLICATED"
"""With it, a miner tells its machine or agent that a call's process ids must equal those of its replicas."""
PACKAGES_VARIABLE: Final = "NORIA_PACKAGES"
"""Holds a command's `CommandPackages`."""
KEPT_PATHS_MAX: Final = 64
ROOTS_MAX: Final = 64
OUTPUT_PATH: Final = r"\A(\.noria-up-[1-9][0-9]?/)?(?!\.noria|/)(?!(.*/)?\.\.?(/|\Z))(?!.*//)[^\x00\n]+\Z"
"""A normal path below the working folder, or below a level above it. A final slash declares a folder."""

Requirement: TypeAlias = Annotated[
    str,
    Meta(max_length=200, pattern=rf"\A[a-z0-9]+(-[a-z0-9]+)*(==[0-9][0-9A-Za-z.!]*(\.\*)?|{SENT})\Z"),
]
"""A normalised name with a version or `SENT`. pip cannot take it for an option, a path or a URL."""
VariableName: TypeAlias = Annotated[str, Meta(pattern=r"\A[^\x00=]+\Z")]
OutputPath: TypeAlias = Annotated[str, Meta(max_length=1024, pattern=OUTPUT_PATH)]
Packages: TypeAlias = Annotated[tuple[Requirement, ...], Meta(max_length=1024)]
Argument: TypeAlias = Annotated[str, Meta(pattern=r"\A[^\x00]*\Z")]
_NAME: Final = r"[A-Za-z0-9_][A-Za-z0-9_.=+-]{0,99}"
CHECKPOINT_PATH: Final = rf"(?!(tmp|dev)(/|\Z)){_NAME}(/{_NAME}){{0,7}}/?"
"""A path below the working folder. No manifest may have a top-level ``tmp`` or ``dev``."""
PLAIN_PATH: Final = re.compile(rb"(?!/\.)(?=.{,1024}\Z)(/(?!\.\.?(/|\Z))[^/]{1,255}){1,32}")
"""An absolute path within the system's limits, without ``.``, ``..`` or a hidden top-level folder."""
SIGNALS: Final = ("USR1", "USR2", "TERM", "INT", "HUP", "XCPU")
"""What a call may get before its time limit. Names are sent, because systems number them differently."""


class InvalidCall(Error, ValueError):
    """A native unit's header breaks the format or one of its limits."""


class CommandPackages(msgspec.Struct, frozen=True, array_like=True):
    """The client's version of Python, whether the command's program comes with the packages, and these."""

    python: str
    has_program: bool
    packages: Packages


class Call(Message, frozen=True, omit_defaults=True):
    """What a native unit runs, and the share of a machine that it reserves.

    Attributes
    ----------
    cores, memory_bytes, seconds
        The call's limits.
    nonce
        Keeps equal calls apart. A miner answers a unit whose id it knows from the result that it has kept.
    command
        A program and its arguments, which no shell reads; empty for a Python call.
    python, packages
        The version of Python of a Python call, such as ``3.12``, and the packages of any call. Those of a
        command travel in `PACKAGES_VARIABLE`.
    is_resumable
        Whether the call outlives its job, because a later job may order the same unit.
    env
        The names and values of environment variables, sorted by name.
    checkpoint
        The file or folder that returns if the call fails, and that it may change if its files have one. A
        final slash declares a folder.
    gpus, gpu_memory_bytes
        The number of whole GPUs, and the least memory of each.
    gpu_cores
        The agreed price of one GPU, as a number of cores. A miner that asks more refuses the call.
    signal, signal_seconds
        One of `SIGNALS`, and how long before its time limit the call gets it.
    connect
        The destinations that the call may reach, as sorted ``name:port``.
    folder
        The absolute path of the working folder, in place of ``/job``. With it, sent files have only their own
        execute bits.
    keep_on_failure
        The files and folders that return from a failed call, as far as it has written them.
    driver
        The name of the submitted script that the call runs; empty for an ordinary call.
    conda
        The lock of the conda environment whose programs come first on the call's ``PATH``.
    conda_variables
        The names in `env` that come from the environment's file. Its activation may change their values.
    outputs
        The paths that the call must make. If there are any, only they return, and sent files have only their
        own execute bits.
    project
        The absolute paths of the folders that the call sees on its client, with the project's root first;
        empty if it has only sent files. `folder` then lies in the first. See `noria.jail.protocol.project`.
    input_bytes
        The length of a command's standard input, with which its payload begins.
    """

    cores: Annotated[int, Meta(ge=1, le=CORES_MAX)]
    memory_bytes: Annotated[int, Meta(ge=MEMORY_BYTES_MIN, le=2**53)]
    seconds: Annotated[int, Meta(ge=1, le=2**32)]
    nonce: Annotated[bytes, Meta(max_length=32)]
    command: Annotated[tuple[Argument, ...], Meta(max_length=4096)] = ()
    python: Annotated[str, Meta(pattern=r"\A(3\.[0-9]{1,2}t?)?\Z")] = ""
    packages: Packages = ()
    is_resumable: bool = False
    env: Annotated[tuple[tuple[VariableName, Argument], ...], Meta(max_length=ENV_COUNT_MAX)] = ()
    checkpoint: Annotated[str, Meta(pattern=rf"\A({CHECKPOINT_PATH})?\Z")] = ""
    gpus: Annotated[int, Meta(ge=0, le=GPUS_MAX)] = 0
    gpu_memory_bytes: Annotated[int, Meta(ge=0, le=2**53)] = 0
    gpu_cores: Annotated[int, Meta(ge=0, le=GPU_CORES_MAX)] = 0
    signal: Annotated[str, Meta(pattern=rf"\A({'|'.join(SIGNALS)})?\Z")] = ""
    signal_seconds: Annotated[int, Meta(ge=0)] = 0
    connect: Annotated[tuple[str, ...], Meta(max_length=ENTRIES_MAX)] = ()
    folder: Annotated[str, Meta(max_length=1024)] = ""
    keep_on_failure: Annotated[tuple[str, ...], Meta(max_length=KEPT_PATHS_MAX)] = ()
    driver: Annotated[str, Meta(pattern=rf"\A({DRIVER_NAME})?\Z")] = ""
    conda: Lock = ()
    outputs: Annotated[tuple[OutputPath, ...], Meta(max_length=4096)] = ()
    project: Annotated[tuple[Annotated[str, Meta(max_length=1024)], ...], Meta(max_length=ROOTS_MAX)] = ()
    conda_variables: Annotated[tuple[VariableName, ...], Meta(max_length=ENV_COUNT_MAX)] = ()
    input_bytes: Annotated[int, Meta(ge=0, le=INPUT_BYTES_MAX)] = 0

    def __repr__(self) -> str:
        """Show only the names of the variables, because their values may be secrets."""
        fields = msgspec.structs.asdict(self) | {"env": [name for name, _ in self.env]}
        return f"Call({', '.join(f'{name}={value!r}' for name, value in fields.items())})"

    @property
    def checkpoint_path(self) -> str:
        """The checkpoint's path without a final slash."""
        return self.checkpoint.removesuffix("/")

    @property
    def returns_files_on_failure(self) -> bool:
        """Whether the node takes files from the jail of a failed call, which ends that jail."""
        return bool(self.checkpoint or (self.keep_on_failure and not self.project))

    @property
    def has_real_bits(self) -> bool:
        """Whether sent files are executable only if they are so on the client's disk."""
        return bool(self.folder or self.outputs)

    @property
    def command_packages(self) -> CommandPackages | None:
        """What a command has asked for. An agent gets it only from a miner that also serves the wheels."""
        return stated_packages(self) if self.packages else None

    @property
    def machine_program(self) -> str:
        """The program that the machine must have; empty for a function, and if packages may bring it."""
        wanted = self.command_packages
        if self.conda or (wanted and wanted.has_program):
            return ""
        return self.command[0] if self.command else ""

    @property
    def priced_cores(self) -> int:
        """The number of cores that cost as much as the call's cores and GPUs."""
        return self.cores + self.gpus * self.gpu_cores

    @property
    def fuel_limit(self) -> int:
        """The fuel of the whole time limit."""
        return self.priced_cores * self.seconds * FUEL_PER_CORE_SECOND

    def with_packages(self, wanted: CommandPackages) -> Call:
        """Return this command with packages."""
        env = dict(self.env) | {PACKAGES_VARIABLE: msgspec.json.encode(wanted).decode()}
        return msgspec.structs.replace(self, packages=wanted.packages, env=tuple(sorted(env.items())))

    def keeps(self, path: str) -> bool:
        """Return whether `keep_on_failure` covers a file."""
        return any(name == "." or f"{path}/".startswith(f"{name}/") for name in self.keep_on_failure)

    def as_replica(self) -> Call:
        """Return this call with `REPLICATED_VARIABLE`, unless an agent would refuse one more variable."""
        if len(self.env) == ENV_COUNT_MAX:
            return self
        env = dict(self.env) | {REPLICATED_VARIABLE: "1"}
        return msgspec.structs.replace(self, env=tuple(sorted(env.items())))

    def fuel(self, milliseconds: int) -> int:
        """Return the fuel of a run that took this long."""
        return min(self.fuel_limit, self.priced_cores * max(1, milliseconds) * FUEL_PER_CORE_SECOND // 1000)


_CALLS: Final = msgspec.msgpack.Decoder(Call)


def pack_header(call: Call) -> bytes:
    """Return the start of a unit's input, or raise `InvalidCall` if miners would refuse it."""
    if call.command_packages is not None:
        call = msgspec.structs.replace(call, packages=())
    # Unit ids cover these bytes. A struct with over 15 fields would get a longer prefix, even if it omits
    # most of them. A dictionary gets the shortest, as the header did in release 0.4.0.
    header = msgspec.msgpack.encode(msgspec.to_builtins(call, builtin_types=(bytes,)))
    packed = len(header).to_bytes(4, "little") + header
    split_input(packed)
    return packed


def split_input(data: bytes) -> tuple[Call, memoryview]:
    """Return the header and the payload of an untrusted input or its first part, or raise `InvalidCall`."""
    length = int.from_bytes(data[:4], "little")
    if length > HEADER_BYTES_MAX:
        raise InvalidCall(
            f"a command or a list of packages or outputs has at most {HEADER_BYTES_MAX:,} bytes"
        )
    try:
        call = _CALLS.decode(data[4 : 4 + length])
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise InvalidCall(f"invalid native call: {error}"[:300]) from None
    if bool(call.command) == bool(call.python) or (call.command and call.packages):
        raise InvalidCall("a native call runs either a command or a Python function")
    if not call.gpus and (call.gpu_memory_bytes or call.gpu_cores):
        raise InvalidCall("a native call without GPUs names neither their memory nor their price")
    if bool(call.signal) != bool(call.signal_seconds) or call.signal_seconds >= call.seconds:
        raise InvalidCall("the signal of a native call comes after its start and before its time limit")
    if call.fuel_limit > NATIVE_FUEL_MAX:
        hours = NATIVE_FUEL_MAX // FUEL_PER_CORE_SECOND // 3600
        note = f", and a GPU counts as {call.gpu_cores} cores" if call.gpu_cores else ""
        raise InvalidCall(
            f"a call reserves at most {hours:,} core hours{note}: lower its cores or its time limit"
        )
    if call.folder and not is_plain_path(call.folder):
        raise InvalidCall(
            f"a native call cannot work in {call.folder[:200]!r}: use an ordinary folder below the root, "
            "or do without mirror"
        )
    if call.project:
        _check_project(call)
    check_env(call.env)
    try:
        check_canonical(call.connect)
    except InvalidDestination as error:
        raise InvalidCall(str(error)) from None
    if wanted := stated_packages(call):
        call = msgspec.structs.replace(call, packages=wanted.packages)
    return call, memoryview(data)[4 + length :]


def _check_project(call: Call) -> None:
    if unfit := [root for root in call.project if not is_plain_path(root)]:
        raise InvalidCall(
            f"a native call cannot see {unfit[0][:200]!r}: use an ordinary folder below the root, "
            "or pass mirror=False"
        )
    if call.driver or not f"{call.folder}/".startswith(f"{call.project[0]}/"):
        raise InvalidCall(
            "a native call with the project view works in that project, and is no submitted script"
        )


def stated_packages(call: Call) -> CommandPackages | None:
    """Read a command's `PACKAGES_VARIABLE`. Any other content is the user's own, and means nothing."""
    text = dict(call.env).get(PACKAGES_VARIABLE) if call.command else None
    try:
        return msgspec.json.decode(text, type=CommandPackages) if text else None
    except (msgspec.MsgspecError, RecursionError):
        return None


def is_plain_path(name: str) -> bool:
    """Return whether a stranger's path is printable and a `PLAIN_PATH`."""
    return name.isprintable() and PLAIN_PATH.fullmatch(name.encode()) is not None


def check_env(env: tuple[tuple[str, str], ...]) -> None:
    """Raise `InvalidCall` unless a jail takes these variables. No message shows a value."""
    names = [name for name, _ in env]
    if names != sorted(set(names)):
        raise InvalidCall("the variables of a native call are sorted by name, and no name repeats")
    if refused := JAILS_VARIABLES.intersection(names):
        raise InvalidCall(f"the jail sets {min(refused)} itself: remove it from env, or set it in the call")
    if sum(len(name.encode()) + len(value.encode()) for name, value in env) > ENV_BYTES_MAX:
        raise InvalidCall(f"env has at most {ENV_BYTES_MAX >> 10} KiB: pass large values as files")
