"""Serialise Python functions and their arguments for the Python runtime.

A function is sent as source text and copied data, never as pickled code::

    captured = capture(simulate)
    call = captured.call((3, grid), {"steps": 100})
    output = run_somewhere(call.archive)
    decode_result(output, call.classes)

`docs/functions.md` describes how each kind of object is sent.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from noria.primitives.hashes import blake3
from noria.primitives.types import Hash32
from noria.work import archive
from noria.work.capture import FunctionCapture, WalkHints
from noria.work.data_writer import CyclicValue, shared_within
from noria.work.guest.encoder import is_data
from noria.work.guest.kinds import UnencodableValue
from noria.work.origins import CannotTravel, GuestModules, ImportNotSent, target_packages
from noria.work.results import MalformedResult, RemoteError, RemoteTraceback, decode_result

__all__ = [
    "Call",
    "CannotTravel",
    "CapturedFunction",
    "GuestModules",
    "ImportNotSent",
    "MalformedResult",
    "RemoteError",
    "RemoteTraceback",
    "capture",
    "decode_result",
]

STANDARD: Final = GuestModules()
"""A runtime that has the standard library and nothing else."""


@dataclass(frozen=True, slots=True)
class Call:
    """One call of a captured function."""

    archive: bytes
    """Input of the unit."""
    classes: Mapping[str, type]
    """The classes that `decode_result` may instantiate, by name."""


class CapturedFunction:
    """A snapshot of a function and its dependencies, returned by `capture`.

    Attributes
    ----------
    name
        The function's qualified name, for messages.
    part
        The function part of the archive. It is identical for every call and in every process.
    classes
        The classes sent with the function, by name.
    """

    __slots__ = ("__weakref__", "_graph", "classes", "name", "part")

    def __init__(self, name: str, part: bytes, graph: FunctionCapture) -> None:
        self.name = name
        self.part = part
        self.classes: Mapping[str, type] = graph.classes
        self._graph = graph

    @property
    def digest(self) -> Hash32:
        """Hash of the function part."""
        return blake3(b"noria/function/1" + self.part)

    def call(self, positional: Sequence[object] = (), named: Mapping[str, object] | None = None) -> Call:
        """Encode the arguments of one call. They may include functions and instances of the user's classes.

        Raises
        ------
        UnencodableValue
            If an argument has no encoding. The message gives the path to the value.
        CannotTravel
            If a function or class among the arguments cannot be sent.
        ArchiveTooLarge
            If the function and its arguments exceed the archive's size limit.
        """
        needed_by = f"the arguments of {self.name}"

        def walk(guest: GuestModules, hints: WalkHints) -> tuple[FunctionCapture, bytes]:
            graph = self._graph.fork(guest, hints)
            graph.expect_globals()
            data = graph.encode_raw((tuple(positional), dict(named or {})), "", needed_by)
            graph.finish()
            return graph, data

        try:
            graph, data = _walk_until_stable(
                walk, self._graph.guest, WalkHints(introspection=self._graph.hints.introspection)
            )
        except UnencodableValue as error:
            if error.path.startswith(("[0][", "[1][")):
                error.path = "arguments" + error.path[3:]
            raise
        part = archive.pack_arguments(tuple(graph.steps), data)
        return Call(archive.join(self.part, part), graph.classes)

    def __repr__(self) -> str:
        return f"<captured {self.name}, {len(self.part)} bytes>"


def capture(function: Callable[..., Any], guest: GuestModules = STANDARD) -> CapturedFunction:
    """Serialise a function and its dependencies.

    The same source and data give the same bytes in every process. Data is copied now, so later changes on
    either side do not affect the other.

    Parameters
    ----------
    function
        A function, lambda, method, `functools.partial`, cached function, class or builtin. The capture
        includes its closure, its defaults, and the globals, helpers and classes that it uses.
    guest
        The modules that the runtime provides.

    Raises
    ------
    CannotTravel
        If the function or a dependency cannot be sent. The message names the object and a remedy.

    Examples
    --------
    >>> capture(len).call(([1, 2, 3],)).archive[:7]
    b'NoriaPy'
    """
    if not callable(function):
        raise CannotTravel(repr(function)[:80], "it cannot be called", "pass a function", "")
    name = str(getattr(function, "__qualname__", None) or type(function).__qualname__)

    def walk(guest: GuestModules, hints: WalkHints) -> tuple[FunctionCapture, bytes]:
        graph = FunctionCapture(guest, hints)
        graph.send_library_settings()
        entry = graph.encode(function, name if is_data(function) else "", "")
        graph.finish()
        graph.aliases.index(graph)
        return graph, entry

    try:
        graph, entry = _walk_until_stable(walk, guest, WalkHints())
    except RecursionError:
        raise CannotTravel(
            name, "its dependencies are nested too deeply", "flatten its closures", ""
        ) from None
    part = archive.pack_function(tuple(graph.steps), entry)
    return CapturedFunction(name, part, graph)


def _walk_until_stable(
    walk: Callable[[GuestModules, WalkHints], tuple[FunctionCapture, bytes]],
    guest: GuestModules,
    hints: WalkHints,
) -> tuple[FunctionCapture, bytes]:
    """Repeat the walk until it discovers no further shared objects or introspection."""
    while True:
        try:
            graph, data = walk(guest, hints)
        except CyclicValue as cycle:
            hints = WalkHints({**hints.shared, **shared_within(cycle.args[0])}, hints.introspection)
            continue
        except (CannotTravel, RecursionError):
            # Packages from `pip install --target` first count as the user's code, which is sent in full.
            installed = target_packages()
            if installed <= guest.installed:
                raise
            guest = replace(guest, installed=guest.installed | installed)
            continue
        next_hints = graph.next_hints()
        if next_hints is None:
            for module, needed_by in graph.skipped_imports:
                warnings.warn(
                    f"{module} is not sent because it is imported inside `try`, so the call may run the "
                    "`except` branch and give a different result; import it outside `try` to require it, "
                    f"or use only the fallback [needed by {needed_by}]",
                    ImportNotSent,
                    stacklevel=1,
                )
            return graph, data
        hints = next_hints
