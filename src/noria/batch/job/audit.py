"""Keeps the results of caught miners out of an audited map's output."""

from __future__ import annotations

import pickle
from collections import deque
from collections.abc import Iterator
from contextlib import closing, suppress

from noria.batch.inputs.errors import MalformedLine
from noria.batch.inputs.json_values import Arguments
from noria.batch.inputs.reading import Inputs
from noria.batch.map import LineMap
from noria.batch.reporting import REFRESH_SECONDS
from noria.batch.results import FileResults
from noria.client.network_futures import AnyNetworkFuture
from noria.primitives.disk.spool import Extent, Spool


def run_audited(lines: LineMap, inputs: Inputs) -> None:
    """Run a map whose job has audits."""
    _AuditedMap(lines).run(inputs)


class _AuditedMap:
    """Runs a map until no record names a banned miner.

    The job repeats its own results of such a miner. This class writes them, and also repeats the lines that
    the miner ran in an earlier, interrupted job.
    """

    def __init__(self, lines: LineMap) -> None:
        assert lines.runner.job is not None
        assert isinstance(lines.results, FileResults)
        self._paid = lines.runner.job
        self._job = self._paid.job
        self._lines = lines
        self._results = lines.results
        self._arguments: dict[int, Extent] = {}
        self._reruns: deque[AnyNetworkFuture] = deque()
        self._job.watch_reruns(self._reruns.append)

    def run(self, inputs: Inputs) -> None:
        """Run all lines. After an error or Ctrl-C, the file lacks the suspect lines, ready to resume."""
        lines = self._lines
        with closing(Spool()) as spool:
            try:
                lines.run(Inputs(self._remembered(inputs, spool)))
                while True:
                    while not self._job.wait(REFRESH_SECONDS):
                        lines.runner.show(lines.progress, lines.counts.finished, "checking earlier results")
                    if not (missing := self._correct()):
                        return
                    lines.counts.lines -= len(missing)
                    again = ((line, pickle.loads(spool.read(self._arguments[line]))) for line in missing)
                    lines.run(Inputs(again))
            except BaseException:
                self._correct()
                raise

    def _remembered(self, inputs: Inputs, spool: Spool) -> Iterator[tuple[int, Arguments | MalformedLine]]:
        for line, arguments in inputs.calls:
            # Arguments that are too deep to store cannot be sent either.
            with suppress(RecursionError):
                if not isinstance(arguments, MalformedLine):
                    self._arguments[line] = spool.add(pickle.dumps(arguments))
            yield line, arguments

    def _correct(self) -> list[int]:
        """Replace the records of banned miners; return the lines that are left without one."""
        lines = self._lines
        counts = self._lines.counts
        banned = {each.miner for each in self._job.view().assignments if each.state == "banned"}
        records = {}
        while self._reruns:
            future = self._reruns.popleft()
            record = lines.record_of(future.result(), future, self._paid.unit_of(future))
            if banned.isdisjoint(record["miners"]):
                records[record["unit"]] = record
        missing = []
        for line, entry in self._results.discard(banned).items():
            if line not in self._arguments:
                continue
            if entry.failed:
                counts.failed -= 1
            if entry.is_earlier:
                counts.earlier -= 1
            if entry.unit in records:
                self._results.add({"line": line, **records[entry.unit]})
                if "error" in records[entry.unit]:
                    counts.failed += 1
            else:
                counts.finished -= 1
                missing.append(line)
        return missing
