"""The texts and fields that several of the owner's commands print."""

from __future__ import annotations

import time
from typing import TextIO

from noria.hosting.hub.views import App, honest_use
from noria.primitives.amounts import short_amount
from noria.primitives.text import printable
from noria.primitives.times import DAY_SECONDS, format_duration, format_time


def show_bytes(data: bytes, stream: TextIO) -> None:
    """Write an application's output unchanged, but escape control characters on a terminal."""
    stream.buffer.write(printable(data.decode(errors="replace")).encode() if stream.isatty() else data)
    stream.flush()


def paid_for(app: App, is_native: bool = False) -> str:
    """Say how long the escrow lasts."""
    now = int(time.time())
    seconds = _dates(app, is_native, now)[0] - now
    span = f"{seconds // DAY_SECONDS} days" if seconds >= 2 * DAY_SECONDS else format_duration(seconds)
    condition = " with honest hosts" if is_native else ""
    return "frozen" if app.is_frozen else f"paid for at least {span}{condition}"


def dates(app: App, is_native: bool = False) -> str:
    """Name the escrow, and the earliest dates of freezing and of deletion."""
    freezes, deleted = map(format_time, _dates(app, is_native, int(time.time())))
    first = "It is frozen" if app.is_frozen else f"It can freeze from {freezes}"
    return (
        f"The escrow holds {short_amount(app.escrow)}. {first},\n"
        f"and the hosts can delete it from {deleted}: `noria app top-up {app.name} AMOUNT` delays both."
    )


def money_fields(app: App, is_native: bool = False) -> dict[str, object]:
    """Return the same for ``--json``."""
    freezes, deleted = _dates(app, is_native, int(time.time()))
    fields = {"escrow_wei": str(app.escrow), "price_wei": str(app.price), "use_wei": str(app.use)}
    if is_native:
        fields |= {"use_wei": str(honest_use(app)), "contract_use_wei": str(app.use)}
    return {"name": app.name, **fields, "frozen": app.is_frozen, "freezes": freezes, "deleted": deleted}


def _dates(app: App, is_native: bool, now: int) -> tuple[int, int]:
    return app.dates(now, honest_use(app) if is_native else None)
