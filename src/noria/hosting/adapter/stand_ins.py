"""Replaces what the sandbox lacks: threads, a selector, two password hashes and a few modules."""

import asyncio
import hashlib
import http.client  # noqa: F401 - it must see that `ssl` is missing
import os
import socket
import sys
import threading
import time
import urllib.request  # noqa: F401 - the same
from concurrent.futures import Future, ThreadPoolExecutor
from importlib.util import find_spec
from types import ModuleType, SimpleNamespace
from typing import Any, Final

from . import pauses

STUBS: Final = ("ssl", "smtplib", "pdb", "pydoc", "webbrowser", "gunicorn", "uvicorn", "waitress")
"""Modules that programs import at their top, but need only for connections, debugging or their own server."""
SCRYPT_BYTES_MAX: Final = 64 << 20
USER: Final = 1000
INSTEAD_OF_THREADS: Final = {
    "limits": "its counts in memory would be forgotten too, so count the requests in SQLite",
    "aiosqlite": "use sqlite3 instead",
}


def install() -> None:
    """Put the replacements in place, before the application is imported."""
    sys.modules.update({name: _Stub(name) for name in STUBS})
    # urllib3 checks the version while it is imported.
    vars(sys.modules["ssl"]).update(
        OPENSSL_VERSION="OpenSSL 3", OPENSSL_VERSION_INFO=(3,), HAS_NEVER_CHECK_COMMON_NAME=False
    )
    asyncio.set_event_loop(_Loop())
    changes: list[tuple[Any, str, Any]] = [
        (sys, "__stdout__", sys.stderr),
        (sys, "stdout", sys.stderr),
        (os, "umask", lambda mask: 0o022),
        *((os, name, lambda: USER) for name in ("getuid", "geteuid", "getgid", "getegid")),
        (socket, "getfqdn", staticmethod(lambda name="": name or socket.gethostname())),
        (time, "sleep", staticmethod(pauses.sleep)),
        (hashlib, "scrypt", _scrypt),
        (hashlib, "pbkdf2_hmac", _pbkdf2_hmac),
        (asyncio, "new_event_loop", _Loop),
        (asyncio.events, "new_event_loop", _Loop),
        (ThreadPoolExecutor, "submit", _submit),
        (threading.Thread, "start", _refuse_thread),
    ]
    if find_spec("anyio"):
        backend = __import__("anyio._backends._asyncio", fromlist=["*"]).AsyncIOBackend
        changes.append((backend, "run_sync_in_worker_thread", staticmethod(_run_sync)))
    for owner, name, value in changes:
        setattr(owner, name, value)


class _StubClass(type):
    """Has every constant, such as ``ssl.TLSVersion.TLSv1``."""

    def __getattr__(cls, name: str) -> str:
        if not name[:1].isupper():
            raise AttributeError(name)
        return f"{cls.__name__}.{name}"


class _Stub(ModuleType):
    """Each name but the numbers of `ssl` is a class, which serves in annotations and `except` clauses."""

    def __getattr__(self, name: str) -> Any:
        def refuse(*_: Any, **__: Any) -> None:
            raise OSError(f"a hosted application cannot use {self.__name__}.{name}")

        if name.startswith("__"):
            raise AttributeError(name)
        if name.startswith(("OP_", "PROTOCOL_", "CERT_", "VERIFY_")):
            return vars(self).setdefault(name, len(vars(self)))
        return vars(self).setdefault(name, _StubClass(name, (OSError,), {"__init__": refuse}))


class _Loop(asyncio.BaseEventLoop):
    """An event loop without input or output. Its clock jumps to the next timer."""

    def __init__(self) -> None:
        super().__init__()
        self._now, self._selector = 0.0, SimpleNamespace(select=self._wait)
        self._process_events = self._write_to_self = lambda *_: None

    def time(self) -> float:
        return self._now

    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> Any:  # type: ignore[override]
        return asyncio.wrap_future(_submit(executor, func, *args), loop=self)

    def _wait(self, seconds: float | None) -> None:
        if seconds is None:
            raise RuntimeError("the application waits for an event that cannot come during this request")
        self._now += seconds


def _submit(_: object, function: Any, /, *positional: Any, **named: Any) -> Future[Any]:
    """Call a function at once. As in another thread, it sees no running loop and may start its own."""
    future: Future[Any] = Future()
    loop = asyncio._get_running_loop()
    if task := loop and asyncio.current_task():
        asyncio._leave_task(loop, task)
    asyncio._set_running_loop(None)
    try:
        future.set_result(function(*positional, **named))
    except BaseException as error:
        future.set_exception(error)
    asyncio._set_running_loop(loop)
    if loop and task:
        asyncio._enter_task(loop, task)
    return future


async def _run_sync(function: Any, arguments: Any, *_: Any, **__: Any) -> Any:
    return _submit(None, function, *arguments).result()


def _refuse_thread(thread: threading.Thread) -> None:
    starter = sys._getframe(1).f_globals.get("__name__", "")
    function = getattr(thread, "function", None) or getattr(thread, "_target", None) or type(thread)
    work = getattr(function, "__qualname__", thread.name)
    remedy = INSTEAD_OF_THREADS.get(starter.partition(".")[0], "do that work in a request")
    raise RuntimeError(
        f"a sandboxed application has no threads, but {starter} starts one for {work}; {remedy}, "
        "or in a group use `noria deploy --native`"
    )


def _scrypt(
    password: bytes, *, salt: bytes, n: int, r: int, p: int, maxmem: int = 0, dklen: int = 64
) -> bytes:
    if 128 * r * (n + p + 2) > SCRYPT_BYTES_MAX:
        raise ValueError(
            f"hosts refuse the parameters of scrypt, because n={n} and r={r} need over 64 MiB; "
            "n=2**15, r=8 and p=3 are about as strong as n=2**17"
        )
    return _derive(f"scrypt {n:d} {r:d} {p:d}", dklen, password, salt)


def _pbkdf2_hmac(
    hash_name: str, password: bytes, salt: bytes, iterations: int, dklen: int | None = None
) -> bytes:
    digest = hashlib.new(hash_name)
    return _derive(
        f"pbkdf2 {digest.name} {iterations:d}", digest.digest_size if dklen is None else dklen, password, salt
    )


def _derive(function: str, length: int, password: bytes, salt: bytes) -> bytes:
    """Let the worker compute the hash, which would take too much fuel here."""
    with open("/dev/kdf", "r+b", buffering=0) as device:  # noqa: PTH123
        try:
            device.write(
                f"{function} {length:d} {memoryview(password).hex()} {memoryview(salt).hex()}".encode()
            )
        except OSError:
            raise ValueError(f"hosts refuse the parameters of {function}") from None
        return device.read(length)
