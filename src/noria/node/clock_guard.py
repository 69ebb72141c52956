"""Keeps a miner whose clock is far ahead from signing for the future (protocol 4.7).

After a vote for a future epoch, the miner cannot safely vote until that epoch has passed. A clock that has
jumped ahead makes the chain look halted, so only other machines can tell a wrong clock from a real halt.

Strangers have no say. The *witnesses* are the seeds, the bootstrap nodes and the genesis miners. A block is
*trusted* if it is final, or if this miner or a genesis miner has made it. Any other miner could make a block
for the time of the wrong clock.

1. While the newest trusted block is at most an epoch old, the miner signs. Otherwise it is *in doubt*, and
   keeps asking its witnesses for their time.
2. A witness *objects* if its clock is more than an epoch behind the miner's, and otherwise *agrees*. It is
   ignored if its clock is also more than an epoch behind the newest trusted block: that clock was reset.
3. The miner holds its votes and blocks while the objections outnumber the agreeing witnesses plus itself.
4. After a start, a forward step of the clock or a change of the seeds, it also holds them while the missing
   answers could still bring that about, but for at most `WAIT_SECONDS`.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from noria.chain.blocks.tree import KnownBlock
from noria.chain.consensus_chain import ConsensusChain
from noria.chain.validator.duties import first_after
from noria.chain.validator.signing_holds import SigningHolds
from noria.chain.validator.slashing_protection import SlashingProtection, SlashingProtectionError
from noria.consensus.blocks import Block
from noria.consensus.slots import slot_start_seconds
from noria.consensus.wire import InvalidMessage
from noria.network.discovery.outbound import named_peer
from noria.network.discovery.peer_lists import socket_of
from noria.network.errors import TransportError
from noria.network.messages import PeerStatus
from noria.network.names import resolve
from noria.network.peers import PeerId
from noria.network.transport import TransportProtocol
from noria.primitives.concurrency.background import BackgroundTasks, loop_time
from noria.primitives.concurrency.ticks import next_tick
from noria.primitives.types import Address

WAIT_SECONDS: Final = 25.0
"""Longest wait for the first answers. The next slot then begins within 30 s of a start or a wake-up."""
ASK_SECONDS: Final = 10.0
"""Interval between two questions to a witness. During the wait, a silent one is asked at every poll."""
POLL_SECONDS: Final = 1.0
STEP_SECONDS: Final = 2.0
"""A gain of the wall clock on the monotonic clock, between two polls, that counts as a step."""
CLOCK_AHEAD: Final = (
    "this machine's clock is more than an epoch ahead of most seeds, bootstrap nodes and genesis miners, so"
    " the miner signs no votes or blocks: synchronise the clock (NTP), and it resumes by itself; if you are"
    " sure that their clocks are the wrong ones, restart it with NORIA_TRUST_CLOCK=true"
)

AskStatus = Callable[[PeerId], Awaitable[PeerStatus]]


@dataclass(slots=True)
class _ClockWitness:
    """A machine whose clock the guard may ask for: one configured address or genesis miner.

    It counts once, however many peer ids it shows.

    Attributes
    ----------
    address, peer
        Where to dial it, if that is known, and its identity, once that is known.
    offset
        Its clock minus the local monotonic clock. The answer thus stays valid if the wall clock is corrected,
        and if the witness disconnects.
    due
        The monotonic time of the next question.
    """

    address: str | None
    peer: PeerId | None
    offset: float | None = None
    due: float = 0.0
    is_being_asked: bool = False


class ClockGuard:
    """The guard that holds a miner's votes and blocks while other machines say that its clock is far ahead.

    It belongs to the chain's event loop. Create it before the chain starts.

    Parameters
    ----------
    chain, transport, miner
        The node's chain and transport, and the miner's account.
    protection
        The miner's signing record. If it is missing, the guard creates it once the clock has passed, because
        a new record stores the time.
    addresses
        Returns the multiaddresses of the seeds and the bootstrap nodes. A network file can change them.
    expects_peers
        Whether the node has any way to find peers. If not, it waits for no genesis miner that is away.
    trusts_clock
        Whether the operator vouches for the clock. The guard then has no witnesses.

    Raises
    ------
    SlashingProtectionError
        If the clock passes at once, and the missing record cannot be written.
    """

    def __init__(
        self,
        chain: ConsensusChain,
        transport: TransportProtocol,
        miner: Address,
        protection: SlashingProtection,
        *,
        addresses: Callable[[], Sequence[str]],
        expects_peers: bool,
        trusts_clock: bool = False,
    ) -> None:
        self._chain = chain
        self._transport = transport
        self._protection = protection
        self._expects_peers = expects_peers
        founders = chain.execution.spec.miners
        self._trusted_miners = {miner, *(founder.address for founder in founders)}
        self._founders = {
            PeerId(each.peer_id.decode(errors="replace")) for each in founders if each.address != miner
        }
        self._trusts_clock = trusts_clock
        self._read_addresses = addresses
        self._addresses = tuple(addresses())
        self._witnesses = self._new_witnesses()
        parameters = chain.rules.parameters
        self._epoch_seconds = parameters.epoch_slots * parameters.slot_seconds
        self._trusted_slot = 0
        self._started = self._stepped = loop_time()
        self._newest_at_start = max(node.slot for node in chain.tree.nodes.values())
        self._own_offset = self._wall() - self._started
        self._wait_ends = math.inf
        chain.listeners.append(self)
        self._create_record()

    def protect(self, holds: SigningHolds) -> None:
        """Let the guard hold a miner's votes and blocks."""
        holds.add(self._problem)
        holds.add_wait(self._must_wait)

    async def run(self, ask: AskStatus) -> None:
        """Ask the witnesses whenever the miner is in doubt, until cancelled."""
        self._wait_ends = loop_time() + WAIT_SECONDS
        questions = BackgroundTasks("clock guard")
        try:
            while True:
                self._notice_step()
                self._follow_addresses()
                if not self._is_in_doubt():
                    # An old objection must not decide a later halt, which its witness may not live to see.
                    self._forget_answers()
                else:
                    for witness in self._witnesses:
                        if not witness.is_being_asked and witness.due <= loop_time():
                            witness.is_being_asked = True
                            questions.spawn(self._question(witness, ask))
                await next_tick(POLL_SECONDS)
        finally:
            await questions.stop()

    # ------------------------------------------------------------ the witnesses

    def _new_witnesses(self) -> list[_ClockWitness]:
        if self._trusts_clock:
            return []
        named = [_ClockWitness(each, named_peer(each) or None) for each in self._addresses]
        named += [
            _ClockWitness(None, peer) for peer in sorted(self._founders - {each.peer for each in named})
        ]
        return [each for each in named if each.peer != self._transport.peer_id]

    def _follow_addresses(self) -> None:
        """Replace the witnesses if the seeds have changed. The others keep their answers."""
        addresses = tuple(self._read_addresses())
        if addresses == self._addresses:
            return
        self._addresses = addresses
        old = {each.address or each.peer: each for each in self._witnesses}
        self._witnesses = [old.get(each.address or each.peer, each) for each in self._new_witnesses()]
        # The old seeds' objections are gone, so a wrong clock would pass until the new ones have answered.
        self._wait_ends = loop_time() + WAIT_SECONDS

    # ------------------------------------------------------------ the decision

    def _problem(self, slot: int) -> str | None:
        try:
            self._create_record()
        except SlashingProtectionError as error:
            return str(error)
        return CLOCK_AHEAD if self._is_outvoted() else None

    def _must_wait(self, slot: int) -> bool:
        if not (self._protection.exists and self._passes()):
            return True
        # The caller may have read its slot from the clock just before that was corrected.
        return slot > self._chain.slot

    def _passes(self) -> bool:
        return not (self._is_outvoted() or self._is_waiting())

    def _is_outvoted(self, *, counts_silence: bool = False) -> bool:
        """Return whether the objections prevail, or would if all silent witnesses objected."""
        self._notice_step()
        if not self._is_in_doubt():
            return False
        now = loop_time()
        lowest_agreeing = self._wall() - self._epoch_seconds
        # The genesis time proves nothing: it may really lie in the future.
        lowest_heard = self._trusted_seconds() - self._epoch_seconds if self._newest_trusted() else -math.inf
        clocks = {each.peer: each.offset + now for each in self._witnesses if each.offset is not None}
        agreeing = sum(clock >= lowest_agreeing for clock in clocks.values())
        objecting = sum(lowest_heard <= clock < lowest_agreeing for clock in clocks.values())
        if counts_silence:
            expected = {each.peer or each.address for each in self._witnesses if self._may_answer(each)}
            objecting += len(expected - clocks.keys())
        # The miner itself counts as one that agrees, so a single witness cannot stop it.
        return objecting > agreeing + 1

    def _is_waiting(self) -> bool:
        self._notice_step()
        return loop_time() < self._wait_ends and self._is_outvoted(counts_silence=True)

    def _may_answer(self, witness: _ClockWitness) -> bool:
        return self._expects_peers or self._is_connected(witness)

    def _is_in_doubt(self) -> bool:
        return self._wall() - self._trusted_seconds() > self._epoch_seconds

    def _newest_trusted(self) -> int:
        return max(self._trusted_slot, self._chain.tree.final_slot)

    def _trusted_seconds(self) -> int:
        rules = self._chain.rules
        return slot_start_seconds(rules.parameters, rules.genesis_seconds, self._newest_trusted())

    def _wall(self) -> float:
        return self._chain.clock.milliseconds() / 1000

    def _notice_step(self) -> None:
        """Start afresh after a forward step of the wall clock.

        The monotonic clock stands still while a machine is suspended, so the old answers would all object.
        """
        now = loop_time()
        before = self._own_offset
        self._own_offset = self._wall() - now
        if self._own_offset - before > STEP_SECONDS:
            self._stepped = now
            self._wait_ends = now + WAIT_SECONDS
            self._forget_answers()

    def _forget_answers(self) -> None:
        for witness in self._witnesses:
            witness.offset = None
            witness.due = 0.0

    def _create_record(self) -> None:
        """Create a missing signing record for the moment of the node's start, if the clock passes."""
        if not self._protection.exists and self._passes():
            started = self._chain.clock.slot(seconds_ago=loop_time() - self._started)
            parameters = self._chain.rules.parameters
            self._protection.create(first_after(parameters, max(started, self._newest_at_start)))

    # ------------------------------------------------------------ the questions

    async def _question(self, witness: _ClockWitness, ask: AskStatus) -> None:
        try:
            with suppress(TransportError, InvalidMessage):
                await self._read_clock(witness, ask)
        finally:
            witness.is_being_asked = False
        is_urgent = witness.offset is None and loop_time() < self._wait_ends
        witness.due = loop_time() + (0 if is_urgent else ASK_SECONDS)

    async def _read_clock(self, witness: _ClockWitness, ask: AskStatus) -> None:
        # A node releases its seeds. It dials them only for a decision, or every halt would crowd them.
        if witness.address is not None and not self._is_connected(witness) and not self._passes():
            witness.peer = await self._connect(witness.address) or witness.peer
        if witness.peer is None or not self._is_connected(witness):
            return
        asked = loop_time()
        status = await ask(witness.peer)
        self._notice_step()
        if status.genesis_root == self._chain.rules.genesis_root and asked >= self._stepped:
            # The witness read its clock after the question, so no delay can turn it into an objection.
            witness.offset = status.milliseconds / 1000 - asked

    def _is_connected(self, witness: _ClockWitness) -> bool:
        return witness.peer is not None and self._transport.is_connected(witness.peer)

    async def _connect(self, address: str) -> PeerId | None:
        """Return the peer that listens at an address, dialling it if necessary."""
        for resolved in await resolve(address):
            if "/p2p/" not in resolved:
                for info in self._transport.peers():
                    if info.outbound and not info.relayed and socket_of(info.address) == socket_of(resolved):
                        return info.peer
            with suppress(TransportError):
                return await self._transport.dial(resolved)
        return None

    # ------------------------------------------------------------ chain listener

    def imported(self, block: Block, known: KnownBlock) -> None:
        """Note the slot of a trusted block."""
        if block.header.proposer in self._trusted_miners:
            self._trusted_slot = max(self._trusted_slot, block.header.slot)

    def forwardable(self, block: Block) -> None:
        """Do nothing: only imported blocks count."""

    def finalised(self, final: KnownBlock) -> None:
        """Do nothing: the tree gives the final block."""
