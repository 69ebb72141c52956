"""The pinned runtimes: their source packages, snapshot settings and program ids."""

from __future__ import annotations

import tomllib
from collections.abc import Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cache
from importlib.resources import files
from typing import Final

from noria.primitives.hashes import blake3
from noria.primitives.types import Hash32
from noria.work.runtimes.errors import UnknownRuntime
from noria.work.units.ids import ProgramId

SCIENCE: Final = "python-science"
NAMES: Final = ("python", SCIENCE)
"""The runtime names. ``NAME.toml`` in this folder describes each runtime."""


@dataclass(frozen=True, slots=True)
class RuntimePin:
    """The specification of a runtime.

    Attributes
    ----------
    name
        The name used on the command line.
    summary
        A one-line description for listings.
    licence
        The licences of the source package and its contents.
    program_id
        The expected id of the snapshot.
    guest
        The hash of Noria's sources in the snapshot; see `guest_hash`.
    package, version, wheel, wheel_sha256
        The source package's registry name and version, and its wheel's file name and hash.
    module, module_sha256
        The interpreter's path in the wheel, and its hash.
    library, library_sha256
        The standard library archive's path in the wheel, and its hash.
    library_path
        The path at which the interpreter expects that archive.
    cut
        Half-open ranges of function indices to remove.
    constructors
        The index of the function that calls all constructors, including those of removed code.
    padded
        Functions whose stack frames are enlarged, as (function index, bytes).
    words
        Memory words to patch in the finished snapshot, as (address, old, new).
    constants
        Changes to ``i32.const`` instructions, as (function name, old, new, occurrences counted from 1).
    data
        Changes to the initial memory, as (address, old, new).
    hosted
        Functions that call the host for large operands, as (function name, host function, threshold).
    preload
        The packages' modules to import before the snapshot.
    packages
        The versions of the included packages, by import name.
    memory_bytes
        The memory that a machine needs to build or compile the runtime, or 0 if any machine has enough.
    """

    name: str
    summary: str
    licence: str
    program_id: ProgramId
    guest: Hash32
    package: str
    version: str
    wheel: str
    wheel_sha256: str
    module: str
    module_sha256: str
    library: str
    library_sha256: str
    library_path: str
    cut: tuple[tuple[int, int], ...]
    constructors: int
    words: tuple[tuple[int, int, int], ...]
    padded: tuple[tuple[int, int], ...]
    constants: tuple[tuple[str, int, int, tuple[int, ...]], ...]
    data: tuple[tuple[int, bytes, bytes], ...]
    hosted: tuple[tuple[str, str, int], ...]
    preload: tuple[str, ...]
    packages: Mapping[str, str]
    memory_bytes: int


@cache
def pinned(name: str) -> RuntimePin:
    """Return the description of a runtime.

    Raises
    ------
    UnknownRuntime
        No runtime has this name.
    """
    if name not in NAMES:
        raise UnknownRuntime(f"no runtime is called {name[:40]!r}; choose from: {', '.join(NAMES)}")
    entry = tomllib.loads(files(__package__).joinpath(f"{name}.toml").read_text("utf-8"))
    recipe = entry["snapshot"]
    return RuntimePin(
        name=name,
        summary=entry["summary"],
        licence=entry["licence"],
        program_id=ProgramId(Hash32(bytes.fromhex(entry["program_id"].removeprefix("0x")))),
        guest=Hash32(bytes.fromhex(entry["guest"].removeprefix("0x"))),
        **entry["source"],
        cut=tuple((first, end) for first, end in recipe["cut"]),
        constructors=recipe["constructors"],
        padded=tuple((function, size) for function, size in recipe["padded"]),
        words=tuple((address, old, new) for address, old, new in recipe["words"]),
        constants=tuple(
            (function, old, new, tuple(which)) for function, old, new, which in recipe.get("constants", ())
        ),
        data=tuple((at, bytes.fromhex(old), bytes.fromhex(new)) for at, old, new in recipe.get("data", ())),
        hosted=tuple((function, host, least) for function, host, least in recipe.get("hosted", ())),
        preload=tuple(recipe.get("preload", ())),
        packages=entry.get("packages", {}),
        memory_bytes=entry.get("memory_bytes", 0),
    )


@cache
def guest_sources(package: str) -> dict[str, bytes]:
    """Return the sources of a guest package in `noria.work`, sorted by file name."""
    folder = files("noria.work").joinpath(package)
    # macOS keeps a file's attributes in ``._NAME`` on some disks.
    names = sorted(entry.name for entry in folder.iterdir() if fnmatchcase(entry.name, "[!.]*.py"))
    return {name: folder.joinpath(name).read_bytes() for name in names}


def guest_hash(runtime: str = "python") -> Hash32:
    """Hash Noria's sources in the snapshot. A change to any of them changes the program id."""
    parts = [b"noria/guest/1"]
    for package in ("guest", "science_guest") if runtime == SCIENCE else ("guest",):
        for name, text in guest_sources(package).items():
            parts += [name.encode(), text]
    return blake3(b"".join(len(part).to_bytes(8, "big") + part for part in parts))
