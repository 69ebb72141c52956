"""Generates programs of short native calls, runs them, and notes all that their user can observe."""

import os
import random
import re
import shutil
import time
import warnings
from concurrent.futures import wait
from contextlib import chdir, redirect_stderr, redirect_stdout
from dataclasses import dataclass, field
from functools import partial
from io import StringIO
from itertools import count
from pathlib import Path

from noria import Remote
from tests.native.joining.acts import BEGAN, COSTLY, FAILING, RARE, SHORT, act

WAIT_SECONDS = 120
LIMIT_SECONDS = 5
FIRST_CALLS = 3
"""They show that the function is short."""
OPTIONS = [
    {"logs": True, "writes": ["out/"], "seed": 7},
    {"logs": "stdout", "output": "results", "files": ["common.txt"]},
    {"logs": True, "writes": ["out/", "edited/"], "mirror": True, "files": ["common.txt"]},
    {"logs": False},
]
VARYING = re.compile(
    r"(?<=had reached )[\d.,]+ \w+|(?<=replaced/)\S+|(?<=noria/kept/)[\w-]+(/\d+)?"
    r"|(?<=job )\d+|[\d.,]+ (?:s|NOR)\b"
)


@dataclass(frozen=True)
class Step:
    number: int
    kind: str
    file_bytes: int = 0
    withdrawal: str = ""
    """``cancel`` or ``stop``, if the program calls that after the batch's last ``submit``."""

    @property
    def path(self):
        if self.kind in ("edit", "remove"):
            return Path(f"edited/{self.number}.txt")
        return Path(f"data/{self.number}.txt") if self.file_bytes else None


@dataclass(frozen=True)
class Program:
    options: dict
    batches: list[tuple[str, list[Step]]]
    """Each is a ``map`` or a row of ``submit``, and ends before the next begins."""

    @property
    def steps(self):
        return [step for _, steps in self.batches for step in steps]


def generate(seed, *, is_itemised=False):
    """Return a program with every short and rare act, and with some costly ones, which seeds take in turn.

    If it `is_itemised`, each call has a future that ends with a result or an error.
    """
    lot = random.Random(seed)
    numbers = count()
    costly = [list(COSTLY)[(3 * seed + index) % len(COSTLY)] for index in range(3)]
    kinds = [*SHORT, *RARE, *lot.choices(list(SHORT), k=8)]
    lot.shuffle(kinds)

    def size():
        return lot.choices([10, 3_000, 40_000], [12, 6, 1])[0]

    batches = [("submit", [Step(next(numbers), "plain")]) for _ in range(FIRST_CALLS)]
    for index, share in enumerate(lot.sample([0, 0.8, 1], 3)):
        row = kinds[index::3]
        row.insert(lot.randint(4, len(row)), costly[index])
        steps = [Step(next(numbers), kind, size() if lot.random() < share else 0) for kind in row]
        batches.append(("submit", steps))
    withdrawals = lot.choices(["", "cancel", "stop"], [3, 1, 1], k=0 if is_itemised else 14)
    steps = [Step(next(numbers), "plain" if how else "print", 0, how) for how in withdrawals]
    batches.insert(lot.randint(-3, -1), ("submit", steps))
    # A map ends at its first error.
    mapped = lot.choices([kind for kind in SHORT | RARE if kind not in FAILING], k=10)
    mapped.append(lot.choice(["plain", "raise", "miss"]))
    how = "submit" if is_itemised else "map"
    batches.insert(lot.randint(-2, -1), (how, [Step(next(numbers), kind, size()) for kind in mapped]))
    return Program(OPTIONS[seed % len(OPTIONS)], batches)


@dataclass
class Observed:
    calls: dict = field(default_factory=dict)
    """What each call that was not withdrawn has shown, by its number."""
    futures: dict = field(default_factory=dict)
    withdrawn: dict = field(default_factory=dict)
    """The answers of ``cancel`` and ``stop``."""
    callbacks: list = field(default_factory=list)
    stdout: str = ""
    stderr: str = ""
    warnings: list = field(default_factory=list)
    files: dict = field(default_factory=dict)
    stats: object = None

    @property
    def shared_calls(self):
        """The number of submitted calls that have run in the unit of an earlier one."""
        units = [future.settled.unit_id for future in self.futures.values() if future.settled is not None]
        return len(units) - len(set(units))


def run(program, make_executor, folder, *, join):
    """Run a program in a new `folder`."""
    _lay_out(program, folder)
    seen = Observed()
    with (
        chdir(folder),
        redirect_stdout(StringIO()) as stdout,
        redirect_stderr(StringIO()) as stderr,
        warnings.catch_warnings(record=True) as caught,
    ):
        warnings.simplefilter("always")
        has_timeout = any(step.kind == "timeout" for step in program.steps)
        limits = {"time_limit": LIMIT_SECONDS if has_timeout else WAIT_SECONDS, "memory": "256 MiB"}
        executor = make_executor(
            join=join, progress=False, allow=["FileNotSent"], **limits, **program.options
        )
        try:
            for how, steps in program.batches:
                (_map if how == "map" else _submit)(executor, steps, seen)
        finally:
            executor.shutdown(cancel_futures=True, stop_running=True)
    seen.stats = executor.stats()
    seen.stdout = stdout.getvalue()
    seen.stderr = stderr.getvalue()
    seen.warnings = sorted(f"{each.category.__name__}: {steady(each.message)}" for each in caught)
    files = filter(Path.is_file, folder.rglob("*"))
    seen.files = {str(path.relative_to(folder)): path.read_bytes() for path in files}
    return seen


def steady(text):
    """Hide the measurements in a message."""
    return VARYING.sub("…", str(text))


def until(check):
    deadline = time.monotonic() + WAIT_SECONDS
    while not check():
        assert time.monotonic() < deadline, "the event has not come"
        time.sleep(0.01)


def _lay_out(program, folder):
    shutil.rmtree(folder, ignore_errors=True)
    for name in ("data", "edited"):
        (folder / name).mkdir(parents=True)
    for name in ("common.txt", "unsent.txt"):
        (folder / name).write_text(name)
    for step in program.steps:
        if step.path:
            (folder / step.path).write_text(f"file {step.number} ".ljust(step.file_bytes, "."))
            os.utime(folder / step.path, (1e9 + step.number, 1e9 + step.number))


def _submit(executor, steps, seen):
    futures = {step: executor.submit(act, step.number, step.kind, step.path) for step in steps}
    for step, future in futures.items():
        seen.futures[step.number] = future
        future.add_done_callback(lambda _, number=step.number: seen.callbacks.append(number))
    # To stop a running call would end its jail, and so change what the later calls see.
    for step, future in reversed(futures.items()):
        if step.withdrawal:
            is_stopped = step.withdrawal == "stop" and not future.running()
            seen.withdrawn[step.number] = future.stop() if is_stopped else future.cancel()
    for step, future in futures.items():
        if step.kind == "stopped":
            until(partial(_has_begun, future))
            assert not future.cancel()
            assert future.stop()
    assert not wait(futures.values(), WAIT_SECONDS).not_done
    for step, future in futures.items():
        if not step.withdrawal:
            seen.calls[step.number] = _of_future(future)


def _has_begun(future):
    return future.done() or (future.running() and BEGAN in future.log)


def _map(executor, steps, seen):
    columns = zip(*((step.number, step.kind, step.path) for step in steps), strict=True)
    results = executor.map(act, *columns, timeout=WAIT_SECONDS)
    for step in steps:
        try:
            seen.calls[step.number] = _of_result(next(results))
        except Exception as error:
            seen.calls[step.number] = _of_error(error)


def _of_future(future):
    if future.cancelled():
        return {"cancelled": True, "log": future.log}
    error = future.exception()
    shown = _of_result(future.result()) if error is None else _of_error(error)
    return shown | {
        "log": future.log,
        "files": dict(future.files),
        "paths": {name: steady(path) for name, path in future.paths.items()},
        "attempts": future.attempts,
        "has_usage": future.cpu_seconds is not None,
    }


def _of_result(result):
    if isinstance(result, Remote):
        result = result.load()
    if isinstance(value := result["value"], Remote):
        result["value"] = "remote", vars(value.load())
    elif hasattr(value, "number"):
        result["value"] = "loaded", vars(value)
    return result


def _of_error(error):
    # Which other calls of a map have ended depends on timing.
    notes = [note for note in getattr(error, "__notes__", []) if "partial_results" not in note]
    return {
        "error": type(error),
        "words": steady(error),
        "notes": steady(notes),
        "cause": str(error.__cause__),
    }
