"""The form in which a conda environment travels, and the question for a machine's consent to it.

A *lock* is a sorted list of lines ``channel/subdir/file#sha256``, and ``pip/file#sha256`` for the wheels of a
``pip:`` section. A line names no server, so only a machine's owner decides where the machine downloads from.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Annotated, Final, TypeAlias

from msgspec import Meta

CHANNEL: Final = r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}"
NOARCH: Final = "noarch"
SUBDIRS: Final = {"x86_64": "linux-64", "aarch64": "linux-aarch64"}
"""The folder of a channel that has the packages for each processor."""
LINE: Final = (
    rf"{CHANNEL}/({'|'.join([*SUBDIRS.values(), NOARCH])})/"
    r"[A-Za-z0-9_][A-Za-z0-9_.+!-]{0,199}\.(conda|tar\.bz2)#[0-9a-f]{64}"
)
WHEELS: Final = "pip/"
WHEEL_LINE: Final = (
    rf"{WHEELS}[A-Za-z0-9][A-Za-z0-9_.]{{0,99}}-[0-9][A-Za-z0-9_.+!]{{0,63}}(-[0-9][A-Za-z0-9_.]{{0,31}})?"
    r"-[a-z0-9.]{3,64}-[a-z0-9_.]{3,32}-[a-z0-9_.]{3,160}\.whl#[0-9a-f]{64}"
)
"""The file's parts are the name, the version, perhaps a build, and the tags for Python, ABI and platform."""
ANY_LINE: Final = f"({LINE}|{WHEEL_LINE})"
LOCK_LINES_MAX: Final = 768
"""Lines of the usual length then fit in a call's header."""
NEED_PREFIX: Final = "conda:"

Lock: TypeAlias = Annotated[
    tuple[Annotated[str, Meta(pattern=rf"\A{ANY_LINE}\Z")], ...], Meta(max_length=LOCK_LINES_MAX)
]


@dataclass(frozen=True, slots=True)
class CondaArchive:
    """The file of one conda package, or a wheel, which has no channel and counts as `NOARCH`."""

    channel: str
    subdir: str
    file: str
    sha256: str

    @classmethod
    def of(cls, line: str) -> CondaArchive:
        """Read a line that matches `ANY_LINE`."""
        path, _, sha256 = line.partition("#")
        if path.endswith(".whl"):
            return cls("", NOARCH, path.removeprefix(WHEELS), sha256)
        channel, subdir, file = path.split("/")
        return cls(channel, subdir, file, sha256)

    @property
    def is_wheel(self) -> bool:
        """Whether the file comes from the machine's index of Python packages."""
        return not self.channel


def channels_of(lock: Iterable[str]) -> set[str]:
    """Return the channels that a lock needs. Its wheels need no consent beyond that to native calls."""
    return {each.channel for each in map(CondaArchive.of, lock) if not each.is_wheel}


def conda_need(lock: Sequence[str]) -> str:
    """Return the name under which a client asks for consent, such as ``conda:bioconda,conda-forge@linux-64``.

    It takes the place of a command in the request for an offer.
    """
    channels = sorted(channels_of(lock))
    subdirs = sorted({CondaArchive.of(line).subdir for line in lock} - {NOARCH})
    return f"{NEED_PREFIX}{','.join(channels)}@{','.join(subdirs)}"


def meets_need(need: str, channels: Collection[str], subdir: str) -> bool:
    """Return whether a machine that installs `subdir` from these channels meets an untrusted `conda_need`."""
    wanted_channels, _, wanted_subdir = need.removeprefix(NEED_PREFIX).partition("@")
    return wanted_subdir in ("", subdir) and all(each in channels for each in wanted_channels.split(","))
