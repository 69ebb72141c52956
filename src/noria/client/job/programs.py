"""Load and validate the WebAssembly program of a job."""

from __future__ import annotations

import os
import re
import tempfile
import weakref
from dataclasses import dataclass
from pathlib import Path
from typing import Final, TypeAlias

from noria._core import Sandbox
from noria.market.messages import BLOB_BYTES_MAX
from noria.market.requester.errors import JobError
from noria.primitives.types import Hash32
from noria.work.folders import compiled_folder
from noria.work.units.ids import ProgramId, program_id
from noria.work.workers import ProgramSource

RUNTIME: Final = "python"
"""The runtime of a job that names no program."""
Program: TypeAlias = str | os.PathLike[str] | bytes
"""A module's path or bytes; or the id of a program that the chain pins, as 32 bytes or in hexadecimal."""

_ID: Final = re.compile(r"0x[0-9a-fA-F]{64}")
_ID_BYTES: Final = 32
NAME_LENGTH: Final = 100


class ProgramUnknown(JobError):
    """The chain does not know the program that the job needs."""


class ProgramTooLarge(JobError):
    """The program is too large to upload to miners."""


@dataclass(frozen=True, slots=True, weakref_slot=True)
class GivenProgram:
    """A program that the user supplied.

    Attributes
    ----------
    id, name
        The program id and a display name.
    module, source
        The module's bytes and its location on disk; None if only the id is known.
    """

    id: ProgramId
    name: str
    module: bytes | None = None
    source: ProgramSource | None = None


def given_program(program: Program) -> GivenProgram:
    """Read a program and validate it in the local sandbox, as each miner will.

    Raises
    ------
    InvalidProgram
        If the sandbox rejects it; the message gives the reason.
    OSError
        If the file cannot be read.
    ProgramTooLarge
        If it exceeds the upload limit.
    CacheFailure
        If the sandbox cannot store compiled code.
    """
    if isinstance(program, bytes):
        if len(program) == _ID_BYTES:
            return GivenProgram(ProgramId(Hash32(program)), f"0x{program.hex()[:16]}")
        module = program
        name = ""
        path = None
    elif isinstance(program, str) and _ID.fullmatch(program):
        return GivenProgram(ProgramId(Hash32(bytes.fromhex(program[2:]))), program[:18])
    else:
        path = Path(program).resolve()
        name = path.name[:NAME_LENGTH]
        with path.open("rb") as file:
            module = file.read(BLOB_BYTES_MAX + 1)
    if len(module) > BLOB_BYTES_MAX:
        raise ProgramTooLarge(f"program {name} is longer than {BLOB_BYTES_MAX:,} bytes: no miner takes it")
    Sandbox(compiled_folder()).load(module)
    number = program_id(module)
    source = ProgramSource(number, path or _written(module))
    given = GivenProgram(number, name or f"0x{number.hex()[:16]}", module, source)
    if path is None:
        weakref.finalize(given, source.path.unlink, missing_ok=True)
    return given


def _written(module: bytes) -> Path:
    """Write a module to a temporary file, in case a worker has to recompile it."""
    descriptor, name = tempfile.mkstemp(prefix="noria-", suffix=".wasm")
    with os.fdopen(descriptor, "wb") as file:
        file.write(module)
    return Path(name)
