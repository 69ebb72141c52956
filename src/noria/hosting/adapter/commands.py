"""Obeys the owner's signed orders (``docs/protocol/sandbox.md``, "Commands").

An order is a request. It only stores its command in a file that each start-up looks for. Hosts therefore
repeat the start-up, which has the fuel for a command, and undo both if it fails.
"""

import json
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from .messages import Request, Response, plain

HEADER: Final = "noria-command"
"""It holds the signature of the body. Gateways drop it."""
OWNER: Final = Path("/noria/owner")
FOLDER: Final = Path("/commands")
NEXT: Final = FOLDER / "next"
KEPT_SECONDS: Final = 86_400

_is_used = False
"""Whether a command has run in this memory."""


def answer(request: Request) -> Response | None:
    """Answer an order. Return None for a visitor's request."""
    if _is_used:
        # This causes a start-up without the command's traces, even if the owner has gone.
        NEXT.unlink(missing_ok=True)
    if (signature := dict(request.headers).get(HEADER)) is None:
        return None
    is_signed = import_module(".signatures", __package__).is_signed
    if not (OWNER.exists() and is_signed(OWNER.read_bytes(), request.body, _unhex(signature))):
        return plain(403)
    order = json.loads(request.body)
    if time.time() > order["expires"]:
        return plain(403)
    file = FOLDER / f"{order['name']}.json"
    record = json.loads(file.read_bytes()) if file.exists() else {}
    if order["action"] != "claim" and record.get("session") != order["session"]:
        return plain(409 if record else 404)
    if order["action"] == "run":
        if record["ticket"] != order["ticket"] or file.with_suffix(".report").exists():
            return plain(409)
        NEXT.write_bytes(request.body)
    elif order["action"] == "close":
        _forget(file)
    else:
        return _renew(file, order["session"])
    return plain(200)


@contextmanager
def pending() -> Iterator[None]:
    """Run the stored command, if there is one. It counts only if the application then starts in the block."""
    global _is_used
    if not (NEXT.exists() and (stored := NEXT.read_bytes())):
        NEXT.unlink(missing_ok=True)
        yield
        return
    _is_used = True
    order = json.loads(stored)
    NEXT.write_bytes(b"")
    console = import_module(".console", __package__).Console(order)
    if code := import_module(".programs", __package__).run(order["command"], console):
        console.give_up(code)
    try:
        yield
        (FOLDER / f"{order['name']}.report").write_bytes(console.report(0))
    except BaseException as error:
        console.say("noria: the application does not start after this command:")
        console.blame(error)
        console.give_up(1)


def _renew(file: Path, session: str) -> Response:
    """Draw a ticket, which cancels all earlier orders to run. Also return the report of a finished run."""
    for other in FOLDER.glob("*.json"):
        if other != file and json.loads(other.read_bytes())["time"] < time.time() - KEPT_SECONDS:
            _forget(other)
    record: dict[str, Any] = {"session": session, "ticket": os.urandom(16).hex(), "time": time.time()}
    FOLDER.mkdir(exist_ok=True)
    file.write_text(json.dumps(record))
    report = file.with_suffix(".report")
    return Response(
        "200 OK", [], [record["ticket"].encode(), b"\n", report.read_bytes() if report.exists() else b""]
    )


def _forget(file: Path) -> None:
    file.unlink()
    file.with_suffix(".report").unlink(missing_ok=True)
    if not any(FOLDER.iterdir()):
        FOLDER.rmdir()


def _unhex(text: str) -> bytes:
    try:
        return bytes.fromhex(text)
    except ValueError:
        return b""
