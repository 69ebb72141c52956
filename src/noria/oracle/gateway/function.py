"""Loads the owner's function and calls it, outside the event loop that serves the reporters."""

from __future__ import annotations

import asyncio
import inspect
import os
import re
import sys
import traceback
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from typing import Final, Self

from noria.oracle.gateway.signature import GatewaySignature
from noria.oracle.sources.errors import InvalidSource
from noria.primitives.concurrency.background import serve_in_thread
from noria.primitives.concurrency.daemon_calls import call_in_daemon
from noria.primitives.errors import OperationError
from noria.primitives.text import one_line

CALL_SECONDS: Final = 65.0
"""The time limit of a call.

The members normally fetch for the last time 60 seconds after the request's block, and such a fetch waits for
only a few seconds. A later result would reach nobody.
"""
_MODULE: Final = "noria_gateway"


class FunctionFailed(OperationError):
    """The owner's code raised an exception, or returned something that its annotation does not allow."""


class GatewayFunction:
    """The owner's function. Use it with ``with``, or call `close`.

    Parameters
    ----------
    function
        A function or a coroutine function, with the annotations that `GatewaySignature` asks for.
    shows_messages
        Whether `FunctionFailed` quotes an exception's message. It may hold a URL with its key.

    Raises
    ------
    InvalidSource
        If the annotations do not fit.
    """

    def __init__(self, function: Callable[..., object], *, shows_messages: bool = False) -> None:
        self.signature = GatewaySignature.of_function(function)
        self._function = function
        self._shows_messages = shows_messages
        self._file = getattr(getattr(inspect.unwrap(function), "__code__", None), "co_filename", "")
        # All coroutines share one loop, because clients and connection pools belong to theirs. It is not the
        # server's loop, which a coroutine that blocks would stop.
        self._loop = asyncio.new_event_loop()
        serve_in_thread(self._loop, "gateway-coroutines", joins_executor=False)

    @classmethod
    def load(cls, reference: str, *, shows_messages: bool = False) -> Self:
        """Import ``FILE.py:NAME`` here, without a sandbox, or raise `InvalidSource` or `FunctionFailed`."""
        named = re.fullmatch(r"(.+\.py):(\w+)", reference)
        if named is None:
            raise InvalidSource(f"{reference} names no function: write FILE.py:NAME")
        path = Path(named[1]).expanduser().absolute()
        if not path.is_file():
            raise InvalidSource(f"there is no file {named[1]}: correct its path")
        function = _import(path, shows_messages).get(named[2])
        if not callable(function):
            raise InvalidSource(f"{named[1]} defines no function {named[2]}: correct the name")
        return cls(function, shows_messages=shows_messages)

    async def call(self, texts: Mapping[str, str]) -> bytes:
        """Return the encoded result, or raise `InvalidArguments` or `FunctionFailed`.

        A coroutine is cancelled after `CALL_SECONDS`. Nothing can end a plain function.
        """
        values = self.signature.values(texts)
        return await asyncio.wrap_future(call_in_daemon(lambda: self._encoded(values), "gateway-call"))

    def close(self) -> None:
        """Cancel the running coroutines."""
        self._loop.call_soon_threadsafe(self._loop.stop)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _encoded(self, values: Mapping[str, object]) -> bytes:
        with self._catching():
            result = self._function(**values)
        if inspect.isawaitable(result):
            result = asyncio.run_coroutine_threadsafe(self._awaited(result), self._loop).result()
        try:
            return self.signature.result.encode(result)
        except (TypeError, ValueError) as error:  # These messages name types and sizes, but no values.
            raise FunctionFailed(f"{error}: correct {self.signature.name} or its annotation") from error

    async def _awaited(self, work: Awaitable[object]) -> object:
        with self._catching():
            async with asyncio.timeout(CALL_SECONDS):
                return await work

    @contextmanager
    def _catching(self) -> Iterator[None]:
        """Turn every exception into `FunctionFailed`. `SystemExit` would otherwise stop an event loop."""
        try:
            yield
        except BaseException as error:
            # The cause is not chained, because its message can quote the owner's API key.
            raise FunctionFailed(describe_failure(error, self._file, self._shows_messages)) from None


def _import(path: Path, shows_messages: bool) -> dict[str, object]:
    """Run a file as a module that can import its neighbours, and return its names."""
    spec = spec_from_file_location(_MODULE, path)
    assert spec is not None
    assert spec.loader is not None
    # The folder comes last, so that a file such as `secrets.py` cannot replace a module that Noria needs.
    sys.path.append(str(path.parent))
    module = sys.modules[_MODULE] = module_from_spec(spec)
    try:
        spec.loader.exec_module(module)
    except (Exception, SystemExit) as error:
        names_only_code = isinstance(error, ImportError | SyntaxError | NameError)
        # The cause is not chained, because its message can quote the owner's API key.
        raise FunctionFailed(describe_failure(error, str(path), shows_messages or names_only_code)) from None
    return vars(module)


# Describes an exception of the owner's code without its message, which may quote a key.


MESSAGE_CHARACTERS_MAX: Final = 1_000
_VARIABLE: Final = re.compile(r"[A-Z][A-Z0-9]*(_[A-Z0-9]+)+")
"""Only a name such as ``API_KEY`` is shown, because a key may have been pasted in place of the name."""
_OTHER_THREAD: Final = "SQLite objects created in a thread"


def describe_failure(error: BaseException, file: str, shows_message: bool) -> str:
    """Name an exception's place and class, and its message or else what is safe to say of its cause.

    `file` holds the owner's function. Callers do not chain the exception.
    """
    place = _place(error, Path(file))
    if shows_message:
        # Unlike `str`, this survives an exception whose own `__str__` fails.
        text = one_line(traceback.format_exception_only(error)[-1])[:MESSAGE_CHARACTERS_MAX]
        return f"{place}: {text}"
    with suppress(Exception):  # An exception's own attributes can fail.
        if cause := _cause(error):
            return f"{place}: {type(error).__name__}: {cause}"
    return (
        f"{place}: {type(error).__name__} (its message may quote a key: see it with "
        "`gateway --show-messages`, or with `try --gateway` on a terminal)"
    )


def _place(error: BaseException, file: Path) -> str:
    """Name the last line that ran in the function's file, and in each of its neighbours."""
    frames = traceback.walk_tb(error.__traceback__)
    lines = {Path(frame.f_code.co_filename): line for frame, line in frames}
    own = [f"{path.name}, line {line}" for path, line in lines.items() if path.parent == file.parent]
    return ", then ".join(own) or file.name


def _cause(error: BaseException) -> str | None:
    """Recognise the common faults of a gateway's setup."""
    codes = [frame.f_code for frame, _ in traceback.walk_tb(error.__traceback__)]
    if isinstance(error, KeyError) and codes[-1] is type(os.environ).__getitem__.__code__:
        name = error.args[0] if _VARIABLE.fullmatch(error.args[0]) else "that this line reads"
        return f"the environment variable {name} is not set"
    if type(error).__module__ == "sqlite3" and str(error).startswith(_OTHER_THREAD):
        return "each call runs in a thread of its own, so connect to SQLite inside the function"
    # httpx and requests attach the response. urllib and aiohttp attach its status.
    status = getattr(getattr(error, "response", None), "status_code", None) or getattr(error, "status", None)
    # Any exception may have an attribute of that name, with any content. Only a number in the range of HTTP
    # statuses is shown, because another value could be a secret, and would be no server's answer.
    if isinstance(status, int) and 100 <= status < 600:
        return f"the server answered with status {status:d}"
    return None
