"""Calls a WSGI or an ASGI application with one request."""

import asyncio
import inspect
import io
import sys
import traceback
from typing import Any, Final
from urllib.parse import unquote_to_bytes

from .messages import PHRASES, Request, Response

TASK_SECONDS: Final = 60
"""How long a request's tasks may sleep after its response. Sleeping takes no real time."""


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
            parts.close()
    return response


def is_asgi(application: Any) -> bool:
    """Return whether the application is a coroutine function, or is called through one."""
    return any(map(inspect.iscoroutinefunction, (application, application.__call__)))


class Asgi:
    """Follows ASGI 3. The lifespan starts once, and ends after every request, where it may save data."""

    def __init__(self, application: Any) -> None:
        self._application, self._loop = application, asyncio.new_event_loop()
        self._state: dict[str, Any] = {}
        self._events: asyncio.Queue[Any] = asyncio.Queue()
        self._replies: asyncio.Queue[Any] = asyncio.Queue()
        self._lifespan = self._loop.create_task(self._live())
        self._tell("startup")
        self._tasks = asyncio.all_tasks(self._loop)
        if self._tasks - {self._lifespan}:
            print("noria: background tasks do not run between requests, so save data in the request itself")

    def __call__(self, request: Request) -> Response:
        """Answer a request, and finish the tasks that it has started."""
        response = self._loop.run_until_complete(self._answer(request))
        deadline = self._loop.time() + TASK_SECONDS
        while tasks := asyncio.all_tasks(self._loop) - self._tasks:
            if self._loop.time() >= deadline:
                raise TimeoutError(f"the request has left a task that does not end: {tasks.pop()}")
            self._loop.run_until_complete(asyncio.wait(tasks, timeout=deadline - self._loop.time()))
        # Sleeping lets every task that is ready, such as the reader of a queue, run until it waits again.
        if self._tasks - {self._lifespan}:
            self._loop.run_until_complete(asyncio.sleep(1e-6))
        return response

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
        scope = {"type": "lifespan", "asgi": {"version": "3.0"}, "state": self._state}
        try:
            await self._application(scope, self._events.get, self._replies.put)
        except Exception:
            # An application without a lifespan raises before it takes the first event.
            if self._events.empty():
                self._replies.put_nowait({"type": "lifespan.failed", "message": traceback.format_exc()})
        self._replies.put_nowait({"type": "lifespan.ended"})

    async def _answer(self, request: Request) -> Response:
        response, ended = Response(), asyncio.Event()
        unread = [{"type": "http.request", "body": request.body, "more_body": False}]

        async def receive() -> dict[str, Any]:
            if unread:
                return unread.pop()
            await ended.wait()
            return {"type": "http.disconnect"}

        async def send(message: dict[str, Any]) -> None:
            if message["type"] == "http.response.start":
                response.status = f"{message['status']:d} {PHRASES.get(message['status'], '')}"
                pairs = message.get("headers", ())
                response.headers = [
                    (name.decode("latin-1"), value.decode("latin-1")) for name, value in pairs
                ]
            elif not ended.is_set():
                response.parts.append(bytes(message.get("body", b"")))
                if not message.get("more_body"):
                    ended.set()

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
            "state": dict(self._state),
        }
        try:
            await self._application(scope, receive, send)
        except Exception:
            # An application may send its own error page first. A failed background task must not pass.
            if not (ended.is_set() and response.status.startswith("5")):
                raise
            traceback.print_exc()
        if not ended.is_set():
            raise RuntimeError("the application returned without completing its response")
        return response
