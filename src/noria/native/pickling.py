"""Pickle a call's function or arguments. The user's code in them becomes a reference into the call's image.

As in a process pool, each call thus gets its own copy of these values.
"""

from __future__ import annotations

import pickle
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from types import FunctionType, ModuleType
from typing import Any, Final

from noria.functions.capture.analysis.libraries import is_made_class
from noria.functions.capture.large.stored import ValueNotStored
from noria.functions.capture.origins import CannotTravel
from noria.functions.capture.pickling_hooks import guest_text
from noria.jail.protocol.calls import HEADER_BYTES_MAX
from noria.native.bootstrap import references
from noria.native.bootstrap.references import VALUE_BYTES_MAX
from noria.native.image.origins import ModuleTransferPolicy, TransferMode, is_global, module_of
from noria.native.image.reducers import CACHED, PickleDependencies, reduce_object, registered
from noria.native.image.sink import PickleInterrupted, PickleSink, PickleTooLarge
from noria.work import pool_guest
from noria.work.errors import ArchiveTooLarge
from noria.work.guest.container import MAX_ARCHIVE_BYTES

PARAMETRIZED: Final = "PyTorch cannot pickle a layer with a parametrization, such as weight_norm"
PAYLOAD_BYTES_MAX: Final = MAX_ARCHIVE_BYTES - HEADER_BYTES_MAX - 4
CODE: Final = (FunctionType, type, CACHED)
WRAP: Final = "exec(text, names) or names['in_jail'](function, is_chunk)"


@dataclass(frozen=True, slots=True)
class PoolFunction:
    """A function that a jail wraps with `pool_guest.in_jail`. Only a pool's calls carry that source."""

    function: object
    is_chunk: bool

    def reduced(self) -> tuple[Any, ...]:
        """Return how a jail builds the wrapper."""
        # Tracebacks omit the frames of Noria's modules.
        names = {"__name__": pool_guest.__name__}
        given = {"text": guest_text(), "names": names, "function": self.function, "is_chunk": self.is_chunk}
        return eval, (WRAP, given)


class Parcel(pickle.Pickler):
    """The pickle of a call's function, its arguments or a setting. Messages call the value `what`.

    The user's functions and classes are not in it. It refers to them by number, and the image holds them.
    The parts of the value in `first` precede it, each in a pickle of its own.

    Attributes
    ----------
    roots
        The functions, classes, modules and markers that the image must hold, by their numbers in the pickle.

    Raises
    ------
    CannotTravel, ArchiveTooLarge
        If the value cannot be pickled, or is too large.
    """

    def __init__(
        self,
        value: object,
        what: str,
        origins: ModuleTransferPolicy,
        *,
        first: Sequence[object] = (),
        sink: PickleSink | None = None,
    ) -> None:
        self.sink = sink or PickleSink(VALUE_BYTES_MAX, Counter())
        super().__init__(self.sink, 5)
        self.what = what
        self.roots: list[Any] = []
        self.notes = PickleDependencies()
        self._origins = origins
        try:
            for part in first:
                self.dump(part)
                self.sink.begin_pickle()
            self.dump(value)
        except (CannotTravel, MemoryError, PickleInterrupted, ValueNotStored):
            raise
        except PickleTooLarge:
            raise too_large(what, self.sink.size) from None
        except Exception as error:
            remedy = remedy_for(reason_of(error), "create that object inside the function")
            raise CannotTravel(what, reason_of(error), remedy, "") from error

    def reducer_override(self, value: Any) -> Any:
        """Choose how an object is pickled. `pickle` calls this for all but the basic types."""
        kind = type(value)
        if kind is PoolFunction:
            return value.reduced()
        if issubclass(kind, CODE):
            if is_library_code(value, self._origins):
                self.notes.imports.add(value.__module__)
                return NotImplemented
        elif issubclass(kind, ModuleType):
            if self._origins.way(value.__name__) is TransferMode.LIBRARY:
                return reduce_object(value, self.notes, self._origins)
        elif kind is not object and (reduced := reduce_object(value, self.notes, self._origins)):
            return registered(value, reduced, self._origins)
        self.roots.append(value)
        return references.sent, (len(self.roots) - 1,)


def is_library_code(value: Any, origins: ModuleTransferPolicy) -> bool:
    """Return whether a jail finds a function or class by its name, in a library."""
    if origins.way(module_of(value) or "__main__") is not TransferMode.LIBRARY:
        return False
    if not is_global(value):
        # Each result that is loaded puts a new class in the place of such a one, as in a process pool.
        return is_made_class(value)
    # The user's wrapper may have taken a library function's name and place.
    defined_in = value.__globals__.get("__name__") if type(value) is FunctionType else None
    return type(defined_in) is not str or origins.way(defined_in) is not TransferMode.COPY


def reason_of(error: BaseException) -> str:
    """Describe why an object could not be pickled."""
    # PyTorch has no class for this error, and its own advice is about checkpoints.
    if str(error).startswith("Serialization of parametrized modules"):
        return PARAMETRIZED
    return f"{type(error).__name__}: {error}"[:200]


def remedy_for(reason: str, usual: str) -> str:
    """Return the advice for an object that has no pickle."""
    if reason != PARAMETRIZED:
        return usual
    return (
        "load the model in a function under @functools.cache, and send its weights with "
        "files=['hf://OWNER/NAME'] or as a state_dict()"
    )


def too_large(what: str, size: int, limit: int = VALUE_BYTES_MAX) -> ArchiveTooLarge:
    """Return the error for a call that `what` makes too large."""
    return ArchiveTooLarge(
        f"{what} has at least {size:,} bytes, and a call has at most {limit:,} in all: "
        "pass large data as a Path, or split the work"
    )
