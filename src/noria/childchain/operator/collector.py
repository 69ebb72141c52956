"""Collects the keepers' signatures, and decides when the operator posts its blocks instead.

While it posts, the operator offers the posted batches to the keepers too. Their signatures show that they are
back, and cost them no room, because these batches are committed anyway. An idle child has no batch to offer,
and would keep the price of posting until its next one. So its operator asks whether they are back.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import compress
from typing import Final

import structlog

from noria.bindings.access import ChainAccessError
from noria.childchain.directory import Directory, NodeStanding
from noria.childchain.hub.calls import commit_kept_call
from noria.childchain.hub.keepers import NamedKeeper, summarise_blocks
from noria.childchain.hub.views import read_committee
from noria.childchain.keepers.proposals import Proposal, is_signed_by, proposal_digest
from noria.childchain.messages import Batch, BlocksSummary
from noria.childchain.operator.backlog import Announced
from noria.childchain.replica.chain import Replica
from noria.childchain.snapshots.sources import ChildRpc
from noria.primitives.addresses import checksum_address
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address, Hash32

PATIENCE_SECONDS: Final = 60
"""How long the operator tries to get signatures before it posts. A keeper can restart in this time."""
LAG_SHARE: Final = 4
"""The patience is at most a quarter of the age at which the hub refuses a block, which is due at half."""
ATTEMPT_SECONDS: Final = 15
"""One attempt's limit. It leaves a stopping operator half of its time to post."""
ROLL_CALL_SECONDS: Final = 5
"""How often an idle operator that posts asks whether the keepers are back."""
_SIGNATURE_BYTES: Final = 65

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class _Petition:
    """A proposal, with the signatures of `digest` that have arrived."""

    proposal: Proposal
    summary: BlocksSummary
    digest: Hash32
    signatures: dict[Address, bytes | None]
    """It has an entry for each keeper of the committee, and for nobody else."""

    def awaits(self, keeper: Address) -> bool:
        return keeper in self.signatures and self.signatures[keeper] is None

    def arrived(self) -> list[bytes]:
        return [each for each in self.signatures.values() if each is not None]


class Collector:
    """The part of an operator that asks the keepers to sign. `now` returns the main chain's time.

    Attributes
    ----------
    is_posting
        Whether the operator has fallen back to posting its blocks.
    problems
        For each keeper whose last request has failed, the reason.
    probing
        The last offer of posted batches, or the last roll call.
    """

    def __init__(
        self, replica: Replica, directory: Directory, key: PrivateKey, now: Callable[[], int]
    ) -> None:
        self.is_posting = False
        self.problems: dict[Address, str] = {}
        self.probing: asyncio.Task[None] | None = None
        self._replica = replica
        self._directory = directory
        self._key = key
        self._now = now
        self._patience_seconds = min(PATIENCE_SECONDS, replica.limits.lag_seconds / LAG_SHARE)
        self._late: list[Address] = []
        """The keepers for which the last attempt has waited in vain, even if they have signed since."""
        self._petitions: list[_Petition] = []
        self._requests: dict[Address, asyncio.Task[None]] = {}
        self._tasks = BackgroundTasks("collector")
        self._failing_since: int | None = None
        """Keepers that sign only posted batches do not reset it, and so gain no new patience."""
        self._failed_at: int | None = None
        self._roll_call_time: float = 0
        """When the next roll call is due. Keepers that only say they are back are believed once, until they
        sign a kept batch. Otherwise they could make the operator post every batch at a kept one's price."""

    @property
    def warning(self) -> str | None:
        """Which keepers do not sign. One more may be too many, so the owner should hear of the first."""
        if not (names := self._failing_names()):
            return None
        return f"these keepers do not sign, and the operator's log has the cause: {names}"

    def node_of(self, keeper: NamedKeeper) -> ChildRpc:
        """Return the client for a keeper's node."""
        return self._directory.named(keeper.url, is_trusted=self._replica.kept.is_own_roster)

    def eligible(self, backlog: Sequence[Announced], *, is_urgent: bool) -> Sequence[Announced]:
        """Return the blocks for the next attempt, which follows a failed one only in the next second.

        It repeats the last proposals. Longer ones would each use up more of the keepers' room.
        """
        if self._failed_at == self._now() and not is_urgent:
            return ()
        last_hash = self._petitions[-1].proposal.batch.last_hash if self._petitions else None
        ends = (index + 1 for index, block in enumerate(backlog) if block.header.hash == last_hash)
        return backlog[: next(ends, None)]

    async def collect(self, proposals: Sequence[Proposal], *, is_urgent: bool) -> list[tuple[Batch, bytes]]:
        """Return the first batches that enough keepers sign, with their calls. Raise `ChainAccessError`."""
        began = self._now()
        self._replica.kept.proposed = {each.batch.blocks_root: each.blocks for each in proposals}
        if commits := await self._gather(proposals):
            self._failing_since = None
            self._roll_call_time = 0
            return commits
        now = self._now()
        self._failed_at = now
        if self._failing_since is None:
            self._failing_since = began
        expiry = self._expiry(proposals[0])
        deadline = min(self._failing_since + self._patience_seconds, expiry - self._patience_seconds)
        if is_urgent or now >= deadline:
            self.is_posting = True
            self._log_fallback()
        return []

    def start_probe(self, posted: Proposal) -> None:
        """Offer a batch that is being posted, and stop posting if enough keepers sign it."""
        if self.probing is None or self.probing.done():
            self.probing = self._tasks.spawn(self._probe(posted))

    def start_roll_call(self) -> None:
        """While no block waits: stop posting if enough keepers say that they have all batches."""
        is_free = self.probing is None or self.probing.done()
        if self.is_posting and is_free and self._now() >= self._roll_call_time:
            self._roll_call_time = self._now() + ROLL_CALL_SECONDS
            self.probing = self._tasks.spawn(self._call_roll())

    async def close(self) -> None:
        """Stop waiting for the keepers."""
        await self._tasks.stop()

    def _log_fallback(self) -> None:
        names = self._failing_names()
        effect = "the operator posts its blocks until enough keepers sign"
        # Keepers can start only once the child exists, and its first batch may come at once.
        if self._replica.start_batch == 0 and not self._replica.history.has_kept_batch():
            remedy = f"start each with `noria child follow {self._replica.child} --keep`"
            _log.warning("keepers_awaited", keepers=names, effect=effect, remedy=remedy)
        else:
            _log.error("keepers_lost", keepers=names, effect=f"{effect} again")

    def _failing_names(self) -> str:
        return ", ".join(map(checksum_address, dict.fromkeys([*self.problems, *self._late])))

    def _note_late(self, unsigned: list[Address]) -> None:
        late = [address for address in unsigned if address not in self.problems]
        for address in late:
            if address not in self._late:
                _log.warning(
                    "keeper_failed", keeper=checksum_address(address), reason="it has not answered in time"
                )
        self._late = late

    def _expiry(self, proposal: Proposal) -> int:
        return proposal.batch.first_time + self._replica.limits.lag_seconds

    async def _probe(self, posted: Proposal) -> None:
        with suppress(ChainAccessError):  # The commit reports a failure of the main chain's node.
            if await self._gather([posted]):
                self.is_posting = False
                _log.info("keepers_returned")

    async def _call_roll(self) -> None:
        with suppress(ChainAccessError):  # The node's next step reports a failure of the main chain's node.
            if (committee := await read_committee(self._replica.access, self._replica.child)) is None:
                return
            roster = committee.roster
            answers = await asyncio.gather(*map(self._is_ready, roster.keepers))
            if sum(answers) < roster.need:
                return
            ready = set(compress(roster.addresses, answers))
            self.problems = {key: text for key, text in self.problems.items() if key not in ready}
            self._late = [key for key in self._late if key not in ready]
            self._failing_since = None
            self._roll_call_time = math.inf
            self.is_posting = False
            _log.info("keepers_returned")

    async def _is_ready(self, keeper: NamedKeeper) -> bool:
        last_block = self._replica.safe.number
        with suppress(ChainAccessError, TimeoutError):
            async with asyncio.timeout(min(ATTEMPT_SECONDS, ROLL_CALL_SECONDS)):
                answer = await self.node_of(keeper).ask("noria_child", kind=NodeStanding)
            return bool(answer.role == "keeper" and answer.fault is None and answer.safe >= last_block)
        return False

    async def _gather(self, proposals: Sequence[Proposal]) -> list[tuple[Batch, bytes]]:
        replica = self._replica
        committee = await read_committee(replica.access, replica.child)
        if committee is None:
            raise ChainAccessError("the main chain's node does not know the keepers: let it catch up")
        roster = committee.roster
        earlier = {each.digest: each for each in self._petitions}
        petitions = []
        for proposal in proposals:
            summary = await replica.in_thread(summarise_blocks, proposal.blocks)
            digest = committee.batch_digest(proposal.batch, summary)
            unsigned = _Petition(proposal, summary, digest, dict.fromkeys(roster.addresses))
            petitions.append(earlier.get(digest, unsigned))
        self._petitions = petitions
        self.problems = {key: text for key, text in self.problems.items() if key in roster.addresses}
        # The slower keepers' requests go on after the commit, so that they need not fetch the blocks.
        self._requests = {key: task for key, task in self._requests.items() if not task.done()}
        for keeper in roster.keepers:
            if keeper.address not in self._requests:
                self._requests[keeper.address] = self._tasks.spawn(self._ask_for_all(keeper))
        pending = {self._requests[address] for address in roster.addresses}
        # Silent keepers must leave most of the blocks' remaining time for posting them.
        left_seconds = self._expiry(proposals[0]) - self._now()
        with suppress(TimeoutError):
            async with asyncio.timeout(min(ATTEMPT_SECONDS, left_seconds / 3)):
                while pending and len(petitions[-1].arrived()) < roster.need:
                    _, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
        commits = []
        for petition in petitions:
            batch = petition.proposal.batch
            signatures = petition.arrived()
            if len(signatures) < roster.need:
                break
            commits.append((batch, commit_kept_call(batch, petition.summary, signatures[: roster.need])))
        self._note_late([] if commits else list(filter(petitions[0].awaits, roster.addresses)))
        return commits

    async def _ask_for_all(self, keeper: NamedKeeper) -> None:
        """Ask one keeper for each signature in order. A later attempt may replace the petitions meanwhile."""
        address = keeper.address
        try:
            while petition := next((each for each in self._petitions if each.awaits(address)), None):
                petition.signatures[address] = await self._ask(keeper, petition)
                self.problems.pop(address, None)
        except ChainAccessError as error:
            if self.problems.get(address) != str(error):
                _log.warning("keeper_failed", keeper=checksum_address(address), reason=str(error))
            self.problems[address] = str(error)

    async def _ask(self, keeper: NamedKeeper, petition: _Petition) -> bytes:
        encoded = petition.proposal.encode()
        own = self._key.sign(proposal_digest(self._replica.engine.chain_id, keeper.address, encoded))
        node = self.node_of(keeper)
        answer = await node.ask("noria_signBatch", format_data(encoded), format_data(own), kind=str)
        with suppress(ValueError):
            signature = parse_data(answer, size=_SIGNATURE_BYTES)
            if is_signed_by(keeper.address, petition.digest, signature):
                return signature
        raise ChainAccessError("its answer is not its signature for this batch and these keepers")
