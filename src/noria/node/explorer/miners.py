"""The registered miners in order of price, with their weight and activity."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import asdict
from typing import Any, Final

from noria._core import Engine
from noria.bindings.market.views import read_miner_terms
from noria.consensus.bitfield import positions_of
from noria.consensus.weight import Snapshot
from noria.execution.consensus_state import ClosedTallies, ConsensusState, MinerState
from noria.execution.contract import MinerRegistry
from noria.market.standing import read_standing
from noria.node.explorer.reader import ChainReader, view_word
from noria.primitives.addresses import checksum_address
from noria.primitives.types import Address

MISSED_VOTES_MAX: Final = 3
"""A miner counts as inactive after this many missed votes in a row."""
MINERS_PER_SECOND: Final = 256
"""A ranking stays in use for a second per this many miners, which bounds the cost of making it."""


class Ranking:
    """All miners at one head, in the order of their ask prices, with their weights and votes.

    The constructor reads the disk, once for each miner.
    """

    def __init__(
        self,
        engine: Engine,
        leak_epochs: int,
        snapshot_of: Callable[[int], Snapshot | None],
        closed: ClosedTallies | None = None,
    ) -> None:
        self.head = head = engine.head
        self.state = state = ConsensusState(engine, head.hash, leak_epochs, closed)
        self.epoch = state.randomness.epoch
        self.snapshot = snapshot_of(self.epoch)
        self.order = sorted(
            state.miners,
            key=lambda each: view_word(engine, head.hash, MinerRegistry, "terms", each, 1),
        )
        self._absent = frozenset(positions_of(state.inactive | self._silent()))
        rows = self.snapshot.rows if self.snapshot else ()
        self.totals = {
            "miners": len(self.order),
            "bondedMiners": sum(miner.bond_wei > 0 for miner in state.miners.values()),
            "activeMiners": sum(map(self._is_active, state.miners.values())),
            "workWeight": str(sum(row.weight - row.grant for row in rows)),
            "grantWeight": str(sum(row.grant for row in rows)),
        }
        self.expires = time.monotonic() + len(self.order) // MINERS_PER_SECOND

    def activity(self, miner: MinerState) -> dict[str, Any]:
        """Return a miner's weight and votes."""
        row = self.snapshot.row(miner.address) if self.snapshot else None
        last = self.state.last_active_epoch(miner)
        missed = self.state.voting_epochs_since(miner, last)
        if not self.state.inactive >> miner.index & 1:
            # The vote of this epoch may still come.
            missed -= self.state.voting_epochs_since(miner, max(last, self.epoch - 1))
        return {
            "weight": str(row.weight if row else 0),
            "grant": str(row.grant if row else 0),
            "jailed": self.epoch < miner.jailed_until_epoch,
            "active": self._is_active(miner),
            "lastActiveEpoch": last,
            "missedVotes": missed,
        }

    def _is_active(self, miner: MinerState) -> bool:
        return (
            miner.bond_wei > 0 and miner.index not in self._absent and self.epoch >= miner.jailed_until_epoch
        )

    def _silent(self) -> int:
        """Return the bitfield of the miners that have missed their last `MISSED_VOTES_MAX` votes."""
        history = self.state.voting_history
        past = [tally for tally in history if 0 < tally.target.epoch < self.epoch][-MISSED_VOTES_MAX:]
        if len(past) < MISSED_VOTES_MAX:
            return 0
        silent = ~history[-1].voted
        for tally in past:
            silent &= tally.members & ~tally.voted
        return silent


class MinerListing:
    """The list of miners for the web pages. All clients share one recent `Ranking`.

    `snapshot_of` returns an epoch's weights, and is called in a thread.
    """

    def __init__(self, reader: ChainReader, snapshot_of: Callable[[int], Snapshot | None]) -> None:
        self._reader = reader
        self._snapshot_of = snapshot_of
        self._ranking: asyncio.Task[Ranking] | None = None
        self._last: Ranking | None = None
        # Without this cache, each ranking would read the votes of the whole inactivity window again.
        self._closed: ClosedTallies = {}

    async def ranking(self) -> Ranking:
        """Return a recent ranking. A caller that gives up does not cancel or repeat the work."""
        execution = self._reader.execution
        if self._ranking is None or (self._ranking.done() and self._is_outdated(self._ranking)):
            leak_epochs = execution.spec.parameters.leak_epochs
            if len(self._closed) > 2 * leak_epochs:
                self._closed.clear()
            self._ranking = asyncio.create_task(
                execution.read(Ranking, execution.engine, leak_epochs, self._snapshot_of, self._closed)
            )
        # Ranking many miners takes seconds, so the previous ranking answers meanwhile.
        if self._last is None or len(self._last.order) < MINERS_PER_SECOND or self._ranking.done():
            self._last = await asyncio.shield(self._ranking)
        return self._last

    def _is_outdated(self, done: asyncio.Task[Ranking]) -> bool:
        if done.cancelled() or done.exception():
            return True
        ranking = self._last = done.result()
        return ranking.head.hash != self._reader.execution.head.hash and time.monotonic() >= ranking.expires

    async def page(self, first: int, count: int) -> dict[str, Any]:
        """Return the miners from a position on."""
        ranking = await self.ranking()
        end = first + count
        rows = [await self._row(ranking, address) for address in ranking.order[first:end]]
        return {
            "total": len(ranking.order),
            "next": end if end < len(ranking.order) else None,
            "epoch": ranking.epoch,
            "block": ranking.head.number,
            "miners": [row for row in rows if row],
        }

    async def one(self, address: Address) -> dict[str, Any] | None:
        """Return one miner, or None if it is not registered."""
        return await self._row(await self.ranking(), address)

    async def _row(self, ranking: Ranking, address: Address) -> dict[str, Any] | None:
        miner = ranking.state.miners.get(address)
        if miner is None or (terms := await read_miner_terms(self._reader.access, address)) is None:
            return None
        parameters = asdict(self._reader.execution.spec.parameters)
        standing = await read_standing(self._reader.access, parameters, address)
        return {
            "address": checksum_address(address),
            "askPriceWei": str(terms.ask_price),
            "capacity": str(terms.capacity),
            "bondWei": str(terms.bond),
            "peerId": terms.peer,
            "standing": standing.to_json(),
            **ranking.activity(miner),
        }
