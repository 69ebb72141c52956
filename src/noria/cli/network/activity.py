"""Who runs what, as text for a terminal of 80 columns."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from noria.cli.shared.columns import cut, fitted
from noria.market.requester.machine_names import machine_name
from noria.market.requester.waits import describe_wait
from noria.primitives.formatting import count_of
from noria.primitives.times import format_duration
from noria.primitives.types import Address

NAME_COLUMNS: Final = 40
"""This leaves room for an address, and for the labels of `noria status`."""


def group_lines(machines: Sequence[dict[str, Any]] | None, problem: str | None) -> list[str]:
    """Return the beginning of a group's status: its machines, or why they are unknown, and an empty line."""
    if machines:
        return [*machine_lines(machines), ""]
    return [*fitted(f"The machines' work is unknown: {problem}."), ""] if problem else []


def machine_names(addresses: Sequence[str]) -> str:
    """List machines by the names that this process has heard."""
    return ", ".join(machine_name(Address(bytes.fromhex(each[2:]))) for each in addresses)


def machine_lines(machines: Sequence[dict[str, Any]]) -> Iterator[str]:
    """Yield each machine's state, with its work below."""
    for machine in machines:
        parts = [_load(machine), machine["rest"]]
        if machine["labels"]:
            parts.append(f"labels: {', '.join(machine['labels'])}")
        yield from fitted(f"{machine['shown_name']}: {'; '.join(filter(None, parts))}", rest=" " * 8)
        for line in work_lines(machine["jobs"] or (), with_reasons=True):
            indent = " " * (2 + len(line) - len(line.lstrip(" ")))
            yield from fitted(line, indent, indent + "  ")


def _load(machine: dict[str, Any]) -> str:
    if (jobs := machine["jobs"]) is None:
        return f"unknown, {machine['problem']}"
    sizes = [(f"{sum(job['running']['cores'] for job in jobs):,}", count_of(machine["cores"], "core"))]
    if machine["native"]:
        sizes.append((_gibibytes(machine["used_memory_bytes"]), f"{_gibibytes(machine['memory_bytes'])} GiB"))
    if machine["gpus"]:
        sizes.append((f"{machine['used_gpus']:,}", count_of(machine["gpus"], "GPU")))
    if jobs:
        text = ", ".join(f"{used} of {total}" for used, total in sizes) + " in use"
    else:
        text = ", ".join(["idle", *(total for _, total in sizes)])
    return text if machine["native"] else f"{text}; takes no native calls"


def _gibibytes(size_bytes: int) -> str:
    return f"{size_bytes / (1 << 30):,.2f}".rstrip("0").rstrip(".")


def work_lines(jobs: Sequence[dict[str, Any]], *, with_reasons: bool = False) -> Iterator[str]:
    """Yield each person, with the running and the waiting work of each job below."""
    account = None
    for job in jobs:
        if job["account"] != account:
            account = job["account"]
            yield _label(account, job["name"])
        if job["script"]:
            yield f"  job {job['job']}: the submitted script {job['script']}, which takes no core"
            continue
        for state in ("running", "waiting"):
            if (tally := job[state])["count"]:
                count = count_of(tally["count"], "call" if job["native"] else "unit")
                cores = count_of(tally["cores"], "core")
                age = format_duration(tally["seconds"])
                yield f"  job {job['job']}: {count} {state}, {cores}, oldest {age}"
        for wait in job["waits"] if with_reasons else ():
            latest_start = wait["latest_start"]
            why = wait["why_unknown"]
            text = describe_wait(wait["text"], latest_start, why, may_be_overtaken=wait["may_be_overtaken"])
            yield f"    {wait['count']:,} {text}"


def _label(address: str, name: str) -> str:
    """Put the address first, so that a name can neither pass for one nor reverse it."""
    if not name:
        return address
    shown = cut(name, NAME_COLUMNS)
    return f"{address[:10]} {shown}{'' if shown == name else '…'}"
