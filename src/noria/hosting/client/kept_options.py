"""The options that a version remembers, so that the next one keeps those that the owner omits.

They are a file of the version, which hosts store unread. Any machine of the owner therefore
finds them, and so does a backup. Options that grant something, such as ``--connect``, are not kept.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection
from typing import Final

import msgspec
from msgspec.structs import asdict, replace

from noria.hosting.version import OPTIONS, InvalidVersion, Read, Settings, read_file
from noria.primitives.types import Address
from noria.work.files.manifest import Folder

KEPT_OPTIONS: Final = {
    "cores": "cores",
    "memory": "memory_bytes",
    "port": "port",
    "check": "check",
    "packages": "packages",
    "node-modules": "node_modules",
    "entry": "entry",
    "fast-writes": "fast_writes",
}
"""The field of `KeptOptions` for each option's name."""
_HOME_VARIABLES: Final = {"HOME": "/data/.home", "XDG_CACHE_HOME": "/.home/.cache"}
"""Stored versions of release 0.8.0 can have these variables, which Noria itself has added."""


class KeptOptions(msgspec.Struct, frozen=True, omit_defaults=True):
    """The values that the owner has given to the options of ``noria deploy``. None stands for the default.

    `found_miners` are the members that Noria has listed on the chain for a service without ``--hosts``.
    They are no restriction by the owner, so a new lease need not keep them.
    """

    cores: int | None = None
    memory_bytes: int | None = None
    port: int | None = None
    check: str | None = None
    packages: tuple[str, ...] | None = None
    node_modules: bool | None = None
    entry: str | None = None
    found_miners: tuple[Address, ...] | None = None
    fast_writes: bool | None = None

    @classmethod
    def of(cls, version: Folder, read: Read) -> KeptOptions | None:
        """Read a version's options, or raise `InvalidVersion`. Releases up to 0.5.0 recorded none."""
        if not any(entry.path == OPTIONS for entry in version.entries):
            return None
        try:
            return msgspec.json.decode(read_file(version, OPTIONS, read), type=cls)
        except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
            raise InvalidVersion(f"{OPTIONS} is malformed: {error}") from None

    @classmethod
    def of_sandboxed(cls, version: Folder, read: Read) -> KeptOptions:
        """Return the options of a sandboxed version of any release."""
        entry = Settings.of(version, read).entry
        # Noria itself finds only a module, so an entry with a name is the owner's.
        return cls.of(version, read) or cls(entry=entry if ":" in entry else None)

    def encode(self) -> bytes:
        """Return the file."""
        return msgspec.json.encode(self)

    def over(self, earlier: KeptOptions) -> KeptOptions:
        """Return these options, with the `earlier` values for the omitted ones."""
        given = {field: value for field, value in asdict(self).items() if value is not None}
        return replace(earlier, **given)

    def without(self, names: Collection[str]) -> KeptOptions:
        """Return these options, with the defaults for the named ones."""
        return replace(self, **{field: None for name, field in KEPT_OPTIONS.items() if name in names})

    def flags(self) -> dict[str, str]:
        """Return the given options by their names, as the owner would type them."""
        values = {
            "cores": self.cores,
            "memory": self.memory_bytes and format_memory(self.memory_bytes),
            "port": self.port,
            "check": self.check,
            "entry": self.entry,
        }
        flags = {name: f"--{name} {shlex.quote(str(value))}" for name, value in values.items() if value}
        if self.packages:
            flags["packages"] = " ".join(f"--packages {shlex.quote(each)}" for each in self.packages)
        if self.node_modules is not None:
            flags["node-modules"] = "--files node_modules" if self.node_modules else "--no-node-modules"
        if self.fast_writes:
            flags["fast-writes"] = "--fast-writes"
        return flags


NOTHING_KEPT: Final = KeptOptions()


def own_variables(settings: Settings) -> dict[str, str]:
    """Return the variables that come from ``--env-file``."""
    return {name: value for name, value in settings.variables.items() if _HOME_VARIABLES.get(name) != value}


def about_kept(flags: dict[str, str]) -> list[str]:
    """Name the omitted options that keep their values, if there are any."""
    if not flags:
        return []
    return [f"keeping {' '.join(flags.values())}; `--reset {','.join(flags)}` returns to the default"]


def format_memory(size_bytes: int) -> str:
    """Write a size as ``--memory`` takes it."""
    return f"{size_bytes / 2**20:.0f}MiB" if size_bytes % 2**30 else f"{size_bytes >> 30}GiB"
