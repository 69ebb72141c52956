"""Records the steps of a node's chain and serves them to peers (protocol 4.9, 8)."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import structlog

from noria._core import NoriaError
from noria.chain.blocks.store import BlockStoreError
from noria.chain.consensus_chain import ConsensusChain
from noria.chain.step_recorder import StepRecorder
from noria.chain.step_store import StepStore
from noria.light.anchors import anchor_epoch, has_pair
from noria.light.errors import LightError
from noria.light.step_messages import decode_wanted, encode_answer
from noria.network.errors import Refusal, decoded
from noria.network.joining.steps import steps_protocol
from noria.network.transport import Request, TransportProtocol
from noria.primitives.concurrency.subscriptions import SubscriptionClosed

_log = structlog.get_logger(__name__)


class StepService:
    """The service that records and serves *steps*, which prove a final checkpoint from an earlier one.

    It runs from `start` until the chain stops. Its failures never stop the node.
    """

    def __init__(self, chain: ConsensusChain, transport: TransportProtocol) -> None:
        self._chain = chain
        self._transport = transport
        self.store = StepStore(chain.store.path, chain.rules.genesis_root)
        self.problem: str | None = None
        """Why the steps' file is unusable, if it is."""

    def start(self) -> None:
        """Serve the stored steps, and record the missing ones in the background."""
        self._transport.serve(steps_protocol(self._chain.rules.genesis_root).name, self.answer)
        self._chain.spawn(self._record()).add_done_callback(lambda _: self.store.close())

    async def answer(self, request: Request) -> bytes:
        """Answer with one read of the store. The transport's budgets limit the rate."""
        wanted = decoded(decode_wanted, request.data)
        try:
            anchor, finality = await asyncio.to_thread(self.store.newest, wanted)
        except BlockStoreError as error:
            raise Refusal("this node cannot read its steps") from error
        if wanted.knows_handover or not anchor or not has_pair(self._chain.rules, anchor_epoch(anchor)):
            return encode_answer(anchor, finality)
        # A node that lacks the fork must not start at this checkpoint.
        raise Refusal("the asking node lacks the fork handover: update Noria there, and its specification")

    async def _record(self) -> None:
        recorder = StepRecorder(self._chain, self.store)
        problem = ""
        while self._chain.running:
            # An overflow also means that finality has changed.
            async with self._chain.events.subscribe_finality(1) as changes:
                try:
                    await recorder.catch_up()
                    self.problem = None
                except (NoriaError, BlockStoreError, LightError) as error:
                    self.problem = str(error) if isinstance(error, BlockStoreError) else None
                    if str(error) != problem:
                        problem = str(error)
                        _log.error("steps_not_recorded", reason=problem)
                with suppress(SubscriptionClosed):
                    await changes.get()
