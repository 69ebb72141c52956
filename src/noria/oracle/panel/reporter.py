"""The reporter: joins the seat, the rounds and the duties to a chain, and answers other members."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

import structlog

from noria.bindings.access import ChainAccessError, EventLog, ParentAccess
from noria.bindings.market.events import address_topic
from noria.bindings.sending import TransactionSender
from noria.execution.system_contracts import ORACLE_HUB
from noria.network.config import Budget
from noria.network.errors import Refusal
from noria.network.peers import PeerId
from noria.network.rate_limit import RateLimit
from noria.network.transport import Request, TransportProtocol
from noria.oracle.hub.events import Reported, decode_event, topic_of
from noria.oracle.hub.views import has_oracle
from noria.oracle.observation import InvalidReport
from noria.oracle.panel.duties import Duties
from noria.oracle.panel.follower import HubFollower, HubState, read_hub
from noria.oracle.panel.guard import SigningGuard
from noria.oracle.panel.links import Links
from noria.oracle.panel.messages import (
    GetRecord,
    GetStatement,
    MalformedOracleMessage,
    Statement,
    Submit,
    decode_request,
)
from noria.oracle.panel.posting import Poster
from noria.oracle.panel.problems import Problems
from noria.oracle.panel.records import RecordStore
from noria.oracle.panel.rounds import Rounds
from noria.oracle.panel.seat import SeatKeeper
from noria.oracle.panel.signer import Signer
from noria.oracle.panel.storage import ReporterStorageError
from noria.oracle.panel.witness import Observe, Witness
from noria.oracle.terms import PRIVATE_SECONDS
from noria.primitives.addresses import checksum_address
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Hash32

POLL_SECONDS: Final = 1.0
"""Longest time in which a new head of the same height goes unnoticed."""
REPORT_BLOCKS: Final = 32
"""Recent blocks in which the reporter looks for reports whose records it must keep."""
SYNCING: Final = "waiting until the node has caught up with the chain"
NO_FORK: Final = "waiting for the fork `oracle`, which this chain has not activated"
ELSEWHERE: Final = "the miner's registration names another node, and only that one reports"
MOVED: Final = (
    "the miner has just moved to this node: waiting a minute until its former node has stopped signing"
)
MOVE_SECONDS: Final = 60.0

_log = structlog.get_logger(__name__)


class Reporter:
    """A miner's work for the oracle.

    Parameters
    ----------
    access, transport
        The node's chain and network.
    account, sender
        The miner's key, and the sender of its transactions.
    observe
        Reads a source.
    guard, records
        The reporter's files. The caller closes them after `run` has ended.
    clock
        Returns Unix seconds.
    is_behind
        Returns whether the node is still syncing. The reporter starts nothing then.
    lacking
        Returns why the machine cannot run a program that the chain's reporters need, if so.
    """

    def __init__(
        self,
        access: ParentAccess,
        transport: TransportProtocol,
        account: PrivateKey,
        sender: TransactionSender,
        *,
        observe: Observe,
        guard: SigningGuard,
        records: RecordStore,
        clock: Callable[[], float],
        is_behind: Callable[[], bool],
        lacking: Callable[[], Awaitable[str | None]],
    ) -> None:
        self._access = access
        self._transport = transport
        self._sender = sender
        self._clock = clock
        self._is_behind = is_behind
        self._lacking = lacking
        self._problems = Problems()
        self.links = Links(access, transport)
        self.seat = SeatKeeper(access, account, sender)
        self._witness = Witness(access, observe, guard, records, clock, self._problems)
        self._poster = Poster(access, self.links, records, self._problems)
        self._state: HubState | None = None
        self._waiting: str | None = SYNCING
        self._is_registered = False
        self._moved_until = 0.0
        self._kept: set[EventLog] = set()

    def status(self) -> dict[str, Any]:
        """Return the reporter's state for the RPC."""
        state = self._state
        signer = self.seat.signer
        return {
            "miner": checksum_address(self._sender.address),
            "signer": signer and checksum_address(signer.address),
            "state": "waiting" if self._waiting else self.seat.state,
            "reason": self._waiting or self.seat.reason,
            "problems": self._problems.lines(),
            "panel": len(state.panels[0].signers) if state and state.panels else 0,
            "feeds": len(state.feeds) if state else 0,
            "requests": len(state.requests) if state else 0,
            "observations": self._witness.signed,
            "reports": self._poster.posted,
        }

    async def run(self) -> None:
        """Work until cancelled."""
        hub = HubFollower(await self._next_state())
        links = self.links
        rounds = Rounds(hub, links, self._witness, self._poster, self._signer, self._clock)
        duties = Duties(self._access, self._sender, self._witness, rounds.inbox, self._problems)
        links.local = PanelServer(self._access.genesis_root, hub, links, rounds, self._witness).answer
        self._transport.serve(links.protocol, links.local)

        async def do_duties(state: HubState) -> None:
            if (signer := self._signer()) is not None:
                await duties.step(state, signer, renews=not self.seat.unfit)

        async def keep_seat(state: HubState) -> None:
            self.seat.unfit = await self._lacking()
            await self.seat.step(state)

        tasks = BackgroundTasks("oracle")
        try:
            tasks.spawn(self._at_each_head(hub, "seat", keep_seat))
            tasks.spawn(self._at_each_head(hub, "duties", do_duties))
            tasks.spawn(self._at_each_head(hub, "records", self._keep_records))
            tasks.spawn(rounds.run())
            while True:
                hub.update(await self._next_state())
        finally:
            await tasks.stop()
            await duties.stop()
            await self._poster.stop()

    def _signer(self) -> Signer | None:
        return self.seat.signer if self._is_registered and not self._waiting else None

    async def _next_state(self) -> HubState:
        access = self._access
        last = self._state
        while True:
            with self._surviving("chain"):
                head = await access.wait_head(last.head.number if last else -1, POLL_SECONDS)
                # The contracts learn the genesis root, which all signatures name, from the first block.
                if self._is_behind() or head.number == 0:
                    self._waiting = SYNCING
                elif last is None and not await has_oracle(access):
                    self._waiting = NO_FORK
                elif last is not None and head.hash == last.head.hash and not self._waiting:
                    continue
                elif reason := await self._other_node():
                    self._waiting = reason
                else:
                    self._state = await read_hub(access, head, last)
                    self._waiting = None
                    return self._state
            await asyncio.sleep(POLL_SECONDS)

    async def _other_node(self) -> str | None:
        """Return why another node may be signing: each one with the account's key has the signer's, too."""
        contact = await self._access.contact(self._sender.address)
        now = asyncio.get_running_loop().time()
        self._is_registered = contact is not None
        if contact is not None and contact.peer != self._transport.peer_id:
            self._moved_until = now + MOVE_SECONDS
            return ELSEWHERE
        return MOVED if now < self._moved_until else None

    async def _at_each_head(
        self, hub: HubFollower, name: str, step: Callable[[HubState], Awaitable[None]]
    ) -> None:
        while True:
            state = hub.state
            with self._surviving(name):
                await step(state)
            if hub.state is state:
                await hub.changed()

    async def _keep_records(self, state: HubState) -> None:
        if not state.feeds or self.seat.signer is None or self.seat.signer.address not in state.signers:
            return
        questions = {feed.address: feed.question for feed in state.feeds}
        last = state.head.number
        topics = [[topic_of(Reported)], [address_topic(feed) for feed in questions]]
        logs = await self._access.logs([ORACLE_HUB], topics, max(0, last - REPORT_BLOCKS), last)
        for log in logs:
            if log not in self._kept and isinstance(event := decode_event(log), Reported):
                await asyncio.to_thread(self._witness.keep_record, (questions[event.feed], event.time))
        self._kept = set(logs)

    @contextmanager
    def _surviving(self, name: str) -> Iterator[None]:
        """Turn a failure into a problem in the status: a reporter that ends loses its seat."""
        try:
            yield
        except (ChainAccessError, ReporterStorageError) as error:
            self._problems.add(name, f"{name}: {error}")
        except Exception as error:
            _log.exception("oracle_step_failed", step=name)
            self._problems.add(name, f"{name}: unexpected {type(error).__name__}; see the log")
        else:
            self._problems.clear(name)


# Answers the requests of the oracle protocol. No request makes the reporter fetch or sign.


SUBMISSIONS: Final = Budget(100, 1_024)
QUERIES: Final = Budget(20, 256)
"""The rates that each peer gets. Queries for statements and for records count apart."""
BYTES_PER_SECOND: Final = 4 << 20
"""The rate of all records together, which share a link with the miner's votes."""


class PanelServer:
    """Takes observations from members, and gives statements and records to any peer."""

    def __init__(
        self, genesis_root: Hash32, hub: HubFollower, links: Links, rounds: Rounds, witness: Witness
    ) -> None:
        self._genesis_root = genesis_root
        self._hub = hub
        self._links = links
        self._rounds = rounds
        self._witness = witness
        self._submissions = RateLimit(SUBMISSIONS)
        self._queries = RateLimit(QUERIES)
        # Each kind of query uses one thread, so that queries cannot hold up the reporter's own signatures.
        # Collectors depend on statements, which therefore never wait behind a stranger's large records.
        self._statement_turn = asyncio.Lock()
        self._record_turn = asyncio.Lock()

    async def answer(self, request: Request) -> bytes:
        """Answer a request, or raise `Refusal`."""
        try:
            message = decode_request(request.data)
            limit = self._submissions if isinstance(message, Submit) else self._queries
            if not limit.take((request.peer, type(message))):
                raise Refusal("too many requests: try again later")
            if isinstance(message, GetRecord):
                return await self._record(message)
            if isinstance(message, GetStatement):
                return await self._statement(message)
            await self._take(message, request.peer)
            return b""
        except (MalformedOracleMessage, InvalidReport) as error:
            raise Refusal(str(error)) from None
        except ReporterStorageError as error:
            raise Refusal("it cannot read its files") from error

    async def _take(self, message: Submit, peer: PeerId) -> None:
        key = (message.question, message.time)
        statement = Statement.decode(message.statement)
        signer = statement.signed.signer(self._genesis_root, *key)
        if signer not in self._hub.state.signers:
            raise Refusal("the signer is not a member of the panel")
        # Observations become public. Passed on by others, they could make every member post the same report.
        if not await self._links.is_node_of(signer, peer):
            raise Refusal("only a member's own node may submit its observation")
        if not self._rounds.receive(signer, key, statement):
            raise Refusal("the member has sent another observation for this round")

    async def _record(self, message: GetRecord) -> bytes:
        async with self._record_turn:
            record = await asyncio.to_thread(self._witness.records.find, message.record)
            if record is None:
                raise Refusal("it does not have this record")
            await asyncio.sleep(len(record) / BYTES_PER_SECOND)
        return record

    async def _statement(self, message: GetStatement) -> bytes:
        key = (message.question, message.time)
        async with self._statement_turn:
            statement = await asyncio.to_thread(self._witness.guard.find, key)
        if statement is None:
            raise Refusal(self._witness.reason(key))
        # The node's own RPC is no exception, because anybody may be calling it.
        if self._rounds.is_private(key, statement):
            raise Refusal(f"its observation is private for up to {PRIVATE_SECONDS} s, while a report is due")
        return statement.encode()
