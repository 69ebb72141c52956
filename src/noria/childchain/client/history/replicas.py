"""Opens a user's replica of a child: from the main chain alone, or from a snapshot."""

from __future__ import annotations

import asyncio
import math
import tempfile
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import Final

from noria._core import StoreLocked
from noria.bindings.access import ParentAccess
from noria.childchain.client.errors import StateUnknown
from noria.childchain.client.history.choice import (
    SKIP_OPTION,
    USUAL_HISTORY,
    HistoryChoice,
    choose_history,
)
from noria.childchain.client.history.folders import (
    checked_batches,
    copy_replica,
    snapshot_folder,
    taking_turns,
    whole_folder,
)
from noria.childchain.client.history.known_faults import folder_with_fault, remember_fault
from noria.childchain.client.history.old_withdrawals import read_all, read_own
from noria.childchain.client.keepers.directory import RpcDirectory
from noria.childchain.client.names import KnownChild
from noria.childchain.client.progress import Step
from noria.childchain.client.session import Report, final_child
from noria.childchain.directory import nodes_of
from noria.childchain.parent_logs import Progress
from noria.childchain.replica.chain import Replica
from noria.childchain.replica.checks import Fault
from noria.childchain.snapshots.download import load_snapshot
from noria.childchain.snapshots.sources import SnapshotUnavailable
from noria.primitives.types import Address

LONG_REPLAY_SECONDS: Final = 5.0
"""A replay that lasts longer names the option that skips it. A shorter one is not worth losing its checks."""


class _UserReplica(Replica):
    """A replica that shares its folder and its findings with the user's other commands.

    Attributes
    ----------
    home
        Its folder, or the one of which it is a temporary copy.
    take_turn
        Keeps other commands from copying the folder during an update.
    false_root
        A false outbox root that the user's other replica may be alone in knowing.
    """

    home: Path
    take_turn: Callable[[], AbstractAsyncContextManager[None]]
    false_root: Fault | None = None

    @property
    def first_fault(self) -> Fault | None:
        return self.false_root or super().first_fault

    async def sync(self, progress: Progress | None = None, *, limit_seconds: float = math.inf) -> None:
        async with self.take_turn():
            await super().sync(progress, limit_seconds=limit_seconds)
        if (fault := super().first_fault) is not None:
            remember_fault(self.home, fault)


@asynccontextmanager
async def open_replica(
    access: ParentAccess,
    child: KnownChild,
    report: Report,
    wanted: HistoryChoice = USUAL_HISTORY,
    account: Address | None = None,
    *,
    offers_skipping: bool = True,
) -> AsyncIterator[Replica]:
    """Open and update this user's replica of a child, or a temporary copy while another command holds it.

    A replica for one `account` may skip the old withdrawals of others.
    """
    state = await final_child(access, child)
    choice = await choose_history(access, child, wanted)
    whole = whole_folder(child)
    recent = snapshot_folder(child)
    offers_skipping = offers_skipping and not choice.skips
    progress = _progress(child, report, offers_skipping=offers_skipping)
    async with RpcDirectory(choice.urls) as directory, AsyncExitStack() as stack:
        opening = partial(
            _open_folder, access, child, directory, report, progress, account, offers_skipping=offers_skipping
        )
        false_root = None
        if choice.skips and (faulty := await folder_with_fault(access, child)) is not None:
            async with opening(faulty) as replica:
                false_root = replica.checked.first_false_root()
                # Users can still leave after a false root, but only a snapshot gets past pruned blocks.
                if false_root is None or replica.missing is None:
                    yield replica
                    return
        if not choice.skips or checked_batches(whole) >= max(state.final, checked_batches(recent)):
            replica = await stack.enter_async_context(opening(whole))
        else:
            try:
                replica = await stack.enter_async_context(opening(recent, jumps=True))
            except SnapshotUnavailable as error:
                report(Step("warning", f"executing the history of {child.label} after all: {error}"))
                replica = await stack.enter_async_context(opening(max(whole, recent, key=checked_batches)))
        replica.false_root = false_root
        yield replica


@asynccontextmanager
async def _open_folder(
    access: ParentAccess,
    child: KnownChild,
    directory: RpcDirectory,
    report: Report,
    progress: Progress,
    account: Address | None,
    folder: Path,
    *,
    offers_skipping: bool,
    jumps: bool = False,
) -> AsyncIterator[_UserReplica]:
    waiting = Step("waiting for another command", f"it is busy with this machine's copy of {child.label}")
    take_turn = partial(taking_turns, folder, lambda: report(waiting))
    async with AsyncExitStack() as stack:
        async with AsyncExitStack() as turn:
            await turn.enter_async_context(take_turn())
            copy = None
            try:
                replica = await _UserReplica.open(access, child.number, folder)
            except StoreLocked:
                copy = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="noria-child-")), "copy")
                if not await asyncio.to_thread(copy_replica, folder, copy):
                    progress("another command holds its folder, which could not be copied")
                await turn.aclose()
                replica = await _UserReplica.open(access, child.number, copy)
            stack.push_async_callback(replica.close)
            replica.kept.directory = directory
            replica.kept.offers_skipping = offers_skipping
            replica.home = folder
            replica.take_turn = nullcontext
            if jumps:
                nodes = await nodes_of(directory, access, child.number)
                await load_snapshot(replica, nodes, progress, may_skip_messages=account is not None)
            await replica.sync(progress)
            try:
                await (read_all(replica, progress) if account is None else read_own(replica, account))
            except StateUnknown as unknown:
                report(Step("warning", str(unknown)))  # The balance can leave without them.
        if copy is None:
            replica.take_turn = take_turn
        yield replica


def _progress(child: KnownChild, report: Report, *, offers_skipping: bool) -> Progress:
    offer_time = time.monotonic() + LONG_REPLAY_SECONDS if offers_skipping else math.inf

    def show(line: str) -> None:
        nonlocal offer_time
        report(Step(f"rebuilding {child.label}", line))
        if time.monotonic() >= offer_time:
            offer_time = math.inf
            offer = f"commands start sooner with {SKIP_OPTION}, which checks less"
            report(Step(f"{child.label} has a long history", offer))

    return show
