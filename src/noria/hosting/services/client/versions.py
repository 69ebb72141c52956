"""A service's version with its parsed settings, and what it keeps of the version that it replaces."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from noria.hosting.client.first_version import Say
from noria.hosting.client.kept_options import KeptOptions, format_memory
from noria.hosting.client.owner import Owner
from noria.hosting.services.client.packing import with_file, with_settings
from noria.hosting.services.settings import SERVICE, VISITORS, ServiceSettings, Visitors
from noria.hosting.version import OPTIONS, Read, Update
from noria.primitives.types import Address
from noria.work.files.manifest import Folder
from noria.work.units.ids import BlobId

UNRECORDED: Final = (
    "comes from an earlier release, which did not record --check, --packages and --no-node-modules"
)


@dataclass(frozen=True, slots=True)
class ServiceVersion:
    """A service's version. `chunks` may omit what the hosts have, and an older release `recorded` nothing."""

    folder: Folder
    chunks: Mapping[BlobId, bytes]
    settings: ServiceSettings
    recorded: KeptOptions | None = None

    @classmethod
    def of(cls, folder: Folder, chunks: Mapping[BlobId, bytes], read: Read | None = None) -> ServiceVersion:
        """Parse a version from its `chunks`, or else through `read`."""
        read = read or chunks.__getitem__
        return cls(folder, chunks, ServiceSettings.of(folder, read), KeptOptions.of(folder, read))

    @classmethod
    async def download(cls, owner: Owner, update: Update) -> ServiceVersion:
        """Read a version that the hosts keep."""
        folder = await owner.folder(update.root)
        return cls.of(folder, {}, await owner.reader(folder, SERVICE, OPTIONS))

    @property
    def options(self) -> KeptOptions:
        """What the next version keeps. Without a record, the settings still tell the sizes and the port."""
        settings = self.settings
        return self.recorded or KeptOptions(settings.cores, settings.memory_bytes, settings.port or None)

    def visited_by(self, visitors: Visitors) -> ServiceVersion:
        """Return this version with other visitors."""
        return self._with(replace(self.settings, visitors=visitors), self.recorded)

    def found_on(self, miners: Sequence[Address]) -> ServiceVersion:
        """Return this version with other `KeptOptions.found_miners`."""
        recorded = replace(self.recorded, found_miners=tuple(miners) or None) if self.recorded else None
        return self._with(self.settings, recorded)

    def no_wider(self, present: ServiceVersion, report: Say) -> ServiceVersion:
        """Return this version with the stricter visitors of the two, so that it admits nobody new."""
        visitors = min(self.settings.visitors, present.settings.visitors, key=VISITORS.index)
        if visitors != self.settings.visitors:
            report(f"the visitors stay limited to {visitors}: `noria deploy --visitors` changes that")
        return self.visited_by(visitors)

    def returning_after(self, present: ServiceVersion, report: Say) -> ServiceVersion:
        """Return this earlier version as a rollback or a restore installs it.

        It gets the larger of each size, because either its code or today's load may need that. Its port and
        its packages belong to its code. The present options that it lacks stay recorded for the next update.
        Whether responses wait for a copy stays as the owner has last decided.
        """
        cores = max(self.settings.cores, present.settings.cores)
        memory = max(self.settings.memory_bytes, present.settings.memory_bytes)
        options = replace(self.options.over(present.options), found_miners=present.options.found_miners)
        if self.settings.cores != present.settings.cores:
            options = replace(options, cores=cores)
            report(_about_size("cores", self.settings.cores, present.settings.cores, str))
        if self.settings.memory_bytes != present.settings.memory_bytes:
            options = replace(options, memory_bytes=memory)
            report(
                _about_size(
                    "memory", self.settings.memory_bytes, present.settings.memory_bytes, format_memory
                )
            )
        if (destinations := self.settings.destinations) != present.settings.destinations:
            report(f"the earlier code brings back its --connect: {','.join(destinations) or 'none'}")
        if self.settings.schedules != present.settings.schedules:
            report("the earlier code brings back its --every, in place of the present scheduled commands")
        options = replace(options, fast_writes=present.options.fast_writes)
        settings = replace(
            self.settings, cores=cores, memory_bytes=memory, fast_writes=present.settings.fast_writes
        )
        recorded = options if self.recorded or present.recorded else None
        return self._with(settings, recorded).no_wider(present, report)

    def warn_of_unrecorded(self, new: ServiceVersion, report: Say) -> None:
        """Say what an update cannot keep of this version, if an older release has deployed it."""
        if self.recorded:
            return
        names = {pin.partition("==")[0] for pin in new.settings.packages}
        lost = [pin for pin in self.settings.packages if pin.partition("==")[0] not in names]
        ending = f". The new version lacks {', '.join(lost)}" if lost else ""
        report(f"warning: the previous version {UNRECORDED}: pass them once more if you need them{ending}")

    def _with(self, settings: ServiceSettings, recorded: KeptOptions | None) -> ServiceVersion:
        folder = self.folder
        chunks = self.chunks
        if settings != self.settings:
            folder, chunks = with_settings(folder, chunks, settings)
        if recorded and recorded != self.recorded:
            folder, chunks = with_file(folder, chunks, OPTIONS, recorded.encode())
        return ServiceVersion(folder, chunks, settings, recorded)


def _about_size(option: str, earlier: int, present: int, show: Callable[[int], str]) -> str:
    if earlier > present:
        return f"--{option} rises from {show(present)} to the earlier version's {show(earlier)}"
    return (
        f"--{option} stays at {show(present)}: `noria deploy --{option} {show(earlier)}` lowers it to "
        "the earlier version's value"
    )
