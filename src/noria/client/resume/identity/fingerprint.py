"""What identifies a call. `docs/guide/resuming.md` has the rules."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, Final, Protocol

from noria.client.random_streams import RandomStreams
from noria.primitives.hashes import blake3
from noria.primitives.marshalling import stable_marshal

ENV: Final = "env"
INITIALIZER: Final = "the initializer"
NORIA: Final = "Noria's own code"
PYTHON_VERSION: Final = "the version of Python"
"""Only the fingerprints of native functions have this part."""
STATE: Final = "the imports or the settings of libraries"
STRUCTURE: Final = "the choice or the order of the functions and classes"
LINES: Final = "the text or the line numbers of the source, which the code reads"
FILES: Final = "the path of a module, which the code reads"
WORKER_IDS: Final = "the ids of the workers"
CONSEQUENCES: Final[tuple[str, ...]] = (STATE, LINES, NORIA, STRUCTURE)
"""Parts that change as a side effect of many edits. One is reported only if no other part explains it."""


class Fingerprint:
    """A hash of everything that decides a call's result, apart from its arguments.

    It consists of named parts, so that an error can say what has changed. It holds only their digests,
    because the values may be secret.
    """

    __slots__ = ("digest", "parts")

    def __init__(self, parts: Mapping[str, bytes]) -> None:
        self.parts: Final[Mapping[str, bytes]] = dict(sorted(parts.items()))
        self.digest: Final = digest_of(self.parts)

    def changes(self, older: Fingerprint) -> list[str]:
        """Name what differs, the edited parts before the new and removed ones. Empty if nothing does."""
        edited = [name for name, digest in self.parts.items() if older.parts.get(name, digest) != digest]
        names = edited + sorted(self.parts.keys() ^ older.parts.keys())
        causes = [name for name in names if name not in CONSEQUENCES]
        return causes or [name for name in CONSEQUENCES if name in names][:1]

    def __or__(self, other: Fingerprint) -> Fingerprint:
        """Return a fingerprint that covers both."""
        parts = dict(self.parts)
        for name, digest in other.parts.items():
            if parts.setdefault(name, digest) != digest:
                parts[name] = blake3(parts[name] + digest)
        return Fingerprint(parts)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Fingerprint) and self.digest == other.digest

    def __hash__(self) -> int:
        return hash(self.digest)

    def __repr__(self) -> str:
        return f"<fingerprint {self.digest[:6].hex()} of {len(self.parts)} parts>"


class FunctionIdentity(Protocol):
    """Identifies the calls of one function, as it was at one moment."""

    name: str

    def call(self, args: Sequence[Any], kwargs: Mapping[str, Any], /) -> tuple[bytes, Fingerprint]:
        """Return the digest of a call's arguments, and its fingerprint. It raises the errors of ``submit``.

        The digest also covers the arguments of a `functools.partial` and the object of a method. Functions
        and classes count in it by their names, and in the fingerprint by their contents. Lambdas and
        closures among the arguments count in both by their contents.
        """

    def refresh(self) -> None:
        """Let the next calls read the code among their arguments again, because the program has gone on."""


class FingerprintBuilder(defaultdict[str, list[Any]]):
    """Collects the contents of a fingerprint's parts, by the names of these parts."""

    def __init__(self) -> None:
        super().__init__(list)

    def fingerprint(self) -> Fingerprint:
        """Hash the parts that have contents."""
        return Fingerprint({name: digest_of(contents) for name, contents in self.items() if contents})


def digest_of(value: Any) -> bytes:
    """Hash scalars in tuples, lists and dictionaries, with their exact types."""
    return blake3(stable_marshal(value))


def part_name(kind: str, module: object, name: object) -> str:
    """Return the name of the part for a function, class or global."""
    return f"the {kind} {name}" if module == "__main__" else f"the {kind} {module}.{name}"


def is_unnamed(part: str) -> bool:
    """Whether a part is that of a lambda or a closure. As an argument, its name does not say which it is."""
    return "<lambda>" in part or "<locals>" in part


def prints_of(*, returns_prints: bool) -> Fingerprint:
    """Return the part for ``logs="stdout"``. Results from runs without it lack their standard output."""
    return Fingerprint({'logs="stdout"': b""} if returns_prints else {})


def seed_of(streams: RandomStreams) -> Fingerprint:
    """Return the part for the option ``seed``."""
    return Fingerprint({"seed": blake3(streams.key(b"fingerprint", 0))} if streams.is_seeded else {})
