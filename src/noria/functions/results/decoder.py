"""Decode the values of an untrusted output, with one set of limits for all of them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from typing import Any, Final

from noria.functions.results.tables import large_frame, own_table
from noria.primitives.differences import NOTHING_ALLOWED, Allowed
from noria.work.guest import extensions
from noria.work.guest.decoder import MalformedValue
from noria.work.guest.encoder import MAX_BYTES, MAX_CONTAINERS, MAX_VALUES
from noria.work.guest.kinds import UnencodableValue
from noria.work.science_guest.codec import MAKERS, ScienceDecoder
from noria.work.science_guest.libraries import LIBRARIES, package_of

ITERATED: Final[dict[str, tuple[int, type]]] = {
    "collections.deque": (0, list),
    "collections.defaultdict": (1, dict),
    "datetime.datetime": (0, tuple),
    "datetime.time": (0, tuple),
}
"""Position and type of the part that a constructor iterates over. A huge range would fill the memory."""
TEXT_FORM: Final = b"s\x04text"
"""Begins a column of pandas' strings, which arrive joined, with their lengths."""
_STRINGS: Final[ContextVar[Callable[[str], str] | None]] = ContextVar("strings", default=None)


@contextmanager
def strings_through(convert: Callable[[str], str] | None) -> Iterator[None]:
    """Convert each string and path that this thread decodes meanwhile, at any depth of a result.

    The conversion of an enclosing block follows this one. None suspends all.
    """
    outer = _STRINGS.get()
    token = _STRINGS.set((lambda text: outer(convert(text))) if outer and convert else convert)
    try:
        yield
    finally:
        _STRINGS.reset(token)


@dataclass(slots=True)
class Budget:
    """The state that all values of one output share: their counts towards the limits, and the callbacks."""

    containers: int = 0
    values: int = 0
    receive: Callable[[Any, Any, Any, Any], object] | None = None
    """Makes the stand-in for a pickle from its untrusted parts. None if the output may hold no pickle."""
    appended: Callable[..., object] | None = None
    """Reads a native call's large data by its untrusted kind, offset and size. None for other outputs."""
    appended_bytes: int = 0
    tables: Mapping[str, type] = field(default_factory=dict)
    """The user's subclasses of pandas' tables, which only `own_table` may instantiate."""
    on_miss: Callable[[str], None] | None = None
    """Gets each notice of what the call looked for in vain."""
    allowed: Allowed = NOTHING_ALLOWED
    """The differences that do not fail the call."""
    same: dict[int, tuple[object, int]] = field(default_factory=dict)
    """The repeated objects of a pool's result by their numbers, each with the length of its encoding."""

    @property
    def is_spent(self) -> bool:
        """Whether the output has exceeded a limit."""
        return self.containers > MAX_CONTAINERS or self.values > MAX_VALUES


def check_attributes(attributes: Any) -> dict[str, Any]:
    """Return untrusted attributes, or raise `MalformedValue`."""
    if type(attributes) is not dict or not all(type(name) is str for name in attributes):
        raise MalformedValue("malformed value: attributes by name expected")
    if "__array_interface__" in attributes:
        # NumPy would read this process's memory at an address of the miner's choice.
        raise MalformedValue("malformed value: an object that poses as an array")
    return attributes


def _holds_library_object(parts: tuple[Any, ...]) -> bool:
    """Whether a constructor might compare a number with an index, which would expand it to gigabytes."""
    return any(
        _holds_library_object(part) if type(part) is tuple else package_of(type(part)) in LIBRARIES
        for part in parts
    )


class _ResultDecoder(ScienceDecoder):
    """The runtime's decoder, with the further checks that a miner's output needs.

    A reference starts another decoder, so both exchange their counts through `budget`.
    """

    budget: Budget

    def load(self) -> None:
        self.containers = self.budget.containers
        self.values = self.budget.values

    def save(self) -> None:
        self.budget.containers = self.containers
        self.budget.values = self.values

    def checked(self, what: str, function: Callable[..., Any], *parts: Any) -> Any:
        if self.budget.appended_bytes > MAX_BYTES and function is MAKERS["frame"]:
            function = large_frame
        return super().checked(what, function, *parts)

    def reference(self) -> object:
        self.save()
        try:
            return super().reference()
        finally:
            self.load()

    def ordinary(self) -> Any:
        made = super().ordinary()
        check_attributes(vars(made))
        return made

    def member(self) -> Any:
        start = self.position
        self.text()
        if self.take(1) in b"AXRa":
            self.fail("a member without a name or number")
        self.position = start
        return super().member()

    def extension(self) -> object:
        name = self.text()
        start = self.position + self.budget.appended_bytes
        parts = tuple(self.items(self.count()))
        size = self.position + self.budget.appended_bytes - start
        if name == "noria.same" and len(parts) == 2 and type(parts[0]) is int:
            first, length = self.budget.same.setdefault(parts[0], (parts[1], size))
            if size < length:
                # A few bytes could otherwise stand for a value that takes for ever to compare or to print.
                self.fail("a repeated object that is shorter than before")
            return first
        if name == "noria.whole" and len(parts) == 1:
            self.budget.same.clear()
            return parts[0]
        if name == "noria.object" and len(parts) == 4 and self.budget.receive is not None:
            return self.budget.receive(*parts)
        if name == "noria.appended" and self.budget.appended is not None:
            data = self.budget.appended(*parts)
            self.budget.appended_bytes += parts[2]
            convert = _STRINGS.get()
            return convert(data) if convert and type(data) is str else data
        if name == "noria.table" and len(parts) == 3:
            return self.checked("table", own_table, self.budget.tables, *parts)
        if name == "noria.path" and tuple(map(type, parts)) == (str,):
            # The next call would upload a `Path`, and so a file of the miner's choice.
            return PurePosixPath(parts[0])
        position, kind = ITERATED.get(name, (len(parts), None))
        if position < len(parts) and type(parts[position]) is not kind:
            self.fail(f"parts of {name} that are not in their normal form")
        if name != "builtins.slice" and _holds_library_object(parts):
            self.fail(f"parts of {name} that are not plain")
        try:
            return extensions.make(name, parts)
        except Exception as error:
            self.fail(str(error)[:200] or type(error).__name__)

    readers = ScienceDecoder.readers | {
        ord("R"): reference,
        ord("O"): ordinary,
        ord("e"): member,
        ord("x"): extension,
    }


class _ConvertingDecoder(_ResultDecoder):
    """The decoder within `strings_through`, which passes each string through that block's function."""

    def string(self) -> str:
        convert = _STRINGS.get()
        return convert(self.text()) if convert else self.text()

    def form(self) -> Any:
        start = self.position
        self.varint()
        is_text = self.data.startswith(TEXT_FORM, self.position)
        self.position = start
        if not is_text or (convert := _STRINGS.get()) is None:
            return super().form()
        with strings_through(None):
            column = super().form()
        if len(column):
            column[:] = [convert(item) if type(item) is str else item for item in column]
        return column

    readers = _ResultDecoder.readers | {ord("s"): string, ord("X"): form}


def decode_within(
    budget: Budget,
    data: bytes,
    class_of: Callable[[str], type | None],
    referred: Callable[[int], object] = ().__getitem__,
    limit: int = MAX_BYTES,
) -> Any:
    """Decode one value and charge it to `budget`.

    Raises
    ------
    MalformedValue
        If `data` is invalid or exceeds a limit.
    UnencodableValue
        If this machine lacks the package that defines the value's type.
    """
    if len(data) > limit:
        raise MalformedValue(f"malformed value: {len(data)} bytes, at most {limit} are allowed")
    decoder = (_ConvertingDecoder if _STRINGS.get() else _ResultDecoder)(data, class_of, referred)
    decoder.budget = budget
    decoder.load()
    try:
        decoder.charge(0)
        return decoder.decode()
    except (MalformedValue, UnencodableValue):
        raise
    except RecursionError:
        raise MalformedValue("malformed value: nested too deeply for what is left of the stack") from None
    except ModuleNotFoundError as error:
        reason = f"the result needs {error.name}, which this machine lacks"
        raise UnencodableValue(reason, "install it, or return lists and numbers") from None
    except (TypeError, ValueError, ArithmeticError) as error:
        # Keys with equal hashes are compared, and some of the libraries' scalars refuse that.
        raise MalformedValue(f"malformed value: {str(error)[:200]!r}") from None
    finally:
        decoder.save()
