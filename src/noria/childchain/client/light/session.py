"""One account's view of one child without a replica: the hub's state, and proofs from the child's nodes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import Final, Self, TypeVar

from noria.account.providers.node_errors import NodeUnreachable
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccessError, Head, ParentAccess
from noria.bindings.portal.tokens import is_token
from noria.childchain.client.errors import NeedsReplica
from noria.childchain.client.history.choice import NODE_OPTION, HistoryChoice, choose_history
from noria.childchain.client.history.known_faults import folder_with_fault
from noria.childchain.client.history.replicas import open_replica
from noria.childchain.client.keepers.directory import RpcDirectory
from noria.childchain.client.light.proofs import prove_code, prove_custody
from noria.childchain.client.names import KnownChild
from noria.childchain.client.progress import Step
from noria.childchain.client.session import Ask, BaseSession, Report, Session, final_child
from noria.childchain.directory import nodes_of
from noria.childchain.follower.waits import Wait
from noria.childchain.hub.views import ChildState, is_kept, read_limits, read_parameters
from noria.childchain.replica.checks import Fault
from noria.primitives.keys import PrivateKey
from noria.primitives.text import one_line
from noria.primitives.types import Address
from noria.primitives.voice import Once

CATCH_UP_SECONDS: Final = 10.0
"""How long nodes are asked again. An honest one needs a few seconds to check a batch that is new."""
RETRY_SECONDS: Final = 0.5

_T = TypeVar("_T")


class LightSession(BaseSession):
    """A session that opens a replica only when an operation needs one. Use it as a context manager.

    Attributes
    ----------
    state
        The hub's record of the child, as of the last `sync`.
    """

    state: ChildState
    _head: Head

    def __init__(
        self,
        access: ParentAccess,
        child: KnownChild,
        key: PrivateKey,
        report: Report,
        clock: Callable[[], float] = time.time,
        ask: Ask | None = None,
        *,
        wanted: HistoryChoice,
    ) -> None:
        super().__init__(access, child, key, report, clock, ask, wanted)
        self._resources = AsyncExitStack()
        self._rebuilt: Session | None = None
        self._once = Once()

    async def __aenter__(self) -> Self:
        await self.sync()
        self.terms = await read_parameters(self.access)
        self.limits = await read_limits(self.access, self.child.number)
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self._resources.aclose()

    @property
    def head(self) -> Head:
        """The main chain's head, as of the last `sync`."""
        return self._head

    @property
    def operator(self) -> Address | None:
        """The child's operator, as of the last `sync`."""
        return self.state.operator

    async def sync(self) -> None:
        """Read the hub's record of the child."""
        self._head = await self.access.head()
        self.state = await final_child(self.access, self.child)

    async def rebuilt(self) -> Session:
        """Return a session with a current replica, which the first call starts from a snapshot."""
        if self._rebuilt is None:
            opening = open_replica(self.access, self.child, self.report, self.wanted, self.key.address)
            replica = await self._resources.enter_async_context(opening)
            self._rebuilt = Session(
                replica, self.child, self.key, self.report, self._clock, self.ask, self.wanted
            )
        await self._rebuilt.sync()
        return self._rebuilt

    async def fall_back(self, cause: NeedsReplica) -> Session:
        """Say why proofs are not enough, and return `rebuilt`."""
        self.report(Step(f"checking the blocks of {self.child.label} after all", str(cause)))
        return await self.rebuilt()

    async def fault(self) -> Fault | None:
        """Return a false batch that this machine has found before. Otherwise warn that none is looked for."""
        if await folder_with_fault(self.access, self.child) is not None:
            # The session's own replica may have skipped the batch before another command found it.
            async with open_replica(
                self.access, self.child, self.report, self.wanted, self.key.address
            ) as replica:
                return replica.first_fault
        if self.state.batches and await is_kept(self.access, self.child.number):
            try:
                await self.ask_nodes(lambda node: prove_custody(node, self.state, self.key.address))
            except NeedsReplica as cause:
                return await (await self.fall_back(cause)).fault()
        self.warn_of_blindness()
        return None

    def warn_of_blindness(self) -> None:
        """Say once what the user gives up."""
        if self._once.claim():
            doubt = (
                f"this skips the blocks of {self.child.label}, so it cannot notice or challenge a false "
                f"batch, which could take the money; {self.command('status')} checks recent batches"
            )
            self.report(Step("warning", doubt))

    async def code(self, account: Address) -> bytes:
        """Return an account's code after the hub's last batch."""
        try:
            return await self.ask_nodes(lambda node: prove_code(node, self.state, account))
        except NeedsReplica as cause:
            return await (await self.fall_back(cause)).code(account)

    async def is_token(self, contract: Address) -> bool:
        """Return whether a node calls a contract a token. A lie turns a refusal into a warning, or back."""
        try:
            return await self.ask_nodes(lambda node: is_token(node, contract))
        except NeedsReplica as cause:
            return await (await self.fall_back(cause)).is_token(contract)

    async def ask_nodes(self, question: Callable[[RpcAccess], Awaitable[_T]]) -> _T:
        """Return the first answer of the child's nodes that `question` accepts, or raise `NeedsReplica`."""
        async with self._nodes() as nodes:
            return await self._ask_in_turn(nodes, question)

    async def ask_all_nodes(self, question: Callable[[RpcAccess], Awaitable[_T]]) -> list[_T]:
        """Ask each of the child's nodes once, and return the answers that `question` accepts."""
        answers: list[_T] = []

        async def ask(node: RpcAccess) -> None:
            with suppress(ChainAccessError):
                answers.append(await self._ask_node(node, question))

        async with self._nodes() as nodes:
            await asyncio.gather(*map(ask, nodes))
        return answers

    @asynccontextmanager
    async def _nodes(self) -> AsyncIterator[list[RpcAccess]]:
        urls = (await choose_history(self.access, self.child, self.wanted)).urls
        async with RpcDirectory(urls) as directory:
            nodes = await nodes_of(directory, self.access, self.child.number)
            # A keeper with a malformed URL has no real client.
            yield [each for each in nodes if isinstance(each, RpcAccess)]

    async def _ask_in_turn(
        self, nodes: list[RpcAccess], question: Callable[[RpcAccess], Awaitable[_T]]
    ) -> _T:
        if not nodes:
            raise NeedsReplica(f"this machine knows none of its nodes, which {NODE_OPTION} names")
        ends = time.monotonic() + CATCH_UP_SECONDS
        while True:
            problems = []
            for node in nodes:
                try:
                    return await self._ask_node(node, question)
                except NodeUnreachable:
                    continue  # The replica asks the same nodes, and gives the causes if it needs them.
                except ChainAccessError as error:
                    problems.append(one_line(f"{node.url} failed: {error}"))
            if time.monotonic() >= ends:
                raise NeedsReplica("; ".join(problems) or "none of its nodes answers")
            await asyncio.sleep(RETRY_SECONDS)
            await self.sync()

    async def until(self, advance: Callable[[], Awaitable[_T | Wait]]) -> _T:
        """Call `advance` after each block of the main chain, until it returns a result."""

        async def step() -> _T | None:
            await self.sync()
            outcome = await advance()
            if not isinstance(outcome, Wait):
                return outcome
            self._show(outcome)
            self._track_outage(None)
            await self.pause()
            return None

        return await self._repeat(step)

    async def _ask_node(self, node: RpcAccess, question: Callable[[RpcAccess], Awaitable[_T]]) -> _T:
        async with node:
            if node.chain_id != self.chain_id:
                raise ChainAccessError(f"it serves chain {node.chain_id}, not {self.chain_id}")
            return await question(node)
