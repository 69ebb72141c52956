"""Read what a batch script asks of Slurm. The syntax is that of ``sbatch(1)``.

The result serves only for advice, so a value that Slurm would refuse counts as missing.
"""

from __future__ import annotations

import math
import re
import shlex
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice, takewhile
from typing import Final

DIRECTIVE: Final = "#SBATCH"
DIRECTIVES_MAX: Final = 200
LINE_CHARACTERS_MAX: Final = 1000
_SHORT_NAMES: Final = {
    "a": "array",
    "c": "cpus-per-task",
    "G": "gpus",
    "N": "nodes",
    "n": "ntasks",
    "t": "time",
}
_LONG_NAMES: Final = (
    *_SHORT_NAMES.values(),
    *("ntasks-per-node", "tasks-per-node", "mem", "mem-per-cpu", "mem-per-gpu", "signal"),
    *("gres", "gpus-per-node", "gpus-per-task"),
)
_SHORT_OPTION: Final = re.compile(rf"-[HOQsvW]*([{''.join(_SHORT_NAMES)}])(.*)")
"""Options without a value may come first in the same word."""
_NUMBER: Final = "[0-9]{1,9}"
_RANGE: Final = rf"{_NUMBER}(-{_NUMBER}(:{_NUMBER})?)?"
_MEBIBYTES: Final = {"K": 1 / 1024, "": 1, "M": 1, "G": 1 << 10, "T": 1 << 20}
_SIGNAL_NAMES: Final = {"1": "HUP", "2": "INT", "10": "USR1", "12": "USR2", "15": "TERM", "24": "XCPU"}
"""Linux's numbers, which a client on another system does not share."""
_SIGNAL_SECONDS: Final = 60


@dataclass(frozen=True, slots=True)
class SlurmRequest:
    """What a script's directives ask for on one node. Zero or an empty text stands for no request.

    `array` lists indices as Slurm does, such as ``0,6,16-32:4``. `signal` has the form ``USR1@60``.
    """

    nodes: int = 0
    cores: int = 0
    cpus_per_task: int = 0
    mebibytes: int = 0
    minutes: int = 0
    gpus: int = 0
    signal: str = ""
    array: str = ""


def read_request(script: str) -> SlurmRequest | None:
    """Return a script's request, or None if it has no directive at all."""
    lines = script.split("\n")
    if not any(line.startswith(DIRECTIVE) for line in lines):
        return None
    given = _options(_words(lines))
    nodes = _count(given.get("nodes", "").partition("-")[0])
    tasks_per_node = _count(given.get("ntasks-per-node") or given.get("tasks-per-node", ""))
    tasks = tasks_per_node or math.ceil(_count(given.get("ntasks", "")) / (nodes or 1))
    cpus_per_task = _count(given.get("cpus-per-task", ""))
    cores = (tasks or 1) * cpus_per_task or tasks
    generic = [entry for entry in given.get("gres", "").split(",") if entry.partition(":")[0] == "gpu"]
    gpus = (
        _gpu_count(",".join(generic))
        or _gpu_count(given.get("gpus-per-node") or given.get("gpus", ""))
        or _gpu_count(given.get("gpus-per-task", "")) * (tasks or 1)
    )
    mebibytes = (
        parse_mebibytes(given.get("mem", ""))
        or parse_mebibytes(given.get("mem-per-cpu", "")) * (cores or 1)
        or parse_mebibytes(given.get("mem-per-gpu", "")) * gpus
    )
    # A number after the percent sign only limits how many tasks run at once.
    array = given.get("array", "").partition("%")[0]
    return SlurmRequest(
        nodes=nodes,
        cores=cores,
        cpus_per_task=cpus_per_task,
        mebibytes=mebibytes,
        minutes=parse_minutes(given.get("time", "")),
        gpus=gpus,
        signal=_signal(given.get("signal", "")),
        array=array if re.fullmatch(rf"{_RANGE}(,{_RANGE})*", array) else "",
    )


def parse_mebibytes(text: str) -> int:
    """Return a size in MiB. Slurm's units are binary, and it rounds up."""
    found = re.fullmatch(rf"({_NUMBER})(?:([KMGT])B?)?", text.upper())
    return math.ceil(int(found[1]) * _MEBIBYTES[found[2] or ""]) if found else 0


def parse_minutes(text: str) -> int:
    """Return the minutes of ``M``, ``M:S``, ``H:M:S``, ``D-H``, ``D-H:M`` or ``D-H:M:S``, rounded up."""
    found = re.fullmatch(rf"(?:({_NUMBER})-)?({_NUMBER}(?::{_NUMBER}){{,2}})", text)
    if found is None:
        return 0
    days = found[1]
    fields = found[2].split(":")
    units = (3600, 60, 1) if days or len(fields) == 3 else (60, 1)
    seconds = sum(int(field) * unit for field, unit in zip(fields, units, strict=False))
    return int(days or 0) * 24 * 60 + math.ceil(seconds / 60)


def _words(lines: list[str]) -> Iterator[str]:
    """Yield the words of the directives. Slurm reads none after the script's first command."""
    head = takewhile(lambda line: line.lstrip()[:1] in ("", "#"), lines)
    for line in islice((line for line in head if line.startswith(DIRECTIVE)), DIRECTIVES_MAX):
        with suppress(ValueError):  # A quotation mark has no partner.
            yield from shlex.split(line[len(DIRECTIVE) : LINE_CHARACTERS_MAX], comments=True)


def _options(words: Iterator[str]) -> dict[str, str]:
    """Return the last value of each known option, by its long name."""
    given = {}
    for word in words:
        if short := _SHORT_OPTION.fullmatch(word):
            given[_SHORT_NAMES[short[1]]] = short[2] or next(words, "")
        elif word.startswith("--"):
            start, equals, value = word[2:].partition("=")
            # Slurm accepts any abbreviation that fits only one option.
            names = [start] if start in _LONG_NAMES else [one for one in _LONG_NAMES if one.startswith(start)]
            if len(names) == 1:
                given[names[0]] = value if equals else next(words, "")
    return given


def _count(text: str) -> int:
    return int(text) if re.fullmatch(_NUMBER, text) else 0


def _gpu_count(listed: str) -> int:
    """Add up entries such as ``2``, ``volta:3`` and ``gpu:a100``. One without a number means one GPU."""
    ends = [entry.rpartition(":")[2] for entry in listed.split(",") if entry]
    return sum(_count(end) if end.isdigit() else 1 for end in ends)


def _signal(text: str) -> str:
    found = re.fullmatch(rf"(?:[RB]{{1,2}}:)?(?:SIG)?([A-Z0-9]+)(?:@({_NUMBER}))?", text.upper())
    if found is None:
        return ""
    name = _SIGNAL_NAMES.get(found[1], found[1])
    return f"{name}@{int(found[2] or _SIGNAL_SECONDS)}" if name in _SIGNAL_NAMES.values() else ""
