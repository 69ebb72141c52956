"""The start-up, and one request in its image."""

import gc
import io
import json
import os
import sys
import tempfile
import traceback
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from . import (
    commands,
    databases,
    draws,
    frameworks,
    leftovers,
    local_time,
    memory,
    open_files,
    restarts,
    seeds,
    stand_ins,
)
from .advice import advise
from .messages import Request, Response, plain
from .servers import Asgi, is_asgi, wsgi

_IS_VISITED_ON_TRIAL: Final = Path("/noria/trial-visits").exists()
"""Only the owner's machine adds that file, while it tries a version before its deployment."""

_answer: Callable[[Request], Response]


def start() -> None:
    """Import the application and prepare what its requests share. Exit with 1 if that fails."""
    global _answer
    try:
        settings = json.loads(Path("/noria/settings.json").read_bytes())
        os.environ.update(settings["variables"])
        os.chdir("/app")
        seeds.install()
        stand_ins.install()
        local_time.on_unknown.append(advise)
        local_time.install()
        databases.install()
        draws.begin()
        with commands.pending():
            # A command may have chosen another zone.
            local_time.tzset()
            restarts.begin()
            application = frameworks.load(settings["entry"])
            _answer = Asgi(application) if is_asgi(application) else partial(wsgi, application)
            frameworks.warm_up()
            leftovers.end_start_up()
            restarts.end()
            roots = {"app": application, "the lifespan's state": getattr(_answer, "state", None)}
            draws.end(roots)
            memory.end_start_up(roots)
            restarts.check_reload()
            databases.end_start_up()
    except BaseException as error:
        _log(error)
        os._exit(1)
    # A request then finds its own objects quickly, and no collection writes to the image's pages.
    gc.freeze()


def serve() -> None:
    """Answer the request on stdin. Exit with 1, which discards all changes, if a write has failed."""
    seeds.renew()
    vars(tempfile)["_name_sequence"] = None
    restarts.begin_request()
    open_files.begin_request()
    try:
        request = Request(b"".join(iter(lambda: os.read(0, 1 << 16), b"")))
    except ValueError:
        output = plain(400).encode("GET")
    else:
        try:
            if _IS_VISITED_ON_TRIAL and request.method == "BATCH":
                os.write(1, _answer_batch(json.loads(request.body)).encode(request.method))
                os._exit(0)
            output = (commands.answer(request) or _answer(request)).encode(request.method)
        except BaseException as error:
            _log(error)
            output = plain(500).encode(request.method)
    try:
        variables = memory.changes(everywhere=_IS_VISITED_ON_TRIAL or bool(restarts.changed_tables()))
        if isinstance(_answer, Asgi):
            _answer.shut_down()
        open_files.warn_of_emptied(leftovers.instances(io.FileIO))
        leftovers.end_request()
        restarts.end_request(variables)
        os.write(1, output)
    except BaseException as error:
        _log(error)
        os._exit(1)
    os._exit(0)


def _answer_batch(requests: list[str]) -> Response:
    """Answer requests in one memory, as a server would. Also name what the second one has changed."""

    def respond(text: str) -> str:
        request = Request(text.encode("latin-1"))
        try:
            return _answer(request).encode(request.method).decode("latin-1")
        except Exception:
            return plain(500).encode(request.method).decode("latin-1")

    responses = [respond(requests[0])]
    memory.accept_changes()
    responses.append(respond(requests[1]))
    changed = memory.changes(everywhere=True)
    responses += map(respond, requests[2:])
    return Response("200 OK", [], [json.dumps([changed, responses]).encode()])


def _log(error: BaseException) -> None:
    """Log the traceback from the application's first frame on."""
    frames = error.__traceback__
    while frames and frames.tb_frame.f_code.co_filename.startswith(("/noria/", "<frozen")):
        frames = frames.tb_next
    traceback.print_exception(type(error), error, frames)
    sys.stderr.flush()
