"""Verify a runtime's wheel and take the snapshot."""

from __future__ import annotations

import hashlib
import zipfile
import zlib
from pathlib import Path
from typing import Final

from noria._core import InvalidProgram, take_snapshot
from noria.primitives.disk.files import sha256_of
from noria.work.runtimes.catalogue import SCIENCE, RuntimePin, guest_hash, guest_sources
from noria.work.runtimes.errors import SnapshotDiffers, WrongPackage

START: Final = "import sys\nsys.path.insert(0, '/noria')\nimport noria_guest.start\nnoria_guest.start.start()"
"""The code that runs before the snapshot."""
ENTRY: Final = "import os, noria_guest.harness\nos._exit(noria_guest.harness.main())"
"""The code that each unit runs. It skips interpreter shutdown, because the instance is discarded."""
SCIENCE_START: Final = """
import sys
sys.path.insert(0, '/noria')
import noria_guest.harness, noria_guest.start, noria_work
noria_work.guest = noria_guest
for name in [name for name in sys.modules if name.startswith('noria_guest')]:
    sys.modules[name.replace('noria_guest', 'noria_work.guest')] = sys.modules[name]
from noria_work.science_guest.start import run_unit, start
start({preload!r})
"""
"""Archives name the shared modules `noria_guest`. Their second name lets `science_guest` import `..guest`."""
SCIENCE_ENTRY: Final = "run_unit()"
MEMBER_MAX: Final = 256 << 20
"""Maximum size of a file in the wheel, in bytes."""


def calls_path(pin: RuntimePin) -> Path:
    """Return the file that records which functions run before the snapshot."""
    return Path(__file__).with_name(f"{pin.name}.calls")


def recorded_calls(pin: RuntimePin) -> bytes | None:
    """Return the record of called functions, or None if the guest sources have changed since it was made."""
    return zlib.decompress(calls_path(pin).read_bytes()) if guest_hash(pin.name) == pin.guest else None


def build(pin: RuntimePin, wheel: Path, called: bytes | None = None, *, record: bool = False) -> bytes:
    """Return the snapshot built from `wheel`. The caller checks its program id.

    With `record`, return the record of called functions instead. Pass it as `called` to compile only those.

    Raises
    ------
    WrongPackage
        If the wheel is not the pinned one.
    SnapshotDiffers
        If the snapshot fails.
    OSError
        If the wheel cannot be read.
    """
    found = sha256_of(wheel)
    if found != pin.wheel_sha256:
        raise WrongPackage(
            f"{wheel.name} has SHA-256 {found[:16]}…, expected {pin.wheel_sha256[:16]}…; fetch it again"
        )
    try:
        with zipfile.ZipFile(wheel) as opened:
            module = member(opened, pin.module, pin.module_sha256)
            library = member(opened, pin.library, pin.library_sha256)
    except zipfile.BadZipFile as error:
        raise WrongPackage(f"{wheel.name} is not a wheel: {error}") from error
    return snapshot(pin, module, library, called, record=record)


def snapshot(
    pin: RuntimePin, module: bytes, library: bytes, called: bytes | None = None, *, record: bool = False
) -> bytes:
    """Initialise the interpreter and snapshot it at the point where units start."""
    files = {pin.library_path: library}
    files |= {f"noria/noria_guest/{name}": text for name, text in guest_sources("guest").items()}
    start = START
    entry = ENTRY
    if pin.name == SCIENCE:
        sources = guest_sources("science_guest")
        files |= {f"noria/noria_work/science_guest/{name}": text for name, text in sources.items()}
        files["noria/noria_work/__init__.py"] = b""
        start = SCIENCE_START.format(preload=pin.preload)
        entry = SCIENCE_ENTRY
    changes = (pin.cut, pin.constructors, pin.words, pin.padded, pin.constants, pin.data, pin.hosted)
    try:
        return take_snapshot(module, files, [start], entry, *changes, called=called, record=record)
    except InvalidProgram as error:
        raise SnapshotDiffers(f"the snapshot of {pin.name} cannot be taken: {error.args[-1]}") from error


def member(wheel: zipfile.ZipFile, path: str, sha256: str) -> bytes:
    """Read a file from the wheel and check its hash."""
    try:
        if wheel.getinfo(path).file_size > MEMBER_MAX:
            raise WrongPackage(f"{path} has more than {MEMBER_MAX} bytes")
        data = wheel.read(path)
    except KeyError as error:
        raise WrongPackage(f"{path} is missing in the wheel") from error
    found = hashlib.sha256(data).hexdigest()
    if found != sha256:
        raise WrongPackage(f"{path} has SHA-256 {found[:16]}…, expected {sha256[:16]}…")
    return data
