"""What resuming needs to know of the sandbox or the jail.

The *sandbox* runs a call in WebAssembly, with the same result on every machine. The *jail* runs it natively,
in an isolated process. Only a native call can be paid in advance, or save a *checkpoint* from which its next
attempt continues. `sandbox.py` implements the first tier, and `noria.native.resume` the second.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Protocol, TypeAlias

from noria.client.files.report import FileReport
from noria.client.resume.identity.fingerprint import FunctionIdentity
from noria.client.resume.symbols import Code, SymbolTable
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.work.files.manifest import Folder
from noria.work.reports import Prints

Encode: TypeAlias = Callable[[Sequence[object], str], Any]
"""Encodes a call with these values for a runtime, without effect on the executor's own units."""


class DecodedResult(NamedTuple):
    """A unit's value, its log, and its files and its calls' standard output if the result holds them."""

    value: Any
    log: bytes
    files: dict[str, bytes] | None
    prints: Prints | None
    draws: list[tuple[str, str]]
    """The global generators from which its calls have drawn, each with the hash of its first state."""


class ObservedProject(Protocol):
    """What resuming must know of calls that have seen the project, whose keys lack the files they read."""

    def tick(self) -> int:
        """Return a number that orders a submission among the changes that calls make."""

    def unserved_id(self, folder: Folder, /) -> bytes:
        """Identify those of a call's files that are no part of the project."""

    def has_observed(self, result: VerifiedResult, /) -> bool:
        """Return whether a stored unit has seen the project."""

    def reuse(self, result: VerifiedResult, began: int, /) -> dict[str, Path] | None:
        """Return the files of such a unit, or None if it is outdated for a submission with this `tick`."""


class ResumeTier(Protocol):
    """What resuming needs from the sandbox or the jail: to identify calls, and to decode stored results.

    `sent` is the tier's own form of an encoded call.
    """

    name: str
    """A part of each key, so that one tier never answers for another."""

    def identity(self, fn: Any, /) -> FunctionIdentity:
        """Identify a function as it is now."""

    def old_identity(self, fn: Any, present: FunctionIdentity, /) -> FunctionIdentity | None:
        """Identify a function as release 0.4.0 did; None if that is its `present` identity anyway."""

    def encoder(self, fn: Any, /) -> Encode:
        """Copy a function now, and return an encoder that treats each call as the executor's first unit."""

    def code(self, sent: Any, /) -> Code:
        """Return the functions and classes that a unit's result may refer to."""

    def symbols(self, sent: Any, /) -> SymbolTable:
        """Return a unit's symbol table, still without names."""

    def decode(
        self, name: str, sent: Any, symbols: SymbolTable, code: Code, result: VerifiedResult, /
    ) -> DecodedResult:
        """Decode a stored result as the answer to `sent`, or raise `MalformedResult`."""

    def file_report(self, result: VerifiedResult, /) -> FileReport:
        """Return what a stored unit has done to files."""

    def receipt(self, name: str, result: VerifiedResult, /) -> object:
        """Return what the executor's futures give as their receipt."""
