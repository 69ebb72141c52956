"""Runs the trial call on an agent, on the way of a requester's call with a package."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

from noria.cluster.miner.service import Fleet
from noria.cluster.native.downloads import PackageDownloads
from noria.cluster.native.offers import need_of
from noria.cluster.native.work import CallWork, FleetRun
from noria.jail.trial import PACKAGE, trial_bootstrap, trial_call, trial_wheel

RESULT_BYTES_MAX: Final = 1 << 20


@dataclass(frozen=True, slots=True)
class _TrialWheel:
    """Implements `noria.cluster.native.downloads.WheelSource`, so that a trial needs no index."""

    file: Path

    def download(self, line: str, platform: Sequence[str], stop: threading.Event) -> BinaryIO:
        return self.file.open("rb")


@contextmanager
def trial_run(fleet: Fleet, python: str, scratch: Path) -> Iterator[FleetRun]:
    """Queue the trial call for a version of Python, and stop it when the block ends."""
    wheel = scratch / "noria_trial-0-py3-none-any.whl"
    wheel.write_bytes(trial_wheel())
    call = trial_call(python, (PACKAGE,))
    bootstrap = trial_bootstrap()
    with ThreadPoolExecutor(1) as threads:
        work = CallWork(
            owner=0,
            account=b"",
            is_wanted=lambda: True,
            call=call,
            payload=memoryview(len(bootstrap).to_bytes(4, "little") + bootstrap),
            folder=None,
            spool=scratch / "trial-result",
            on_log=None,
            # It takes a few seconds, so it needs none of the spare time that a requester's packages get.
            need=replace(need_of(call, ()), seconds=0),
            put_bytes_max=RESULT_BYTES_MAX,
            local=None,
            new_downloads=partial(PackageDownloads, _TrialWheel(wheel), threads),
        )
        work.run.withdraw = fleet.submit(work, work.finish)
        try:
            yield work.run
        finally:
            work.run.stop()
