"""One account's view of one child, rebuilt from the main chain, and the loop in which it waits."""

from __future__ import annotations

import asyncio
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Final, TypeVar

from noria._core import StoreLocked
from noria.bindings.access import ChainAccessError, InsufficientFunds, ParentAccess, TransactionResult
from noria.bindings.unblocking_sender import parent_sender
from noria.childchain.client.errors import ChildError, ChildNotFinal, UnknownChild
from noria.childchain.client.holdings import Holdings
from noria.childchain.client.names import KnownChild, child_folder
from noria.childchain.client.progress import Step
from noria.childchain.follower.service import HESITATION_SECONDS_MAX, HESITATION_SHARE, Duty, Follower
from noria.childchain.follower.waits import Wait
from noria.childchain.hub.periods import Deadline
from noria.childchain.hub.views import ChildState, read_child
from noria.childchain.replica.chain import Replica
from noria.execution.system_contracts import CHAIN_HUB
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address

POLL_SECONDS: Final = 1.0
LOCAL_INCLUSION_SECONDS: Final = 3
OUTAGE_SECONDS: Final = 600.0
"""How long a wait survives a main-chain node that does not answer."""
DRIFT_SECONDS: Final = 15
"""A wait is announced again if its end moves by this much, plus a tenth of its length."""

Report = Callable[[Step], None]
_T = TypeVar("_T")


async def final_child(access: ParentAccess, child: KnownChild) -> ChildState:
    """Return a child's state in the hub. Raise `UnknownChild` unless its creation is final."""
    state = await read_child(access, child.number)
    if state is None and child.number == access.chain_id:
        raise UnknownChild(
            f"{child.number} is the main chain's id, and no child's number: name no child to use the main "
            "chain, or one that `noria child list` shows"
        )
    if state is None:
        raise UnknownChild(f"this network has no child {child.number}: `noria child list` shows its children")
    if state.created > await access.finalised_number():
        raise ChildNotFinal(
            f"the creation of {child.label} is not final, so its number could still go to another child: try "
            f"again when main-chain block {state.created} is final"
        )
    return state


@asynccontextmanager
async def open_replica(access: ParentAccess, child: KnownChild, report: Report) -> AsyncIterator[Replica]:
    """Open and update this user's copy of a child, or a temporary one while another command holds it."""
    await final_child(access, child)
    async with AsyncExitStack() as stack:
        folder = child_folder(child.parent, child.number) / "user"
        try:
            replica = await Replica.open(access, child.number, folder)
        except StoreLocked:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="noria-child-")))
            replica = await Replica.open(access, child.number, folder)
        stack.push_async_callback(replica.close)
        await replica.sync(lambda line: report(Step(f"rebuilding {child.label}", line)))
        yield replica


class Session:
    """One account's connection to one child: its key, the replica, and the loop in which operations wait.

    Parameters
    ----------
    report
        Receives each step.
    clock
        The present in Unix seconds. The head of an idle development chain is older.
    ask
        Puts a question to the user, if there is a terminal.
    """

    def __init__(
        self,
        replica: Replica,
        child: KnownChild,
        key: PrivateKey,
        report: Report,
        clock: Callable[[], float] = time.time,
        ask: Callable[[str], Awaitable[bool]] | None = None,
    ) -> None:
        self.replica = replica
        self.access = replica.access
        self.history = replica.history
        self.child = child
        self.key = key
        self.report = report
        self.ask = ask
        self.holdings = Holdings(replica, key.address)
        self._clock = clock
        self._ahead_seconds = 0
        self._sender = parent_sender(self.access, key)
        self._shown: Wait | None = None
        self._failing_since: float | None = None

    def now(self) -> int:
        """Return the present on the main chain's clock, which a developer may have put forward."""
        local = int(self._clock())
        self._ahead_seconds = max(self._ahead_seconds, self.history.head.timestamp - local)
        return local + self._ahead_seconds

    def end_of(self, deadline: Deadline) -> int:
        """Estimate when a period ends, on the main chain's clock."""
        return self.history.head.timestamp + deadline.seconds_left(self.history.head)

    def has_passed(self, deadline: Deadline) -> bool:
        """Return whether a period is over, even if an idle main chain has no block that shows it."""
        return self.now() >= deadline.time and self.history.head.number >= deadline.number

    def command(self, verb: str) -> str:
        """Quote a command for this child, for a remedy."""
        return f"`noria child {verb} {self.child.reference}`"

    async def agrees(self, question: str) -> bool:
        """Return whether there is a user who says yes."""
        if self.ask is None or not await self.ask(question):
            return False
        await self.replica.sync()  # Nonces, prices and deadlines come from it, and the answer can take hours.
        return True

    async def call_hub(self, action: str, data: bytes, value: int = 0) -> TransactionResult:
        """Send a transaction to the hub and wait for its block."""
        return await self.call_main(action, CHAIN_HUB, data, value)

    async def call_main(self, action: str, to: Address, data: bytes, value: int = 0) -> TransactionResult:
        """Send a transaction on the main chain and wait for its block."""
        self.report(Step(action, "a main-chain block must include it", self._inclusion_seconds()))
        try:
            return await self._sender.send_call(to, data, value)
        except InsufficientFunds as error:
            raise InsufficientFunds(
                f"on the main chain, {error} (on a local or group network: `noria wallet faucet`)"
            ) from None

    async def until(self, advance: Callable[[Follower], Awaitable[_T | Wait | None]], duties: Duty) -> _T:
        """Follow the main chain and perform `duties` until `advance` returns a result.

        `advance` returns a `Wait` to be called after the next block, or None to be called again at once. It
        must derive each step from the replica, because a reorganisation can undo any earlier one. It tells
        the follower up to which entry and batch this account pays for escapes and finalisation.
        """
        follower = Follower(
            self.replica, self._sender, duties, report=lambda line: self.report(Step(line)), clock=self._clock
        )
        follower.escape_until = follower.finalize_until = 0
        self._shown = self._failing_since = None
        try:
            while True:
                try:
                    await follower.step()
                    limits = (follower.escape_until, follower.finalize_until)
                    outcome = await advance(follower)
                    if isinstance(outcome, Wait):
                        self._show(outcome)
                        self._track_outage(follower.problem if outcome.ends is None else None)
                        # If `advance` has changed the follower's limits, new calls may be due without a new
                        # block.
                        if limits == (follower.escape_until, follower.finalize_until):
                            await self.pause()
                    elif outcome is not None:
                        return outcome
                except ChainAccessError as error:
                    if error.is_final:
                        raise
                    self._track_outage(str(error))
                    self._shown = None
                    await asyncio.sleep(POLL_SECONDS)
        finally:
            await follower.close()

    async def pause(self) -> None:
        """Let time pass during a wait."""
        await self.access.wait_head(self.history.head.number, POLL_SECONDS)

    def _track_outage(self, problem: str | None) -> None:
        """Give up if a problem has blocked all progress for `OUTAGE_SECONDS`."""
        if problem is None:
            self._failing_since = None
        elif self._failing_since is None:
            self._failing_since = self._clock()
            self.report(Step("retrying on the main chain", problem, OUTAGE_SECONDS))
        elif self._clock() - self._failing_since >= OUTAGE_SECONDS:
            raise ChildError(f"{problem}; what was sent stays valid, and {self.command('status')} shows it")

    def _show(self, wait: Wait) -> None:
        if wait.step == "stopped":
            raise ChildError(f"{self.child.label} cannot pay out: {wait.reason}")
        shown = self._shown
        terms = self.history.terms
        if wait.ends is None:
            hesitation = min(terms.answer_seconds // HESITATION_SHARE, HESITATION_SECONDS_MAX)
            seconds = hesitation + self._inclusion_seconds()
        else:
            seconds = max(wait.ends - self.now(), 1)
        if (
            shown is None
            or (shown.step, shown.reason) != (wait.step, wait.reason)
            or abs((wait.ends or 0) - (shown.ends or 0)) > DRIFT_SECONDS + seconds // 10
        ):
            self._shown = wait
            self._failing_since = None
            self.report(Step(wait.step, wait.reason, seconds))

    def _inclusion_seconds(self) -> int:
        return self.history.terms.block_seconds or LOCAL_INCLUSION_SECONDS
