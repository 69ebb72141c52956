"""Compare the replicas of a native call.

With the project view, honest replicas return different reports. A report names its jail's runner, and
leaves out what that has cached. Only its changes must agree.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Sequence

from noria.jail.protocol.outputs import pack_failure, split_failure, split_result
from noria.jail.protocol.project import (
    RETURNED,
    ProjectReport,
)
from noria.market.requester.errors import NoAgreement
from noria.native.result import NativeResult, report_in
from noria.work.errors import MalformedResult
from noria.work.files.source import ChunkUnavailable
from noria.work.units.receipts import Status


class NativeDisagreement(NoAgreement):
    """The replicas of a native unit differ. `results` holds each miner's; all are paid and none is banned."""

    def __init__(self, message: str, results: tuple[NativeResult, ...] = ()) -> None:
        super().__init__(message)
        self.results = results


class ReplicasOutdated(NativeDisagreement):
    """The replicas differ, and have seen different versions of the project's `paths`."""

    def __init__(
        self, message: str, results: tuple[NativeResult, ...] = (), paths: tuple[bytes, ...] = ()
    ) -> None:
        super().__init__(message, results)
        self.paths = paths


def do_agree(results: Sequence[NativeResult], *, has_project: bool) -> bool:
    """Return whether replicas have the same status, output, files and changes. It may read their spools."""
    if len({(each.status, each.output) for each in results}) == 1:
        return True
    return len({_effect(each) if has_project else _ending(each) for each in results}) == 1


def disagreement(miners: str, results: tuple[NativeResult, ...]) -> NativeDisagreement:
    """Return the error for replicas that differ."""
    message = f"{miners} returned different results, and both are paid. "
    seen = defaultdict[bytes, set[bytes | None]](set)
    outdated = set[bytes]()
    for report in filter(None, map(_report, results)):
        outdated.update(report.outdated)
        for path, version in (*report.looked, *((each.path, each.version) for each in report.read)):
            seen[path].add(version)
    if paths := tuple(sorted(outdated.union(path for path, versions in seen.items() if len(versions) > 1))):
        name = paths[0].decode(errors="replace")[-200:]
        message += (
            f"{name!r} changed while they ran: let no other call or program change it, or use replicas=1"
        )
        return ReplicasOutdated(message, results, paths)
    message += (
        "Honest machines differ too, as in rounding or in a file's dates: compare the error's `results`, "
        "or use replicas=1"
    )
    return NativeDisagreement(message, results)


def _ending(result: NativeResult) -> tuple[Status, bytes]:
    """Return the status and the output, without the stdout that a limit has cut at a point of chance."""
    if result.status in (Status.OK, Status.FAILED):
        return result.status, result.output
    reason, _, manifest = split_failure(result.output)
    return result.status, pack_failure(reason, b"", manifest)


def _effect(result: NativeResult) -> Hashable:
    """Return all that a result does on this machine, apart from the files' times."""
    if (report := _report(result)) is None:
        return _ending(result)
    text, folder = split_result(result.status, result.output)
    printed = split_failure(result.output)[1] if result.status == Status.FAILED else b""
    returned = {each.path.encode(): each.chunks for each in folder.entries}
    changes = []
    for change in sorted(report.changes, key=lambda each: (each.path, each.kind)):
        has_content = change.kind in ("file", "append")
        source = returned.get(RETURNED.encode() + change.source) if has_content else change.source
        changes.append((change.path, change.kind, source, change.mode))
    others = tuple(each for each in folder.entries if not each.path.startswith(RETURNED))
    return result.status, text, printed, others, tuple(changes)


def _report(result: NativeResult) -> ProjectReport | None:
    """Return a result's report, which is empty if it has none; None if it cannot be read."""
    try:
        return None if result.files is None else report_in(result.files)
    except (MalformedResult, ChunkUnavailable):
        return None
