"""Try a script or a table on the samples of data sets, as their owners would on the records."""

from __future__ import annotations

import asyncio
import json
import re
import tempfile
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from noria.account.providers.local_network import NoNode
from noria.account.providers.network_access import (
    USUAL_STALL_SECONDS,
    finality_problem,
    open_requester_access,
)
from noria.bindings.access import ChainAccessError
from noria.datasets.client.inquiry import DataSet, ScriptInquiry
from noria.datasets.client.table_inquiry import TableInquiry
from noria.datasets.errors import DataError, NoDataMarket
from noria.datasets.hub.views import read_set
from noria.datasets.running import read_folder
from noria.datasets.tabulation.results import NoisyTable
from noria.datasets.trials.doubts import doubts_after_trying, version_doubts
from noria.datasets.trials.runs import TrialRunner
from noria.primitives.concurrency.loop_thread import LoopThread
from noria.primitives.text import printable_json

CHAIN_SECONDS: Final = 10.0

_TUPLE_KEY: Final = re.compile(r'[{,]("\[(?:[^"\\]|\\.){1,200}\]"):')
"""In compact JSON, a key that the sandbox has made of a tuple. Unit ids depend on the code that does so."""


class TrialFailed(DataError):
    """A script gave no result on a data set's sample."""


@dataclass(frozen=True, slots=True)
class DataTrial:
    """What a script returned on one sample. `try_data` returns these.

    Attributes
    ----------
    owner
        The address of the data set's owner.
    text, size
        The result as JSON that is safe in a terminal, and the bytes that count against the owner's limit.
    may_differ
        Whether the sandbox has warned that the result may be wrong.
    """

    owner: str
    text: str
    size: int
    fuel: int
    may_differ: bool

    @property
    def result(self) -> Any:
        """The script's result, decoded from JSON."""
        return json.loads(self.text)


def run_trials(
    inquiry: ScriptInquiry,
    fuel: int,
    node: str | None,
    *,
    report: Callable[[str], None],
    warn: Callable[[str], None],
    show_log: Callable[[str], None],
) -> dict[str, DataTrial]:
    """Return the result on each sample by label. This blocks, also where an event loop runs.

    Raises `TrialFailed` at the first failure, and `BadListing` if the chain contradicts a file.
    """
    _confirm(inquiry.data_sets, node, report, warn)
    for doubt in version_doubts(inquiry.source):
        warn(doubt)
    trials = {each.label: _run_trial(inquiry, each, fuel, warn, show_log) for each in inquiry.data_sets}
    for trial in trials.values():
        if found := _TUPLE_KEY.search(trial.text):
            warn(
                f"a tuple or a label of several levels becomes one text, as in the key {found[1]}: for plain "
                'keys, join the levels or name the columns, as agg(mean_weight=("weight", "mean")) does'
            )
            break
    return trials


def try_tables(
    inquiry: TableInquiry, node: str | None, *, report: Callable[[str], None], warn: Callable[[str], None]
) -> dict[str, NoisyTable]:
    """Return the exact table of each sample by label, or raise `BadQuestion` or `BadListing`."""
    _confirm(inquiry.data_sets, node, report, warn)
    return inquiry.count_samples(warn)


def _run_trial(
    inquiry: ScriptInquiry,
    data_set: DataSet,
    fuel: int,
    warn: Callable[[str], None],
    show_log: Callable[[str], None],
) -> DataTrial:
    listing = data_set.listing
    with tempfile.TemporaryDirectory() as folder:
        listing.write_sample(Path(folder))
        trials = TrialRunner(
            inquiry.source, read_folder(Path(folder)), result_bytes=listing.result_bytes, fuel=fuel
        )
        ran = trials.run(inquiry.arguments)
        if ran.log:
            show_log("\n".join(data_set.prefix + line for line in ran.log.split("\n")))
        for doubt in doubts_after_trying(trials, inquiry.typed):
            warn(data_set.prefix + doubt)
    if ran.result is None:
        names = ", ".join(sorted(listing.sample)[:3])
        raise TrialFailed(
            f"{data_set.prefix}{inquiry.script} failed on the sample ({names}). On the data, you would pay "
            "for a failure and not learn its cause: correct the script"
        )
    text = printable_json(ran.result.decode())
    return DataTrial(data_set.owner, text, len(ran.result), ran.fuel, bool(ran.warnings))


def _confirm(
    data_sets: Sequence[DataSet], node: str | None, report: Callable[[str], None], warn: Callable[[str], None]
) -> None:
    with closing(LoopThread()) as thread:
        unchecked = thread.run(lambda: _unconfirmed(data_sets, node, warn))
    for data_set in unchecked:
        report(f"no node of its chain answers, so {data_set.path} is unchecked; it is checked before you pay")


async def _unconfirmed(
    data_sets: Sequence[DataSet], node: str | None, warn: Callable[[str], None]
) -> list[DataSet]:
    """Return the data sets that no node confirms. Raise `BadListing` if a node contradicts one."""
    left = list(data_sets)
    with suppress(NoNode, ChainAccessError, NoDataMarket, TimeoutError):
        async with asyncio.timeout(CHAIN_SECONDS):
            access = await open_requester_access(node, warn)
            try:
                if problem := await finality_problem(access, USUAL_STALL_SECONDS):
                    warn(problem)
                for data_set in data_sets:
                    listing = data_set.listing
                    if listing.chain == access.genesis_root:
                        listing.check(access.genesis_root, await read_set(access, listing.set))
                        left.remove(data_set)
            finally:
                await access.close()
    return left
