"""Errors for calls that the sandbox terminated."""

from __future__ import annotations

from typing import Final

from noria.primitives.errors import Error
from noria.primitives.text import log_text
from noria.work.units.receipts import Status

LOG_LINES: Final = 5
"""Lines of the log that are shown with an error."""
LINE_LENGTH: Final = 150


class UnitFailed(Error):
    """Base class for calls that the sandbox terminated. Such a failure is a result and has a receipt.

    Attributes
    ----------
    function
        Qualified name of the function, or name of the program.
    status
        The unit's status.
    fuel
        Fuel burned.
    log
        Text printed before the failure.
    stdout
        All that a native command has written to its standard output. It is empty for other calls.
    """

    stdout = b""

    def __init__(self, message: str, function: str, status: Status, fuel: int, log: str) -> None:
        super().__init__(message)
        self.function = function
        self.status = status
        self.fuel = fuel
        self.log = log

    def __reduce__(self) -> tuple[object, ...]:
        """Support pickling between the user's processes."""
        return type(self), (*self.args, self.function, self.status, self.fuel, self.log), vars(self)


class OutOfFuel(UnitFailed):
    """The call reached its fuel limit."""


class StackLimitReached(UnitFailed):
    """The call was nested too deeply for the sandbox."""


class OutputLimitReached(UnitFailed):
    """The result is too long."""


class MemoryLimitReached(UnitFailed):
    """The program's initial memory exceeds the sandbox's limit."""


class ProgramFailed(UnitFailed):
    """The interpreter crashed, or a WebAssembly program exited with an error."""


class TooMuchPrinted(Error):
    """The calls of a unit have written more to standard output than ``logs="stdout"`` can return."""


KINDS: Final[dict[Status, type[UnitFailed]]] = {
    Status.OUT_OF_FUEL: OutOfFuel,
    Status.STACK_LIMIT: StackLimitReached,
    Status.OUTPUT_LIMIT: OutputLimitReached,
    Status.MEMORY_LIMIT: MemoryLimitReached,
}
_BURNED: Final = (
    "{name} burned all of its {fuel:,} fuel in {seconds:.1f} seconds; check for an endless loop, set a "
    "larger fuel_limit, or split the work"
)
_OF_CALL: Final = {
    OutOfFuel: _BURNED + ". NativeExecutor runs calls for hours, but verifies nothing",
    StackLimitReached: "{name} is nested too deeply for the sandbox; use a loop, or recurse less deeply",
    OutputLimitReached: (
        "{name} returned more than 64 MiB (62 in an enclave), in which each file that it changed or renamed "
        "counts whole; return less, or split the work. NativeExecutor returns more, but verifies nothing"
    ),
    MemoryLimitReached: "the runtime of {name} needs more initial memory than the sandbox allows",
    ProgramFailed: "the interpreter ended within {name}: {last}",
}
_OF_PROGRAM: Final = {
    OutOfFuel: _BURNED,
    StackLimitReached: "{name} nests its calls too deeply for the sandbox: look for infinite recursion",
    OutputLimitReached: (
        "{name} wrote more than 64 MiB, in which each file that it changed or renamed counts whole; write "
        "less, or split the work"
    ),
    MemoryLimitReached: "{name} begins with more memory or table entries than the sandbox allows",
    ProgramFailed: "{name} exited with an error or trapped: {last}",
}


def failure(
    function: str,
    status: Status,
    fuel: int,
    seconds: float,
    log: bytes,
    *,
    is_program: bool = False,
    message: str = "",
) -> UnitFailed:
    """Return the error for a failed call or WebAssembly program, with the last lines of its log as a note."""
    text = log_text(log.decode("utf-8", errors="replace"))
    lines = [line[:LINE_LENGTH] for line in text.splitlines()[-LOG_LINES:]]
    last = lines[-1] if lines else "the log is empty"
    kind = KINDS.get(status, ProgramFailed)
    words = (_OF_PROGRAM if is_program else _OF_CALL)[kind]
    message = message or words.format(name=function, fuel=fuel, seconds=seconds, last=last)
    error = kind(message, function, status, fuel, text)
    if lines:
        error.add_note("\n".join(["The last lines that it printed:", *lines]))
    return error
