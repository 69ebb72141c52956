"""Build a function and its arguments from an archive with buffers and library objects."""

from __future__ import annotations

import io
import pickle
from functools import lru_cache
from typing import Any

from ..guest.kinds import UnencodableValue
from ..guest.loader import Program
from .codec import ScienceDecoder
from .libraries import LIBRARIES, is_library_class, package_of


class ScienceProgram(Program):
    """The objects of one call.

    Parameters
    ----------
    buffers
        Writable views of the archive's buffers.
    is_last
        Whether no later call needs the buffers, so that arrays can use them without a copy.
    """

    def __init__(self, buffers: list[memoryview], is_last: bool) -> None:
        super().__init__()
        self.buffers = buffers
        self.unused = set(range(len(buffers))) if is_last else set()

    def value(self, data: bytes) -> Any:
        """Decode a value that may refer to buffers and earlier steps."""
        return _InputDecoder(data, self).decode()

    def compiled(self, file: str, line: int, text: str) -> Any:
        """Compile source once for all calls of a group."""
        self.sources.setdefault(file, []).append((line, text))
        return _compiled(file, line, text)

    def class_name(self, kind: type) -> str:
        """Return the name of a class in a result."""
        if issubclass(kind, BaseException):
            if package_of(kind) in LIBRARIES:
                return f"{kind.__module__}:{kind.__qualname__}"
        elif is_library_class(kind):
            raise refusal(kind)
        return super().class_name(kind)


@lru_cache(maxsize=4096)
def _compiled(file: str, line: int, text: str) -> Any:
    return Program().compiled(file, line, text)


def refusal(kind: type) -> UnencodableValue:
    """Explain why a library's object cannot be in a result."""
    is_model = package_of(kind) not in ("numpy", "scipy") and hasattr(kind, "fit")
    if is_model or kind.__name__.endswith("ResultsWrapper"):
        return UnencodableValue(
            "fitted models cannot be returned",
            "return scores or predictions, or fit the model on your own machine",
        )
    is_figure = package_of(kind) == "matplotlib"
    return UnencodableValue(
        f"objects of type {package_of(kind)}.{kind.__qualname__} cannot be returned",
        "save the figure to an io.BytesIO" if is_figure else "return arrays, tables, text or numbers",
    )


class _InputDecoder(ScienceDecoder):
    def __init__(self, data: bytes, program: ScienceProgram) -> None:
        super().__init__(data, program.class_of, program.referred)
        self.program = program

    def buffer_number(self) -> int:
        number = self.varint()
        if number >= len(self.program.buffers):
            self.fail(f"no buffer {number}")
        return number

    def view(self) -> memoryview | bytearray:
        number = self.buffer_number()
        if number in self.program.unused:
            # Equal arrays share a buffer, but only one of them may write to it.
            self.program.unused.remove(number)
            return self.program.buffers[number]
        return bytearray(self.program.buffers[number])

    def buffered(self) -> Any:
        return self.program.value(bytes(self.program.buffers[self.buffer_number()]))

    readers = ScienceDecoder.readers | {ord("V"): view, ord("B"): buffered}


class _Unpickler(pickle.Unpickler):
    values: tuple[Any, ...]

    def persistent_load(self, number: int) -> Any:
        return self.values[number]


def unpickle(data: bytes, values: tuple[Any, ...]) -> Any:
    """Rebuild a library's object in the sandbox. The pickle refers to `values` by position."""
    unpickler = _Unpickler(io.BytesIO(data))
    unpickler.values = values
    try:
        return unpickler.load()
    except (AttributeError, ImportError, LookupError, TypeError, ValueError) as error:
        raise UnencodableValue(
            f"the runtime cannot rebuild a library's object ({type(error).__name__}: {error})",
            "create it inside the function, or install the runtime's version of the library",
        ) from error
