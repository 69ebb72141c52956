"""Who runs what, as text for a terminal of 80 columns."""

from __future__ import annotations

import textwrap
import unicodedata
from collections.abc import Iterator, Sequence
from typing import Any, Final

from noria.primitives.formatting import count_of
from noria.primitives.times import format_duration

WIDTH: Final = 80
NAME_COLUMNS: Final = 40
"""This leaves room for an address, and for the labels of `noria status`."""


def machine_lines(machines: Sequence[dict[str, Any]]) -> Iterator[str]:
    """Yield each machine's state, with its work below."""
    for machine in machines:
        jobs = machine["jobs"]
        if jobs is None:
            state = f"unknown, {machine['problem']}"
        else:
            used = sum(job["running"]["cores"] for job in jobs)
            cores = count_of(machine["cores"], "core")
            state = f"{used:,} of {cores} in use" if jobs else f"idle, {cores}"
        if machine["rest"]:
            state += f"; {machine['rest']}"
        title = _label(machine["miner"], machine["name"])
        yield from textwrap.wrap(f"{title}: {state}", WIDTH, subsequent_indent="      ")
        yield from (f"  {line}" for line in work_lines(jobs or ()))


def work_lines(jobs: Sequence[dict[str, Any]]) -> Iterator[str]:
    """Yield each person, with the running and the waiting work of each job below."""
    account = None
    for job in jobs:
        if job["account"] != account:
            account = job["account"]
            yield _label(account, job["name"])
        for state in ("running", "waiting"):
            if (tally := job[state])["count"]:
                count = count_of(tally["count"], "call" if job["native"] else "unit")
                cores = count_of(tally["cores"], "core")
                age = format_duration(tally["seconds"])
                yield f"  job {job['job']}: {count} {state}, {cores}, oldest {age}"


def _label(address: str, name: str) -> str:
    """Put the address first, so that a name can neither pass for one nor reverse it."""
    columns = 0
    for index, character in enumerate(name):
        columns += 2 if unicodedata.east_asian_width(character) in ("W", "F") else 1
        if columns > NAME_COLUMNS:
            return f"{address[:10]} {name[:index]}…"
    return f"{address[:10]} {name}" if name else address
