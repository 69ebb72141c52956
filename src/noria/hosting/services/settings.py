"""What a service's version says about its server: the file ``noria/service.json``."""

from __future__ import annotations

from typing import Annotated, Final, Literal, TypeAlias

import msgspec
from msgspec import UNSET, Meta, UnsetType

from noria.hosting.version import SETTINGS_BYTES_MAX, InvalidVersion, Read, read_file
from noria.jail.connections.destinations import ENTRIES_MAX, check_canonical
from noria.jail.protocol.calls import CORES_MAX, MEMORY_BYTES_MIN, Argument, Requirement
from noria.work.files.manifest import Folder

SERVICE: Final = "noria/service.json"
SENT_PACKAGES: Final = ".packages"
"""The folder of ``/data`` with the packages that are sent as source. It is on Python's path."""
SCHEDULES_MAX: Final = 8
EVERY_SECONDS_MIN: Final = 10

Visitors: TypeAlias = Literal["owner", "members", "public"]
VISITORS: Final[tuple[Visitors, ...]] = ("owner", "members", "public")
"""The strictest comes first."""
Command: TypeAlias = Annotated[tuple[Argument, ...], Meta(min_length=1, max_length=256)]


class Schedule(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A command that starts whenever the Unix time is a multiple of `seconds`."""

    seconds: Annotated[int, Meta(ge=EVERY_SECONDS_MIN, le=2**32)]
    command: Command


class ServiceSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """How a service runs. Its environment variables are in hosting's `Settings`.

    Attributes
    ----------
    command
        The server and its arguments, which no shell reads.
    python, packages
        As in a native `Call`.
    port
        The server's port in the jail; 0 for the one that it opens.
    visitors
        Who may visit.
    connect
        The destinations that it may reach, as in a native `Call`. An empty list is left unset, and is then
        not encoded, so that such a version keeps the bytes of stored ones.
    fast_writes
        Whether the response to a request that may write leaves before the changes have a copy. It is unset
        unless it is true.
    """

    command: Command
    python: Annotated[str, Meta(pattern=r"\A3\.[0-9]{1,2}t?\Z")]
    packages: Annotated[tuple[Requirement, ...], Meta(max_length=1024)] = ()
    port: Annotated[int, Meta(ge=0, le=65_535)] = 0
    visitors: Visitors = "members"
    cores: Annotated[int, Meta(ge=1, le=CORES_MAX)] = 1
    memory_bytes: Annotated[int, Meta(ge=MEMORY_BYTES_MIN, le=2**53)] = 1 << 30
    schedules: Annotated[tuple[Schedule, ...], Meta(max_length=SCHEDULES_MAX)] = ()
    connect: Annotated[tuple[str, ...], Meta(min_length=1, max_length=ENTRIES_MAX)] | UnsetType = UNSET
    fast_writes: bool | UnsetType = UNSET

    def __post_init__(self) -> None:
        check_canonical(self.destinations)

    @property
    def destinations(self) -> tuple[str, ...]:
        """The entries of `connect`, or none if it is unset."""
        return () if self.connect is UNSET else self.connect

    def encode(self) -> bytes:
        """Return the file, or raise `InvalidVersion` if hosts would refuse it."""
        data = msgspec.json.encode(self)
        self._decode(data)
        return data

    @classmethod
    def of(cls, version: Folder, read: Read) -> ServiceSettings:
        """Read the settings of an untrusted version, or raise `InvalidVersion`."""
        return cls._decode(read_file(version, SERVICE, read, SETTINGS_BYTES_MAX))

    @classmethod
    def _decode(cls, data: bytes) -> ServiceSettings:
        if len(data) > SETTINGS_BYTES_MAX:
            raise InvalidVersion(
                f"a service's commands and packages take at most {SETTINGS_BYTES_MAX:,} bytes"
            )
        try:
            return msgspec.json.decode(data, type=cls)
        except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
            raise InvalidVersion(f"{SERVICE} is malformed: {error}") from None
