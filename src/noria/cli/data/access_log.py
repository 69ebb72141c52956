"""``noria data log`` and ``release``: what has left a data set, and what waits to leave."""

from __future__ import annotations

import json
import re
from contextlib import closing
from typing import Annotated, Any

import typer

from noria.cli.data.owner_options import NameArgument, OwnerOptions, open_folder
from noria.cli.shared.errors import BadArgument
from noria.cli.shared.help import examples
from noria.cli.shared.node_access import JsonOption
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.output import note, show, warn
from noria.datasets.arguments import describe_arguments
from noria.datasets.owner.database import Database, Entry
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.text import mask_unprintable
from noria.primitives.times import format_iso_time
from noria.primitives.types import Address

app = typer.Typer()


@app.command(epilog=examples("noria data log cardio", "noria data log cardio 7 --tracebacks"))
@with_groups
def log(
    *,
    name: NameArgument,
    request: Annotated[int | None, typer.Argument(help="Show only the request with this number.")] = None,
    tracebacks: Annotated[
        bool, typer.Option("--tracebacks", help="Add what scripts printed and raised. It can hold records.")
    ] = False,
    options: OwnerOptions,
    json_output: JsonOption = False,
) -> None:
    """Show who asked what, where it ran, what left, and what was paid."""
    with closing(open_folder(name, options).database()) as database:
        entries = database.entries() if request is None else [_entry(database, request)]
        _show(json_output, database, entries, "The service has seen no request.", tracebacks=tracebacks)


@app.command(epilog=examples("noria data release cardio", "noria data release cardio 7"))
@with_groups
def release(
    *,
    name: NameArgument,
    request: Annotated[int | None, typer.Argument(help="The request whose result may leave.")] = None,
    withhold: Annotated[bool, typer.Option("--withhold", help="Keep the result, and refund.")] = False,
    options: OwnerOptions,
    json_output: JsonOption = False,
) -> None:
    """Show the results that await review, or release or withhold one.

    The decision holds for every approved account that asks the same question.
    """
    with closing(open_folder(name, options).database()) as database:
        if request is not None:
            entry = _entry(database, request)
            if entry.outcome is None:
                raise BadArgument(f"request {request} has no result: see `noria data log {name} {request}`")
            database.review(entry.outcome, "withheld" if withhold else "released")
            if withhold and any(each.sent for each in database.entries() if each.outcome == entry.outcome):
                warn("this result has already left, and nothing recalls it")
            note(f"`noria data serve {name}` carries out the decision")
            entries = [entry]
        elif withhold:
            raise BadArgument(f"name the request to withhold: `noria data release {name}` lists them")
        else:
            entries = [
                each
                for each in database.entries("review")
                if (stored := database.stored(each.outcome)) and stored.review == "waiting"
            ]
        _show(json_output, database, entries, "No result awaits review.", results=True)


def _entry(database: Database, request: int) -> Entry:
    if found := [each for each in database.entries() if each.request == request]:
        return found[-1]
    raise BadArgument(f"the log has no request {request}: see `noria data log`")


def _show(
    json_output: bool,
    database: Database,
    entries: list[Entry],
    empty: str,
    *,
    results: bool = False,
    tracebacks: bool = False,
) -> None:
    names, rows = database.script_names(), []
    for entry in entries:
        stored = database.stored(entry.outcome)
        # Only ASCII shows a reviewer every character of a result.
        result = stored and ("failed" if stored.result is None else _ascii(stored.result.decode()))
        row: dict[str, Any] = {
            "request": entry.request,
            "time": format_iso_time(entry.time),
            "account": checksum_address(Address(entry.asker)),
            "state": entry.state,
            "reason": entry.reason,
            "script": entry.script,
            "script_name": names.get(entry.script or b""),
            "arguments": entry.arguments,
            "enclaves": list(dict.fromkeys((*entry.enclaves, *(stored.enclaves if stored else ())))),
            "fuel": stored and stored.fuel,
            "left": (result or "an answer whose text this log has lost") if entry.sent else None,
            "may_differ": bool(stored and stored.may_differ),
            "price_wei": str(entry.price),
            "paid_wei": str(entry.paid),
            "miners_wei": str(stored.cost if stored and entry.enclaves else 0),
            "transaction": entry.transaction or None,
        }
        if results:
            row |= {"result": result, "review": stored and stored.review}
        if tracebacks:
            row["log"] = "\n".join(filter(None, (entry.log, stored.log if stored else "")))
        rows.append(row)
    show(json_output, "\n\n".join(map(_text, rows)) or empty, requests=rows)


def _text(row: dict[str, Any]) -> str:
    lines = [f"request {row['request']}, {row['time']}, from {row['account']}: {row['state']}"]
    script = row["script"] and f"{row['script_name'] or 'an unknown script'} ({row['script'].hex()[:8]})"
    place = "in your sandbox" if row["fuel"] is not None else None
    cost = int(row["miners_wei"])
    facts = [
        ("asked", script and f"{script} {describe_arguments(row['arguments'] or {})}"),
        ("reason", row["reason"]),
        ("ran", f"in the enclaves of {', '.join(row['enclaves'])}" if row["enclaves"] else place),
        ("result", row.get("result")),
        ("flag", row["may_differ"] and "the sandbox warned of this result: `log --tracebacks` says why"),
        ("review", row.get("review")),
        ("left", row["left"] or "nothing"),
        ("paid", f"{exact_amount(int(row['paid_wei']))} to you, of {exact_amount(int(row['price_wei']))}"),
        ("cost", cost and f"{exact_amount(cost)} to miners"),
        *(("log", line) for line in row.get("log", "").splitlines()),
    ]
    return "\n".join(
        lines + [mask_unprintable(f"  {key:7}{value}").rstrip() for key, value in facts if value]
    )


def _ascii(text: str) -> str:
    return re.sub(r"[^ -~]", lambda match: json.dumps(match[0])[1:-1], text)
