"""Calls a WSGI or an ASGI application with one request."""

import asyncio
import errno
import inspect
import io
import sqlite3
import sys
import traceback
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, Final
from urllib.parse import unquote_to_bytes

from . import leftovers, pauses
from .messages import PHRASES, Request, Response

_is_request: Final = ContextVar("is_request", default=False)


def wsgi(application: Any, request: Request) -> Response:
    """Follow PEP 3333."""
    environ: dict[str, Any] = {}
    # A name with an underscore could pass for the gateway's header with a hyphen.
    for name, value in (header for header in request.headers if "_" not in header[0]):
        key = ("" if name in ("content-type", "content-length") else "HTTP_") + name.upper().replace("-", "_")
        environ[key] = environ[key] + ("; " if name == "cookie" else ",") + value if key in environ else value
    environ |= {
        "REQUEST_METHOD": request.method,
        "SCRIPT_NAME": "",
        "PATH_INFO": unquote_to_bytes(request.path.encode("latin-1")).decode("latin-1"),
        "QUERY_STRING": request.query,
        "RAW_URI": request.target,
        "REMOTE_ADDR": request.client,
        "SERVER_NAME": request.host,
        "SERVER_PORT": str(request.port),
        "SERVER_PROTOCOL": "HTTP/1.1",
        "wsgi.version": (1, 0),
        "wsgi.url_scheme": request.scheme,
        "wsgi.input": io.BytesIO(request.body),
        "wsgi.errors": sys.stderr,
        "wsgi.multithread": False,
        "wsgi.multiprocess": True,
        "wsgi.run_once": True,
    }
    response = Response()

    def start_response(status: str, headers: list[tuple[str, str]], exc_info: Any = None) -> Any:
        if exc_info and any(response.parts):
            raise exc_info[1]
        response.status, response.headers = status, headers
        return response.parts.append

    parts = application(environ, start_response)
    try:
        response.parts.extend(parts)
    finally:
        if hasattr(parts, "close"):
            _close(parts)
    return response


def _close(parts: Any) -> None:
    """Run what follows a response. As on a server, its failure no longer changes the response."""
    pauses.begin()
    try:
        with suppress(pauses.TooLate):
            parts.close()
    except Exception as error:
        _log_late(error)
    pauses.reset()


def _log_late(error: BaseException) -> None:
    """Log an error that follows the response. If it shows that the state is full, the request is undone."""
    traceback.print_exception(error)
    for each in (error, error.__cause__):
        code = getattr(each, "sqlite_errorcode", None)
        if each and (code == sqlite3.SQLITE_FULL or getattr(each, "errno", None) == errno.ENOSPC):
            leftovers.failures.append(each)


def is_asgi(application: Any) -> bool:
    """Return whether the application is a coroutine function, or is called through one."""
    return any(map(inspect.iscoroutinefunction, (application, application.__call__)))


class Asgi:
    """Follows ASGI 3. The lifespan starts once, and ends after every request, where it may save data."""

    def __init__(self, application: Any) -> None:
        self._application, self._loop = application, asyncio.new_event_loop()
        self._loop.set_exception_handler(_log_unhandled)
        self.state: dict[str, Any] = {}
        self._events: asyncio.Queue[Any] = asyncio.Queue()
        self._replies: asyncio.Queue[Any] = asyncio.Queue()
        self._lifespan = self._loop.create_task(self._live())
        self._tell("startup")
        self._tasks = asyncio.all_tasks(self._loop)
        if self._tasks - {self._lifespan}:
            print("noria: background tasks do not run between requests, so save data in the request itself")

    def __call__(self, request: Request) -> Response:
        """Answer a request, and finish the tasks that it has started."""
        response = Response()
        ended = self._loop.create_future()
        main = self._loop.create_task(self._answer(request, response, ended))
        self._loop.run_until_complete(asyncio.wait([main, ended], return_when=asyncio.FIRST_COMPLETED))
        if not ended.done():
            main.result()
            raise RuntimeError("the application returned without completing its response")
        self._finish({main})
        pauses.reset()
        # Sleeping lets every task that is ready, such as the reader of a queue, run until it waits again.
        if self._tasks - {self._lifespan}:
            self._loop.run_until_complete(asyncio.sleep(1e-6))
        return response

    def _finish(self, tasks: set[asyncio.Task[Any]]) -> None:
        """Run what follows a response. As on a server, its failure no longer changes the response."""
        began = self._loop.time()
        while tasks := tasks | asyncio.all_tasks(self._loop) - self._tasks or self._await_timers():
            seconds = began + pauses.SECONDS_MAX - self._loop.time()
            if seconds <= 0:
                for task in sorted(map(_describe, tasks)):
                    pauses.warn_of_dropped(task)
                return
            waiting = asyncio.wait(tasks, timeout=seconds + 1e-6, return_when=asyncio.FIRST_COMPLETED)
            done, tasks = self._loop.run_until_complete(waiting)
            for each in done:
                # Python would report an error that nobody has asked for only when it frees the task.
                if each._log_traceback and isinstance(error := each.exception(), Exception):
                    _log_late(error)
                if self._loop.time() - began > pauses.SECONDS_NOTICED:
                    pauses.warn_of_early(_describe(each))

    def _await_timers(self) -> set[asyncio.Task[Any]]:
        """Return a task for each call that the request has scheduled, as with ``loop.call_later``."""
        timers = (each for each in vars(self._loop)["_scheduled"] if not each.cancelled())
        own = (each for each in timers if each._context.get(_is_request))
        return {self._loop.create_task(_timer(each.when() - self._loop.time())) for each in own}

    def shut_down(self) -> None:
        """End the lifespan, or raise `RuntimeError`."""
        if not self._lifespan.done():
            self._tell("shutdown")

    def _tell(self, event: str) -> None:
        self._events.put_nowait({"type": f"lifespan.{event}"})
        reply = self._loop.run_until_complete(self._replies.get())
        if reply["type"].endswith(".failed"):
            raise RuntimeError(f"the lifespan's {event} failed: {reply.get('message', '')}")

    async def _live(self) -> None:
        scope = {"type": "lifespan", "asgi": {"version": "3.0"}, "state": self.state}
        try:
            await self._application(scope, self._events.get, self._replies.put)
        except Exception:
            # An application without a lifespan raises before it takes the first event.
            if self._events.empty():
                self._replies.put_nowait({"type": "lifespan.failed", "message": traceback.format_exc()})
        self._replies.put_nowait({"type": "lifespan.ended"})

    async def _answer(self, request: Request, response: Response, ended: asyncio.Future[None]) -> None:
        _is_request.set(True)
        unread = [{"type": "http.request", "body": request.body, "more_body": False}]

        async def receive() -> dict[str, Any]:
            if unread:
                return unread.pop()
            await asyncio.shield(ended)
            return {"type": "http.disconnect"}

        async def send(message: dict[str, Any]) -> None:
            if message["type"] == "http.response.start":
                response.status = f"{message['status']:d} {PHRASES.get(message['status'], '')}"
                pairs = message.get("headers", ())
                response.headers = [
                    (name.decode("latin-1"), value.decode("latin-1")) for name, value in pairs
                ]
            elif not ended.done():
                response.parts.append(bytes(message.get("body", b"")))
                if not message.get("more_body"):
                    ended.set_result(None)
                    pauses.begin()

        path = request.path.encode("latin-1")
        scope = {
            "type": "http",
            "asgi": {"version": "3.0", "spec_version": "2.4"},
            "http_version": "1.1",
            "method": request.method,
            "scheme": request.scheme,
            "path": unquote_to_bytes(path).decode(errors="replace"),
            "raw_path": path,
            "query_string": request.query.encode("latin-1"),
            "root_path": "",
            "headers": [(name.encode("latin-1"), value.encode("latin-1")) for name, value in request.headers],
            "client": (request.client, 0),
            "server": (request.host, request.port),
            "state": dict(self.state),
        }
        await self._application(scope, receive, send)


async def _timer(seconds: float) -> None:
    await asyncio.sleep(seconds)


def _log_unhandled(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    if isinstance(error := context.get("exception"), Exception):
        _log_late(error)
    else:
        loop.default_exception_handler(context)


def _describe(task: asyncio.Task[Any]) -> str:
    name = getattr(task.get_coro(), "__qualname__", "Asgi._answer")
    return {"Asgi._answer": "a background task", "_timer": "a scheduled call"}.get(name, f"the task {name}()")
