"""Answers the requests of the oracle protocol. No request makes the reporter fetch or sign."""

from __future__ import annotations

import asyncio
from typing import Final

from noria.network.config import Budget
from noria.network.errors import Refusal
from noria.network.peers import PeerId
from noria.network.rate_limit import RateLimit
from noria.network.transport import Request
from noria.oracle.observation import InvalidReport
from noria.oracle.panel.follower import HubFollower
from noria.oracle.panel.links import Links
from noria.oracle.panel.messages import (
    GetRecord,
    GetStatement,
    MalformedOracleMessage,
    Statement,
    Submit,
    decode_request,
)
from noria.oracle.panel.rounds import Rounds
from noria.oracle.panel.storage import ReporterStorageError
from noria.oracle.panel.witness import Witness
from noria.primitives.types import Hash32

SUBMISSIONS: Final = Budget(100, 1_024)
QUERIES: Final = Budget(20, 256)
"""The rates that each peer gets."""
BYTES_PER_SECOND: Final = 4 << 20
"""The rate of all responses together, which share a link with the miner's votes."""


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
        # Queries use one thread, so that they cannot hold up the reporter's own signatures.
        self._disk = asyncio.Lock()

    async def answer(self, request: Request) -> bytes:
        """Answer a request, or raise `Refusal`."""
        try:
            message = decode_request(request.data)
            if not (self._submissions if isinstance(message, Submit) else self._queries).take(request.peer):
                raise Refusal("too many requests: try again later")
            if isinstance(message, Submit):
                await self._take(message, request.peer)
                return b""
            async with self._disk:
                found = await asyncio.to_thread(self._look_up, message)
                await asyncio.sleep(len(found) / BYTES_PER_SECOND)
            return found
        except (MalformedOracleMessage, InvalidReport) as error:
            raise Refusal(str(error)) from None
        except ReporterStorageError:
            raise Refusal("it cannot read its files") from None

    async def _take(self, message: Submit, peer: PeerId) -> None:
        key = (message.question, message.time)
        statement = Statement.decode(message.statement)
        signer = statement.signed.signer(self._genesis_root, *key)
        if signer not in self._hub.state.signers:
            raise Refusal("the signer is not a member of the panel")
        # Observations are public. Passed on by others, they could make every member post the same report.
        if not await self._links.is_node_of(signer, peer):
            raise Refusal("only a member's own node may submit its observation")
        if not self._rounds.receive(signer, key, statement):
            raise Refusal("the member has sent another observation for this round")

    def _look_up(self, message: GetStatement | GetRecord) -> bytes:
        if isinstance(message, GetRecord):
            if (record := self._witness.records.find(message.record)) is None:
                raise Refusal("it does not have this record")
            return record
        key = (message.question, message.time)
        if (statement := self._witness.guard.find(key)) is None:
            raise Refusal(self._witness.reason(key))
        return statement.encode()
