"""A miner's consensus duties: one vote per epoch and a block for each slot won (protocol 4.4 to 4.7).

The miner records every vote and block on disk before it sends them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from typing import Final

import structlog

from noria._core import BlockAttributes
from noria.chain.blocks.store import BlockBody
from noria.chain.blocks.tree import BlockView, KnownBlock
from noria.chain.certificates.work_archive import WorkArchive, WorkArchiveError
from noria.chain.consensus_chain import ConsensusChain
from noria.chain.group.consent import consented, former_voters
from noria.chain.group.idle_pace import IdlePace
from noria.chain.operation_pool import OperationPool, Signer
from noria.chain.system_call import finality_with, slot_start
from noria.chain.validator.absence_guard import AbsenceGuard
from noria.chain.validator.copied_record import notice_copy
from noria.chain.validator.leader_round import LeaderRound, find_leader
from noria.chain.validator.own_offence import KEY_CONFLICT, OwnOffence
from noria.chain.validator.owner_word import take_word
from noria.chain.validator.signing_holds import SigningHolds
from noria.chain.validator.slashing_protection import SlashingProtection, SlashingProtectionError
from noria.consensus.blocks import Block, encode_block, make_block, signed
from noria.consensus.certificates.certificate import (
    Certificate,
    CertificateError,
    PaidBatch,
    WrongInput,
    selected_work,
)
from noria.consensus.certificates.large_inputs import check_chunks, split_input
from noria.consensus.lottery import after_block, draw, eta_for, tie_break, vrf_message, wins
from noria.consensus.parameters import ChainParameters
from noria.consensus.payloads import next_gas_limit, read_payload_header
from noria.consensus.sent_block import SentBlock, encode_sent_block
from noria.consensus.slashing import Evidence
from noria.consensus.slots import epoch_of, slot_start_seconds
from noria.consensus.state import MinerRecord
from noria.consensus.validity import BlockState, NotYet, finality_in, snapshot_of, voting_set_of
from noria.consensus.votes.finality import Tally
from noria.consensus.votes.messages import AggregatedVote, SignedVote, encode_signed_vote, vote_message
from noria.consensus.votes.voting import Abstain, Cast, WouldBeSlashable, decide_vote, due_tally
from noria.consensus.weight import SnapshotRow
from noria.execution.block_start import SlotStart
from noria.primitives.types import Address, BlsSignature, Hash32
from noria.work.units.ids import blob_id

BUILD_SHARE: Final = 0.3
"""Fraction of a slot during which the miner adds transactions to its block."""
NOT_SYNCED: Final = "earlier votes are unknown until this node has heard from the other miners"
_NO_SIGNATURE: Final = BlsSignature(bytes(96))

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class MinerStatus:
    """A miner's activity since the node started.

    Attributes
    ----------
    address
        The miner's account address.
    blocks, votes
        Number of blocks produced and of votes cast.
    lost
        Number of slots that the miner won but could not produce a block for.
    last_reason
        The reason why the last vote or proposal failed; empty if it succeeded.
    held
        The reason why the miner now holds its votes or blocks; normally empty.
    """

    address: Address
    blocks: int
    votes: int
    lost: int
    last_reason: str
    held: str = ""


@dataclass(frozen=True, slots=True)
class _Plan:
    """The parts of a block that are fixed before its payload is built."""

    slot: int
    vrf_proof: BlsSignature
    certificate: Certificate | PaidBatch | None
    input: bytes | None
    votes: tuple[AggregatedVote, ...]
    evidence: tuple[Evidence, ...]
    start: SlotStart
    view: BlockView
    chunks: tuple[bytes, ...] = ()


def first_unsigned(chain: ConsensusChain) -> tuple[int, int]:
    """Return the first slot and epoch that are safe for a miner without a signing record.

    They follow the current slot, or the newest block's slot if the clock has been set back.
    """
    slot = max(chain.slot, *(node.slot for node in chain.tree.nodes.values()))
    return first_after(chain.rules.parameters, slot)


def first_after(parameters: ChainParameters, slot: int) -> tuple[int, int]:
    """Return the first slot and epoch that are safe for a miner that may have signed up to a slot."""
    return (slot + 1, epoch_of(parameters, slot) + 1) if slot else (0, 0)


class ValidatorDuties:
    """Votes and proposes blocks for one miner. Belongs to the chain's event loop.

    Parameters
    ----------
    chain, operations
        The chain to extend, and the pool that supplies votes and evidence.
    address, key
        The miner's account address and BLS key.
    protection
        The miner's durable signing record.
    work
        The archive of the miner's credited work; `None` if it has none.
    fee_recipient
        The account that receives tips and rewards. Defaults to the miner.
    extra_data
        The ``extraData`` of the miner's payloads, at most 32 bytes.
    is_synced
        Returns whether the node has the head of every peer. After an absence, a group's miner waits for
        this. So does a chain's only miner, because it can have no witnesses.

    Attributes
    ----------
    holds
        The checks that can hold the miner's votes and blocks.
    """

    def __init__(
        self,
        chain: ConsensusChain,
        operations: OperationPool,
        address: Address,
        key: Signer,
        protection: SlashingProtection,
        *,
        work: WorkArchive | None = None,
        fee_recipient: Address | None = None,
        extra_data: bytes = b"",
        is_synced: Callable[[], bool] = lambda: True,
    ) -> None:
        self._chain = chain
        self._operations = operations
        self._address = address
        self._key = key
        self._protection = protection
        self._work = work
        self._fee_recipient = fee_recipient or address
        self._extra_data = extra_data
        self._voted_epoch = self._abstained_epoch = 0
        if chain.rules.is_group:
            notice_copy(protection)
        self._guard = AbsenceGuard(chain, address, protection, is_synced)
        self._offence = OwnOffence(protection.path)
        self._pace = (
            IdlePace(chain, operations.votes, address, protection.path) if chain.rules.is_group else None
        )
        self.holds = SigningHolds(chain, protection)
        self.holds.add(lambda slot: KEY_CONFLICT if self._offence.stops_signing else None)
        self.holds.explain_votes = self._guard.problem
        self._voting = asyncio.Lock()
        self._round: LeaderRound | None = None
        self._blocks = self._votes = self._lost = 0
        self._reason = ""
        self._running = self._is_warned = False
        operations.alarm_signer = (address, key)
        operations.own_miners[address] = self._offence.note
        chain.check_listeners.append(lambda root, state: self._retry_vote())
        operations.vote_listeners.append(self._hear_vote)

    @property
    def status(self) -> MinerStatus:
        """The miner's activity since the node started."""
        held = self.holds.reason(self._chain.slot)
        return MinerStatus(self._address, self._blocks, self._votes, self._lost, self._reason, held)

    @property
    def has_new_record(self) -> bool:
        """Whether the signing record has lost any earlier votes, as after a restore from the keys."""
        return self._protection.is_new

    async def run(self) -> None:
        """Vote and propose until cancelled."""
        self._guard.start()
        await self._repeat_last_vote()
        self._running = True
        slot = self._chain.slot
        while True:
            slot = await self._chain.clock.next_slot(slot)
            self._follow_owner()
            for duty in (self.vote, self.propose):
                await self._perform(duty, slot)

    def _follow_owner(self) -> None:
        """Take the owner's word, if the miner has a use for it. One word ends one hold."""
        absence = self._guard.absence()
        if not (self._offence.stops_signing or self._guard.is_in_doubt()):
            return
        rules = self._chain.rules
        returned = slot_start_seconds(rules.parameters, rules.genesis_seconds, absence.last_slot)
        if not take_word(self._protection.path, returned, self._chain.clock.milliseconds() / 1000):
            return
        _log.warning("owner_word_taken")
        if self._offence.stops_signing:
            self._offence.resume()
        else:
            absence.is_vouched_for = True

    async def _perform(self, duty: Callable[[int], Awaitable[object]], slot: int) -> None:
        """Run a duty, and log its failure. The next slot brings another attempt."""
        try:
            await duty(slot)
        except (NotYet, SlashingProtectionError) as error:
            self._reason = str(error)
            self._chain.note_failure(error)
            _log.error("duty_failed", duty=duty.__name__, slot=slot, reason=str(error))
        except Exception as error:
            self._reason = repr(error)
            self._chain.note_failure(error)
            _log.exception("duty_failed", duty=duty.__name__, slot=slot)

    # ------------------------------------------------------------ votes

    async def vote(self, slot: int) -> SignedVote | None:
        """Cast this epoch's vote if it is due and safe."""
        async with self._voting:
            return await self._vote(slot) if self.holds.allow(slot) else None

    async def _vote(self, slot: int) -> SignedVote | None:
        chain = self._chain
        parameters = self._chain.rules.parameters
        epoch = epoch_of(parameters, slot)
        if epoch <= self._voted_epoch or epoch < self._guard.absence().first_epoch:
            return None
        leader = await find_leader(chain, epoch)
        head = await self._block_to_vote_on(slot, leader)
        if head is None or head.node.slot > slot:
            return None
        tally = due_tally(
            parameters,
            head.root,
            head.node.slot,
            head.state.finality,
            epoch,
            handover_epoch=chain.rules.handover_epoch,
        )
        view = chain.tree.view(head.root)
        assert tally is not None, "only epoch 0 has no tally"
        assert view is not None
        position = await chain.importer.thread(self._voting_position, view, tally, epoch)
        decision = decide_vote(
            parameters,
            slot=slot,
            tally=tally,
            voter=position is not None,
            blocks=chain.tree.nodes,
            final=chain.tree.final,
            refuted=chain.flagged - chain.selector.pardoned,
            unchecked=chain.checker.unchecked - chain.selector.pardoned,
            record=self._guard.record(),
            position=0 if leader == self._address else position or 0,
        )
        # An abstention does not settle the epoch: a verdict or a late block can still bring another head.
        if isinstance(decision, Abstain) and epoch > self._abstained_epoch:
            self._abstained_epoch = epoch
            self._reason = decision.reason.value
            _log.info("vote_withheld", epoch=epoch, reason=decision.reason.value)
        if not isinstance(decision, Cast):
            return None
        # The vote is now fixed, so a snapshot from after this check can only repeat it.
        if not await self._guard.allows(tally, view):
            self._reason = NOT_SYNCED
            return None
        message = vote_message(chain.rules.genesis_root, decision.vote)
        signature = await chain.importer.thread(self._key.sign, message)
        vote = SignedVote(decision.vote, self._address, signature)
        await chain.importer.thread(self._protection.vote, vote)
        self._voted_epoch = epoch
        self._votes += 1
        self._reason = ""
        await self._send_vote(vote)
        return vote

    async def _block_to_vote_on(self, slot: int, leader: Address | None) -> KnownBlock | None:
        """Return the block whose chain gets the vote, or `None` while the miner waits for the leader."""
        epoch = epoch_of(self._chain.rules.parameters, slot)
        if leader is None or leader == self._address:
            self._round = None
            return self._chain.head
        if self._round is None or (self._round.epoch, self._round.leader) != (epoch, leader):
            self._round = LeaderRound(self._chain, epoch, leader)
        return await self._round.block_to_vote_on(slot, self._guard.record().source_epoch)

    def _hear_vote(self, vote: SignedVote) -> None:
        self._guard.hear(vote)
        if self._pace is not None:
            self._pace.hear(vote)
        if self._round is not None and self._round.hear(vote):
            self._operations.votes.protect(vote.vote)
            self._retry_vote()

    def _retry_vote(self) -> None:
        """Retry the vote, which may have been waiting for a certificate check or for the leader."""
        # Before the duties start, the head may be unset or stale, so the miner must not vote.
        if self._chain.running and self._running:
            self._chain.spawn(self._perform(self.vote, self._chain.slot))

    async def _send_vote(self, vote: SignedVote) -> None:
        """Pool and publish a vote, unless it may be one half of the evidence against this miner."""
        if not self._may_incriminate(vote):
            await self._operations.import_vote(vote)
        # The import has compared the vote with all that the node knows of this key.
        if not self._may_incriminate(vote):
            self._operations.publisher.publish_vote(encode_signed_vote(vote))

    def _may_incriminate(self, vote: SignedVote) -> bool:
        return self._offence.stops_signing or vote.vote.target.epoch <= self._offence.epoch

    async def _repeat_last_vote(self) -> None:
        """Resend the last vote, which a crash may have left unsent. An identical vote is not slashable."""
        last = self._protection.last_vote
        if last is None:
            return
        self._voted_epoch = last.vote.target.epoch
        if epoch_of(self._chain.rules.parameters, self._chain.slot) - last.vote.target.epoch <= 1:
            await self._send_vote(last)

    def _voting_position(self, view: BlockView, tally: Tally, epoch: int) -> int | None:
        """Return the miner's row in the voting set, or `None` if it may not vote."""
        record = view.state.miner(self._address)
        position = voting_set_of(view, tally).position(self._address)
        if position is None and self._is_former_voter(view, tally):
            return 0
        may_vote = record is not None and self._has_registered_key(record) and not record.jailed(epoch)
        return position if may_vote else None

    def _is_former_voter(self, view: BlockView, tally: Tally) -> bool:
        """Return whether a group needs this miner's consent, although no block can include its vote."""
        former = former_voters(view, tally) if self._chain.rules.is_group else None
        row = None if former is None else former.row(self._address)
        return row is not None and row.bls_key == self._key.public_key

    def _has_registered_key(self, record: MinerRecord) -> bool:
        """Return whether the miner is registered with this key. Log the first mismatch."""
        if record.bls_key == self._key.public_key:
            return True
        self._reason = "the key differs from the miner's registered key"
        if not self._is_warned:
            self._is_warned = True
            _log.error(
                "miner_key_differs",
                miner="0x" + self._address.hex(),
                registered="0x" + record.bls_key.hex(),
                given="0x" + self._key.public_key.hex(),
                advice="the miner will not sign: set miner_keystore to the registered key's file and restart",
            )
        return False

    # ------------------------------------------------------------ blocks

    async def propose(self, slot: int) -> Block | None:
        """Produce and publish a block if the miner wins the slot."""
        chain = self._chain
        if self._pace is not None and not await self._pace.is_due(slot, self._guard.absence().last_slot):
            return None
        async with chain.lock:
            # If a write failed after the engine's commit, the execution chain is ahead. This resets it.
            await chain.update_head()
            head = chain.head
            if not self.holds.allow(slot):
                return None
            if head.node.slot > slot or slot <= self._protection.record.proposed_slot:
                return None
            parent = head
            if head.node.slot == slot:
                # Yielding to a block that has come early would let its proposer silence the slot's winners.
                epoch = epoch_of(chain.rules.parameters, slot)
                parent = await chain.selector.choose(epoch, chain.flagged, before_slot=slot)
            view = chain.tree.view(parent.root)
            assert view is not None
            try:
                plan = await chain.importer.thread(self._plan, view, slot)
            except (CertificateError, WorkArchiveError) as error:
                self._lose(slot, str(error))
                return None
            if plan is None:
                return None
            if parent is head:
                return await self._make(plan, head)
            return await self._compete(plan, parent)

    async def _compete(self, plan: _Plan, parent: KnownBlock) -> Block | None:
        """Make a block beside a head of the same slot, unless it would certainly lose the tie."""
        chain = self._chain
        rival = chain.head.node
        if rival.parent_root == parent.root and rival.tie <= tie_break(plan.vrf_proof):
            return None
        try:
            await chain.execution.switch_to(parent.payload_hash)
            return await self._make(plan, parent)
        finally:
            await chain.update_head()

    async def _make(self, plan: _Plan, head: KnownBlock) -> Block | None:
        chain = self._chain
        rules = self._chain.rules
        begins = slot_start_seconds(rules.parameters, rules.genesis_seconds, plan.slot)
        attributes = BlockAttributes(
            timestamp=begins,
            fee_recipient=self._fee_recipient,
            prev_randao=plan.start.prev_randao,
            parent_beacon_block_root=head.root,
            gas_limit=next_gas_limit(chain.execution.pool_head.gas_limit, chain.execution.spec.gas_limit),
            extra_data=self._extra_data,
            system_calls=plan.start.calls(),
        )
        left = BUILD_SHARE * rules.parameters.slot_seconds + chain.clock.seconds_until(plan.slot)
        if left <= 0:
            self._lose(plan.slot, "the slot is almost over")
            return None
        built = await chain.execution.build(attributes, deadline_seconds=left)
        if Hash32(built.header.parent_hash) != head.payload_hash:
            self._lose(plan.slot, "the head has changed")
            return None
        # The block is now fixed, so a snapshot from after this check can only repeat it.
        if plan.slot <= self._guard.absence().last_slot:
            self._lose(plan.slot, "the miner was away when the slot began")
            return None
        try:
            await chain.importer.thread(self._protection.propose, plan.slot)
        except WouldBeSlashable as error:
            self._lose(plan.slot, str(error))
            return None
        block, state = await chain.importer.thread(self._signed, plan, built.rlp())
        # The slasher sees the block first, because peers can fetch it once it is stored.
        self._operations.forwardable(block)
        if self._offence.stops_signing:
            self._lose(plan.slot, KEY_CONFLICT)
            return None
        await chain.execution.store(built)
        body = BlockBody(encode_block(block), plan.input, plan.chunks)
        known = await chain.importer.store_block(block, state, body, durable=True)
        await chain.adopt(block, known)
        self._blocks += 1
        self._reason = ""
        self._operations.publisher.publish_block(encode_sent_block(SentBlock(body.block, body.input)))
        return block

    def _plan(self, view: BlockView, slot: int) -> _Plan | None:
        """Prepare all of the block except its payload. Return `None` if the miner does not win the slot."""
        rules = self._chain.rules
        parameters = self._chain.rules.parameters
        epoch = epoch_of(parameters, slot)
        snapshot = snapshot_of(view, epoch)
        row = snapshot.row(self._address)
        record = view.state.miner(self._address)
        if record is None or not self._has_registered_key(record) or row is None or record.jailed(epoch):
            return None
        eta = eta_for(view.block.randomness, epoch)
        proof = self._key.sign(vrf_message(rules.genesis_root, eta, slot))
        if not wins(parameters, proof, row.weight, snapshot.total_weight):
            return None
        certificate, data, chunks = self._certificate(view, row, proof, slot)
        entered = finality_in(rules, view.block, epoch)

        def may_vote(miner: Address) -> bool:
            found = view.state.miner(miner)
            return found is not None and not found.jailed(epoch)

        votes = self._operations.votes.select(
            rules.scheme, entered, lambda tally: voting_set_of(view, tally), may_vote
        )
        if rules.is_group:
            votes = consented(view, entered, votes, self._protection.path, self._operations.votes)
        evidence, guilty = self._operations.evidence.select(
            parameters, rules.scheme, rules.genesis_root, view.state, epoch
        )
        start = slot_start(
            rules,
            view,
            slot=slot,
            vrf_proof=proof,
            votes=votes,
            finality=finality_with(rules, view, slot, votes),
            guilty=guilty,
            shows_receipt=isinstance(certificate, Certificate),
        )
        return _Plan(slot, proof, certificate, data, votes, evidence, start, view, chunks)

    def _certificate(
        self, view: BlockView, row: SnapshotRow, proof: BlsSignature, slot: int
    ) -> tuple[Certificate | PaidBatch | None, bytes | None, tuple[bytes, ...]]:
        """Return the certificate, and its input either whole or in chunks."""
        rules = self._chain.rules
        named = selected_work(view.state, row, draw(proof, row.weight), wages=rules.has_wages(slot))
        if named is None:
            return None, None, ()
        _, name = named
        if isinstance(name, PaidBatch):
            return name, None, ()
        if self._work is None:
            raise WorkArchiveError(
                "the draw selects credited work, but this node has none: restore the miner's work folder"
            )
        certificate, parts = self._work.certificate_with_parts(name.batch_root, name.weight_offset)
        if sum(map(len, parts)) <= rules.parameters.input_bytes_max:
            return certificate, b"".join(parts), ()
        if not rules.allows_large_inputs(slot):
            raise WrongInput("the draw selects a unit with a large input, but the fork science is not active")
        chunks = split_input(parts)
        check_chunks(rules.parameters, certificate, chunks)
        return replace(certificate, chunks=tuple(map(blob_id, chunks))), None, chunks

    def _signed(self, plan: _Plan, payload: bytes) -> tuple[Block, BlockState]:
        rules = self._chain.rules
        before = plan.view.block
        block = make_block(
            slot=plan.slot,
            parent_root=before.root,
            proposer=self._address,
            vrf_proof=plan.vrf_proof,
            certificate=plan.certificate,
            votes=plan.votes,
            evidence=plan.evidence,
            payload=payload,
            signature=_NO_SIGNATURE,
        )
        root = block.root(rules.genesis_root)
        state = BlockState(
            root=root,
            slot=plan.slot,
            height=before.height + 1,
            payload=read_payload_header(payload),
            randomness=after_block(rules.parameters, before.randomness, plan.slot, plan.vrf_proof),
            finality=finality_with(rules, plan.view, plan.slot, plan.votes),
        )
        return signed(block, self._key.sign(root)), state

    def _lose(self, slot: int, reason: str) -> None:
        self._lost += 1
        self._reason = reason
        _log.warning("slot_lost", slot=slot, reason=reason)
