"""Let the short lines of a script share units on miners, while each keeps the record that it has alone.

Ordering, verifying and paying for a unit takes longer than a short line runs. So once the first lines have
proved short, the later ones run in *groups*, which are sized like the chunks of an executor's map. For each
line, `line_guest` runs the script anew with the line's random stream, and returns what a unit with only that
line would have returned. Only ``fuel`` and ``cost_wei`` differ: they are the line's share of its unit's.

A group that ends early gives its other lines back. A line that raises ends its group and then runs alone,
because a job lists failures by unit. If a group fails as a whole, as it does when a long line uses up its
fuel, each of its lines runs alone.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Sequence
from concurrent.futures import Future
from dataclasses import replace
from itertools import accumulate, pairwise
from typing import Annotated, Any, Final, TypeAlias

import msgspec

from noria.batch.folder import UnitFolder
from noria.batch.script import CallResult, ScriptLine, decode_outcome
from noria.client.dispatch.labels import call_label
from noria.client.maps.chunk_sizes import ChunkSizer
from noria.client.network_executor import Executor
from noria.client.network_futures import NetworkFuture
from noria.functions.capture import archive
from noria.functions.capture.analysis.edits import ORDER
from noria.functions.capture.recipes import StepRef, encode_with_refs
from noria.functions.capture.scripts import Script, ScriptFunction, helper_steps
from noria.functions.preludes.groups import loop_arguments, with_loop
from noria.functions.preludes.streams import KeyWriter
from noria.functions.results.decode import decode_result
from noria.primitives.differences import NAMES, Allowed
from noria.work.carried import line_guest
from noria.work.errors import ArchiveTooLarge
from noria.work.guest.container import FUNCTION_TAG, parse_part
from noria.work.guest.kinds import UnencodableValue
from noria.work.units.receipts import Status
from noria.work.workers import Outcome

SHAREABLE: Final = frozenset(
    (
        *("__future__", "abc", "argparse", "array", "base64", "binascii", "bisect", "cmath", "collections"),
        *("collections.abc", "contextlib", "copy", "dataclasses", "datetime", "decimal", "difflib", "enum"),
        *("fractions", "functools", "graphlib", "hashlib", "heapq", "hmac", "itertools", "json", "math"),
        *("numbers", "operator", "pprint", "random", "re", "secrets", "statistics", "string", "struct"),
        *("textwrap", "time", "typing", "unicodedata", "uuid", "zlib"),
    )
)
"""The modules whose settings `line_guest` resets or checks. `os`, `logging` or NumPy would keep a line's."""
REACHES_FURTHER: Final = re.compile(r"\b(open|eval|exec|__import__)\b")
"""The built-in functions that lead to files, or to other modules than the imported ones."""
FUEL_LIMIT: Final = 4 * 10**9
"""About half a second. A longer line among short ones wastes this much, before it runs alone."""
ARGUMENTS_BYTES_MAX: Final = 64 << 10
"""With the script, a group's input then stays small enough for a certificate."""
LOG_BYTES_MAX: Final = 32 << 10
"""Half of what the sandbox keeps of a log."""
EARLY_ENDS_MAX: Final = 3
"""If so many groups in a row end at their first or second line, the later ones would probably do so too."""

GroupOutput: TypeAlias = tuple[list[tuple[bytes, bytes, Annotated[int, msgspec.Meta(gt=0)]]], bool]
"""The output, log and fuel of each line that has run, and whether the next line needs its own unit."""


def may_share_units(script: Script, called: ScriptFunction) -> bool:
    """Return whether `line_guest` can keep the script's lines from affecting each other."""
    return (
        script.imports - script.sources.keys() <= SHAREABLE
        and not any(REACHES_FURTHER.search(text) for _, text in script.sources.values())
        # This check looks at only the first few sets that a statement gets in a unit.
        and ORDER.encode() not in called.part
    )


class LineGroups:
    """Collects the lines of one map into groups, starts their units, and takes the results apart.

    `fuel` is the limit of one line. A group has no higher one, so that none of its lines can exceed it.
    """

    def __init__(
        self, executor: Executor, script: Script, called: ScriptFunction, folder: UnitFolder, fuel: int
    ) -> None:
        self.waiting: deque[ScriptLine] = deque()
        self._called = called
        self._folder = folder
        self._job = executor.job
        self._early_ends = 0
        limit = min(fuel, FUEL_LIMIT, self._job.connection()[1].number("unit_fuel_max"))
        self._view = executor.options(fuel_limit=limit)
        self._sizer = ChunkSizer(limit)
        steps = parse_part(called.compiled_part, FUNCTION_TAG)[0]
        shared = ["builtins", *sorted(script.imports & SHAREABLE)]
        settings = StepRef(3), list(script.sources), shared, LOG_BYTES_MAX
        steps += helper_steps(len(steps), line_guest.isolated, "<noria>", *settings)
        self._first = len(steps)
        self._part = archive.pack_function(steps, encode_with_refs(StepRef(len(steps) - 1)))
        self._keys = called.keys and KeyWriter(self._part)

    def window(self, most: int) -> int:
        """Return how many units may be queued or running. Few are, until the lines' time is known."""
        if self._sizer.is_single:
            return most
        return min(most, max(self._sizer.window(lambda _: most), 2 * self._job.count_workers()))

    def take(self, *, is_last: bool) -> list[ScriptLine]:
        """Return the lines of the next unit, or none if further lines are to come and would join them."""
        size = self._sizer.size()
        if len(self.waiting) < (1 if is_last else size):
            return []
        lines = [self.waiting.popleft()]
        room = ARGUMENTS_BYTES_MAX - lines[0].size
        while self.waiting and len(lines) < size and (room := room - self.waiting[0].size) >= 0:
            # A group's label names a range of lines, so it must have no gap.
            if (
                lines[0].is_alone
                or self.waiting[0].is_alone
                or self.waiting[0].number != lines[-1].number + 1
            ):
                break
            lines.append(self.waiting.popleft())
        return lines

    def start(self, lines: Sequence[ScriptLine]) -> Future[Any] | None:
        """Queue the unit of several lines. If they cannot be sent together, take them back."""
        calls = [line.arguments for line in lines]
        try:
            call = encode_with_refs((loop_arguments(calls, self._sizer.unit_fuel), {}), "arguments")
            arguments = with_loop(archive.pack_arguments((), call), self._first, is_science=False)
            if self._keys:
                arguments = self._keys.each(arguments, [line.stream for line in lines])
            sent = self._folder.observed(archive.join(self._part, arguments))
        except (UnencodableValue, ArchiveTooLarge):
            self.take_back(lines, alone=len(lines))
            return None
        name = self._called.name
        label = f"lines {lines[0].number} to {lines[-1].number}, first {call_label(name, *calls[0])}"
        return self._view.submit_archive(name, sent, lambda ended: ended, self._part, label=label)

    def take_back(self, lines: Sequence[ScriptLine], *, alone: int) -> None:
        """Let lines wait again, ahead of the others. So many of the first ones then run alone."""
        for line in lines[:alone]:
            line.is_alone = True
        self.waiting.extendleft(reversed(lines))

    def cancel(self, future: Future[Any], lines: Sequence[ScriptLine], position: int) -> ScriptLine:
        """Return the line for whose sake the user has ended a unit, and take its other lines back."""
        assert isinstance(future, NetworkFuture)
        future._keep_calls(slice(position, position + 1))
        self.take_back([*lines[:position], *lines[position + 1 :]], alone=0)
        return lines[position]

    def measure(self, future: Future[Any], count: int = 1) -> None:
        """Learn from the fuel of a unit that has run so many lines. Only the miner vouches for its time."""
        assert isinstance(future, NetworkFuture)
        assert future.settled is not None
        self._sizer.note(count, future.fuel, 0, len(future.settled.output))

    def results(
        self, future: Future[Any], lines: Sequence[ScriptLine]
    ) -> list[tuple[CallResult, dict[str, Any]]]:
        """Return the results of a group's first lines, each with its shares, and take the others back."""
        assert isinstance(future, NetworkFuture)
        outcome: Outcome = future.result()
        ran, is_next_alone = _decoded(outcome, len(lines))
        alone = is_next_alone if ran else len(lines)
        if ran and not ran[-1][0]:
            # An empty output marks a line that has failed.
            ran, alone = ran[:-1], 1
        is_early = outcome.status == Status.OK and alone and len(ran) <= 1
        self._early_ends = self._early_ends + 1 if is_early else 0
        self._sizer.is_single = self._early_ends >= EARLY_ENDS_MAX
        self.take_back(lines[len(ran) :], alone=alone)
        future._keep_calls(slice(len(ran)))
        if not ran:
            return []
        self.measure(future, len(ran))
        weights = [fuel for _, _, fuel in ran]
        shares = zip(ran, _shares(future.fuel, weights), _shares(future.cost, weights), strict=True)
        return [
            (
                decode_outcome(replace(outcome, output=output, log=log), self._called.versions),
                {"fuel": fuel, "cost_wei": str(cost)},
            )
            for (output, log, _), fuel, cost in shares
        ]


def _decoded(outcome: Outcome, count: int) -> GroupOutput:
    """Decode the outcome of a group of `count` lines. If it has failed in any way, no line has run."""
    try:
        value = decode_result(outcome.output, allowed=Allowed(NAMES))
        found: GroupOutput = msgspec.convert(value, GroupOutput)
    except Exception:
        return [], True
    return found if outcome.status == Status.OK and len(found[0]) <= count else ([], True)


def _shares(total: int, weights: list[int]) -> list[int]:
    """Divide a whole number in proportion to the weights, so that the parts add up to it."""
    whole = sum(weights)
    ends = (total * part // whole for part in accumulate([0, *weights]))
    return [end - start for start, end in pairwise(ends)]
