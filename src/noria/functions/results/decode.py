"""Decode the output of a Python unit: a value, or an exception with its remote traceback."""

from __future__ import annotations

import builtins
import errno
import importlib
import os
import re
import sys
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path, PosixPath
from typing import Any, Final

from noria.functions.capture.analysis.error_numbers import has_foreign_text
from noria.functions.capture.analysis.warnings import Risk
from noria.functions.capture.large.refusals import name_native_tier
from noria.functions.results.decoder import Budget
from noria.functions.results.gaps import advice_on_gap
from noria.functions.results.misses import NOTHING_UNSENT, UnsentState
from noria.functions.results.notices import MISSED, all_notices
from noria.functions.results.parts import ClassOf, decode_any, local_errno, new_instance, set_attributes
from noria.primitives.differences import NOTHING_ALLOWED, Allowed
from noria.primitives.errors import Error
from noria.primitives.text import printable
from noria.work.errors import MalformedResult
from noria.work.guest.container import OUTPUT_MAGIC, Raised, parse_raised
from noria.work.guest.decoder import MalformedValue, decode
from noria.work.guest.encoder import MAX_BYTES, SCALARS
from noria.work.guest.kinds import UnencodableValue
from noria.work.reports import split_report
from noria.work.science_guest.libraries import LIBRARIES
from noria.work.science_patches.notices import COUNT_MAX, LENGTH_MAX

NONE: Final[Mapping[str, type]] = {}
OS_ERROR_MODULES: Final = frozenset({"gzip", "shutil", "urllib.error"})
"""The modules that are imported for their subclasses of `OSError`, so that `except OSError` catches them."""
AXIS_MESSAGE: Final = re.compile(
    r"((?P<prefix>.*): )?axis (?P<axis>-?\d{1,20}) is out of bounds for array of dimension (?P<ndim>\d{1,20})"
)
"""The runtime sends only the message of NumPy's `AxisError`, which holds all its fields."""
CACHE_FRAME: Final = 'joblib/_store_backends.py", line'
NO_CACHE: Final = (
    "joblib.Memory writes its cache to files, which this call does not have; use Memory(None), or "
    "functools.cache"
)
"""Replaces the system's "Function not implemented"."""
NO_FILES: Final = "a call sees only the files that travel with it"


class RemoteTraceback(Error):
    """The sandbox's traceback as text. It is the ``__cause__`` of every remote exception."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.text = printable(text)

    def __str__(self) -> str:
        return f"\n\n{self.text}"


class RemoteError(Error):
    """A stand-in for a remote exception whose class is unknown or that would exit the process.

    Attributes
    ----------
    kind
        Module and qualified name of the original class, such as ``builtins:SystemExit``.
    message
        The text of the original exception.
    """

    def __init__(self, kind: str, message: str) -> None:
        super().__init__(kind, message)
        self.kind = printable(kind)
        self.message = printable(message)

    def __str__(self) -> str:
        name = self.kind.removeprefix("builtins:").replace(":", ".")
        return f"{name}: {self.message}" if self.message else name


def decode_result(
    output: bytes,
    classes: Mapping[str, type] = NONE,
    *,
    limit: int = MAX_BYTES,
    receive: Callable[..., object] | None = None,
    tables: Mapping[str, type] = NONE,
    unsent: UnsentState = NOTHING_UNSENT,
    allowed: Allowed = NOTHING_ALLOWED,
) -> Any:
    """Return the function's result, or raise its exception.

    Parameters
    ----------
    output
        The output of a unit with status 0.
    classes
        `Call.classes`: the only classes of the user that the decoder instantiates.
    limit
        Maximum size of the output, in bytes.
    receive
        Makes the stand-in for each pickled object. Without it, a pickle is malformed.
    tables, unsent, allowed
        Those of the `Call`.

    Raises
    ------
    Exception
        The function's exception, with a `RemoteTraceback` as its cause. It keeps its type if the type is in
        the standard library, in a loaded scientific library or in `classes`. Otherwise it becomes
        `RemoteError`.
    MalformedResult
        If `output` is not a valid result.
    """
    # The next call would upload a `Path`, and so a file of the miner's choice.
    classes = {name: kind for name, kind in classes.items() if kind not in (Path, PosixPath)}
    output = split_report(output)[1]
    kind = output[8:9]
    body = output[9:]
    if output[:8] != OUTPUT_MAGIC or kind not in (b"V", b"X", b"G"):
        raise MalformedResult(
            "malformed result: the header is wrong; did the function write to descriptor 1?"
        )
    budget = Budget(receive=receive, tables=tables, on_miss=unsent.listener(allowed), allowed=allowed)
    try:
        if kind != b"X":
            _warn_of_error_texts(body)
        if kind == b"V":
            return decode_any(body, partial(_class_of, classes), limit, budget)
        if kind == b"G":
            return _group(body, partial(_class_of, classes), limit, budget)
        raised = parse_raised(body) if len(body) <= limit else None
    except MalformedValue as error:
        raise MalformedResult(str(error)) from None
    if raised is None:
        raise MalformedResult(
            f"malformed result: an exception of {len(body)} bytes; at most {limit} are allowed"
        )
    _warn_of_error_texts(raised.arguments or b"")
    exception = _exception(raised, classes)
    if isinstance(exception, OSError) and exception.errno == errno.ENOSYS and CACHE_FRAME in raised.traceback:
        exception.strerror = NO_CACHE
    if advice := advice_on_gap(raised.traceback):
        exception.add_note(advice)
    for note in raised.notes:
        if not note.startswith(MISSED):
            exception.add_note(printable(note))
    notices = [note for note in raised.notes if note.startswith(MISSED)]
    exception = unsent.explain(exception, notices, raised.message, raised.traceback)
    if advice := file_advice(exception):
        exception.add_note(advice)
    raise exception from RemoteTraceback(unsent.with_cell_names(raised.traceback))


def notices_of(output: bytes) -> list[str]:
    """Return the notices in the output of a unit with status 0. `decode_result` reports a malformed one."""
    output = split_report(output)[1]
    try:
        if not has_raised(output):
            return all_notices(output[9:])[0]
        notes = [note for note in parse_raised(output[9:]).notes if note.startswith(MISSED)]
    except MalformedValue:
        return []
    return [printable(note[:LENGTH_MAX]) for note in notes[:COUNT_MAX]]


def has_raised(output: bytes) -> bool:
    """Return whether the output of a unit with status 0 is an exception."""
    return output.startswith(OUTPUT_MAGIC + b"X")


def has_exited(output: bytes) -> bool:
    """Return whether that exception is a `SystemExit` that reports success."""
    try:
        raised = parse_raised(output[9:]) if has_raised(output) else None
    except MalformedValue:
        return False
    return raised is not None and raised.kind == "builtins:SystemExit" and raised.message in ("", "None", "0")


def file_error(output: bytes, classes: Mapping[str, type] = NONE) -> str:
    """Return the class and text of an output's exception if scratch space may cure it; otherwise nothing."""
    try:
        raised = parse_raised(output[9:]) if has_raised(output) else None
    except MalformedValue:
        return ""
    if raised is None:
        return ""
    kind = _exception_class(raised.kind, classes)
    is_curable = raised.kind == "sqlite3:OperationalError" or (kind is not None and issubclass(kind, OSError))
    return f"{raised.kind}: {raised.message}" if is_curable else ""


def file_advice(error: Exception) -> str:
    """Explain why a call could not read or write a file; empty for other errors."""
    path = getattr(error, "filename", None) if isinstance(error, OSError) else None
    # NumPy's readers name the file only in their message.
    name = repr(path)[:200] if isinstance(path, str | bytes) else "the file"
    if type(error) is FileNotFoundError:
        return (
            f"{NO_FILES}: to read {name}, pass it as a Path argument or name it in files= (--files); to "
            "write it, create its folder in the call"
        )
    if type(error) is OSError and path and error.errno in (errno.EROFS, errno.ENOSYS):
        return f"{NO_FILES}: to write {name}, set files=[] or output=, or return the data instead"
    if type(error) is OSError and error.errno == errno.ENOSPC:
        return f"{NO_FILES}; it may add 64 MiB in /tmp, and 16,384 new files, folders and links: remove some"
    return ""


def _warn_of_error_texts(data: bytes) -> None:
    """Warn of error numbers in strings that the sandbox's checks miss, such as those of libraries."""
    if has_foreign_text(data) and Risk.ERROR_NUMBER.value.encode() not in data:
        Risk.ERROR_NUMBER.warn("the text of an OSError in the result")


def _group(body: bytes, class_of: ClassOf, limit: int, budget: Budget) -> Any:
    """Decode the results of a scientific group. Each entry is one encoded result, or a list of numbers."""
    match decode(body, limit=limit):
        case (list(encoded), bool() | None as has_raised) if encoded and all(map(_is_entry, encoded)):
            budget.containers = len(encoded) - 1
            budget.values = sum(len(entry) for entry in encoded if type(entry) is list)
            results: list[Any] = []
            try:
                for entry in encoded:
                    results += entry if type(entry) is list else [decode_any(entry, class_of, limit, budget)]
            except MalformedValue:
                if len(encoded) == 1 or not budget.is_spent:
                    raise
                raise UnencodableValue("too many values", "use a smaller chunksize", "results") from None
            return results if has_raised is None else (results, has_raised)
    raise MalformedValue("malformed result: the results of a group expected")


def _is_entry(entry: object) -> bool:
    if type(entry) is list:
        return bool(entry) and SCALARS.issuperset(map(type, entry))
    return type(entry) is bytes


def _class_of(classes: Mapping[str, type], name: str) -> type | None:
    """Find a class that was sent, or an exception class of a loaded scientific library."""
    module, _, path = name.partition(":")
    if name in classes or module.partition(".")[0] not in LIBRARIES:
        return classes.get(name)
    kind = getattr(sys.modules.get(module), "__dict__", {}).get(path)
    return kind if isinstance(kind, type) and issubclass(kind, Exception) else None


def _exception(raised: Raised, classes: Mapping[str, type]) -> Exception:
    """Rebuild an exception, or return `RemoteError` if its class or arguments are unavailable."""
    unknown = RemoteError(raised.kind, raised.message)
    kind = _exception_class(raised.kind, classes)
    if kind is None or raised.arguments is None:
        return unknown
    try:
        arguments = decode_any(raised.arguments, classes.get)
        attributes = decode_any(raised.attributes, classes.get) if raised.attributes else {}
        if type(arguments) is not tuple or not _plain_names(attributes):
            return unknown
        if raised.kind == "noria:UnencodableValue":
            refusal = UnencodableValue(*arguments)
            name_native_tier(refusal)
            return refusal
        if "errno name" in attributes:
            # The output of release 0.2.0.
            arguments = _local_errno(arguments, attributes.pop("errno name"))
            if kind.__module__ == "builtins":
                # `OSError` selects the subclass from the error number.
                kind = type(OSError(*arguments))
        if raised.kind == "numpy.exceptions:AxisError" and (found := AXIS_MESSAGE.fullmatch(raised.message)):
            return kind(int(found["axis"]), int(found["ndim"]), found["prefix"])
        error: Exception = new_instance(kind, arguments)
        set_attributes(error, attributes)
    except Exception:
        return unknown
    if raised.attributes is None:
        error.add_note("The attributes of this exception could not be sent from the sandbox")
    # `OSError` selects a subclass from the error number.
    return error if type(error) is kind or kind is OSError else unknown


def _local_errno(arguments: tuple[Any, ...], name: str | None) -> tuple[Any, ...]:
    """Translate the arguments of an `OSError` to the local error number and message."""
    if type(name) is not str:
        return arguments
    number = local_errno(name)
    text = os.strerror(number) if arguments[1] is None else arguments[1]
    return (number, text, *arguments[2:])


def _plain_names(attributes: object) -> bool:
    """Whether `attributes` is a dictionary without special names, which could alter exception handling."""
    return type(attributes) is dict and all(
        type(name) is str and not name.startswith("__") for name in attributes
    )


def _exception_class(name: str, classes: Mapping[str, type]) -> type[Exception] | None:
    """Find an exception class. Only `OS_ERROR_MODULES` may be imported."""
    module, _, path = name.partition(":")
    kind: object = _class_of(classes, name)
    if module in OS_ERROR_MODULES:
        importlib.import_module(module)
    if name == "noria:UnencodableValue":
        kind = UnencodableValue
    elif kind is None and module == "builtins":
        kind = getattr(builtins, path, None)
    elif kind is None and module.partition(".")[0] in sys.stdlib_module_names:
        kind = vars(sys.modules[module]).get(path) if module in sys.modules else None
    if name == "re:PatternError" and kind is None:
        return re.error  # its name before Python 3.13
    if not isinstance(kind, type) or not issubclass(kind, Exception):
        return None
    return kind if kind is UnencodableValue or f"{kind.__module__}:{kind.__qualname__}" == name else None
