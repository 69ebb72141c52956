"""Follows steps from several peers to the newest final checkpoint, and names the peers that lie."""

from __future__ import annotations

import asyncio
import statistics
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Final

from noria.consensus.validity import ChainRules
from noria.consensus.votes.messages import Checkpoint
from noria.light import step_messages
from noria.light.anchors import Anchor, read_anchor
from noria.light.checkpoints import (
    CURRENT_EPOCHS,
    REMEDY,
    age_seconds,
    handover_has_begun,
    has_begun,
    is_recent,
    require_recent,
)
from noria.light.errors import ConflictingFinality, FalseProof, Unproven, as_false_proof
from noria.light.step_messages import LAST_EPOCH, Wanted, decode_answer, encode_wanted
from noria.light.steps import Step, check_step, read_step
from noria.network.config import ProtocolSpec
from noria.network.errors import OverBudget, TransportError
from noria.network.peers import PeerId, penalise
from noria.network.transport import TransportProtocol
from noria.primitives.times import format_duration
from noria.primitives.types import Hash32

LACKS_CHECKPOINT: Final = "it does not have the checkpoint"
PEERS_MAX: Final = 8
STEPS_KEPT: Final = 32
FALSE_PROOF_PENALTY: Final = -1000.0
FOLLOW_SECONDS: Final = 60.0
GRACE_SECONDS: Final = 1.0
"""Time left for the other peers once one has proven a current checkpoint, or the one that is sought."""
BUDGET_PAUSES_SECONDS: Final = (0.25, 1.0, 4.0)


def steps_protocol(genesis_root: Hash32) -> ProtocolSpec:
    """Return the protocol that serves anchors and steps."""
    name = f"/noria/{genesis_root.hex()[:16]}/steps/1"
    return ProtocolSpec(name, step_messages.REQUEST_BYTES_MAX, step_messages.ANSWER_BYTES_MAX, is_bulk=True)


@dataclass(frozen=True, slots=True)
class Followed:
    """The newest checkpoint that the peers could prove.

    Attributes
    ----------
    confirmed_by, asked
        The peers whose steps end at `anchor`, and the number of all peers.
    liars, problems
        The reason for each peer that sent a false proof, and for each that failed in another way.
    steps
        The last verified steps, oldest first.
    reported_epoch
        The newest epoch that more than half of the peers that answered call final. It is unproven if it lies
        after `anchor`: the miners may have changed too much for any step, as after ``LEAK``.
    """

    anchor: Anchor
    age_seconds: float
    confirmed_by: tuple[PeerId, ...]
    asked: int
    liars: Mapping[PeerId, str]
    problems: Mapping[PeerId, str]
    steps: tuple[Step, ...]
    reported_epoch: int

    def __str__(self) -> str:
        """Return a line for the user."""
        return (
            f"checkpoint of epoch {self.anchor.checkpoint.epoch}, {format_duration(self.age_seconds)} old,"
            f" confirmed by {len(self.confirmed_by)} of {self.asked} nodes"
        )


@dataclass(slots=True)
class Findings:
    """The peers that failed during one search for a checkpoint, each with the reason.

    `liars` sent a false proof, and `problems` holds those that failed in another way.
    """

    liars: dict[PeerId, str] = field(default_factory=dict)
    problems: dict[PeerId, str] = field(default_factory=dict)


@dataclass(slots=True)
class _PeerStepProgress:
    """How far one peer's steps have been verified.

    `anchor` is the newest checkpoint that the peer has proven, and `claimed` the newest that it has sent.
    """

    peer: PeerId
    anchor: Anchor
    steps: deque[Step] = field(default_factory=lambda: deque(maxlen=STEPS_KEPT))
    claimed: Checkpoint | None = None
    finished: bool = False


class StepFollower:
    """A client that advances a trusted checkpoint, by fetching steps from peers and verifying them.

    ``wall`` returns the time in Unix seconds.
    """

    learns_fork = False
    """Whether to follow ``handover`` if the rules lack it. A node must not, because it executes blocks."""

    def __init__(self, rules: ChainRules, transport: TransportProtocol, wall: Callable[[], float]) -> None:
        self.rules = rules
        self.wall = wall
        self._transport = transport
        self._protocol = steps_protocol(rules.genesis_root).name

    async def follow(
        self, anchor: Anchor, peers: Iterable[PeerId], findings: Findings | None = None
    ) -> Followed:
        """Advance a trusted anchor. One honest peer is enough, and without any the anchor stays.

        Raises
        ------
        CheckpointTooOld, InvalidCheckpoint
            If the anchor has expired, or lies in the future.
        ConflictingFinality
            If two peers prove different checkpoints of one epoch.
        """
        require_recent(self.rules, anchor.keys_epoch, self.wall())
        return await self._follow(anchor, peers, None, findings or Findings())

    async def connects(self, old: Anchor, new: Anchor, peers: Iterable[PeerId], findings: Findings) -> bool:
        """Return whether steps lead from one anchor to another. This is no proof if ``old`` has expired."""
        reached = await self._follow(old, peers, new.checkpoint, findings)
        return reached.anchor.checkpoint == new.checkpoint

    async def claim(self, peer: PeerId, epoch: int | None, findings: Findings) -> Anchor | None:
        """Return a peer's anchor of an epoch, or its newest. Nothing proves that the checkpoint is real."""
        wanted = Wanted(1, LAST_EPOCH, True) if epoch is None else Wanted(epoch, epoch, True)
        checked = None
        with self._recording(peer, findings):
            data, _ = await self._ask(peer, wanted)
            if not data:
                raise Unproven(LACKS_CHECKPOINT)
            anchor = await asyncio.to_thread(read_anchor, self.rules, data, learns_fork=self.learns_fork)
            self._check_epoch(anchor, wanted)
            checked = anchor
        return checked

    def blame(self, peer: PeerId, reason: str, findings: Findings) -> None:
        """Name a liar, and lower its score."""
        findings.liars[peer] = reason
        findings.problems.pop(peer, None)
        penalise(self._transport, peer, FALSE_PROOF_PENALTY, reason)

    async def _follow(
        self, start: Anchor, peers: Iterable[PeerId], sought: Checkpoint | None, findings: Findings
    ) -> Followed:
        """Walk with each peer to the epoch of ``sought``, or to its newest checkpoint."""
        last = LAST_EPOCH if sought is None else sought.epoch
        walks = [_PeerStepProgress(peer, start) for peer in dict.fromkeys(peers)][:PEERS_MAX]
        loop = asyncio.get_running_loop()

        async def run(walk: _PeerStepProgress, limit: asyncio.Timeout) -> None:
            if walk.peer in findings.liars:
                return
            findings.problems[walk.peer] = "it did not finish in time"
            with self._recording(walk.peer, findings):
                await self._walk(walk, last, accepts_expired=sought is not None)
                del findings.problems[walk.peer]
                walk.finished = True
                if self._suffices(walk.anchor.checkpoint, sought) and not limit.expired():
                    limit.reschedule(min(deadline, loop.time() + GRACE_SECONDS))

        deadline = loop.time() + FOLLOW_SECONDS
        with suppress(TimeoutError):
            async with asyncio.timeout_at(deadline) as limit, asyncio.TaskGroup() as group:
                for walk in walks:
                    group.create_task(run(walk, limit))
        self._compare(walks, findings)
        best = max(
            walks, key=lambda walk: walk.anchor.checkpoint.epoch, default=_PeerStepProgress(PeerId(""), start)
        )
        reported = [
            (walk.claimed or walk.anchor.checkpoint).epoch
            for walk in walks
            if (walk.claimed or walk.finished) and walk.peer not in findings.liars
        ]
        return Followed(
            anchor=best.anchor,
            age_seconds=age_seconds(self.rules, best.anchor.checkpoint.epoch, self.wall()),
            confirmed_by=tuple(walk.peer for walk in walks if walk.finished and walk.anchor == best.anchor),
            asked=len(walks),
            liars=findings.liars,
            problems=findings.problems,
            steps=tuple(best.steps),
            reported_epoch=statistics.median_low(reported or [best.anchor.checkpoint.epoch]),
        )

    def _suffices(self, reached: Checkpoint, sought: Checkpoint | None) -> bool:
        """Return whether the slower peers may be cut off. One of them can be the only honest one."""
        if sought is not None:
            return reached == sought
        return age_seconds(self.rules, reached.epoch + CURRENT_EPOCHS, self.wall()) < 0

    async def _walk(self, walk: _PeerStepProgress, last: int, *, accepts_expired: bool) -> None:
        """Try the peer's newest step. Where the miners have changed too much, try one half as far first."""
        newest = await self.step(walk.peer, Wanted(walk.anchor.checkpoint.epoch + 1, last))
        if newest is None:
            return
        walk.claimed = newest.anchor.checkpoint
        goals = [newest]
        while goals:
            # A forger chooses its step's epoch, so only this machine's clock can give the front set's age.
            pair = walk.anchor.pair
            has_recent_front = pair is not None and is_recent(self.rules, pair.front, self.wall())
            trusts_front = accepts_expired or has_recent_front
            try:
                await asyncio.to_thread(
                    check_step, self.rules, walk.anchor, goals[-1], trusts_front=trusts_front
                )
            except Unproven:
                first = walk.anchor.checkpoint.epoch + 1
                end = goals[-1].anchor.checkpoint.epoch
                nearer = await self._between(walk.peer, first, end)
                if nearer is None or len(goals) == STEPS_KEPT:
                    raise
                goals.append(nearer)
            else:
                walk.anchor = goals[-1].anchor
                walk.steps.append(goals.pop())

    async def _between(self, peer: PeerId, first: int, end: int) -> Step | None:
        """Return a step before epoch ``end``, from the earliest half of the range that has one."""
        while first < end:
            middle = (first + end - 1) // 2
            if (step := await self.step(peer, Wanted(first, middle))) is not None:
                return step
            first = middle + 1
        return None

    def _compare(self, walks: Sequence[_PeerStepProgress], findings: Findings) -> None:
        """Find the checkpoints that contradict a proven one."""
        proven: dict[int, tuple[Checkpoint, PeerId]] = {}
        for walk in walks:
            for step in walk.steps:
                found = step.anchor.checkpoint
                other, peer = proven.setdefault(found.epoch, (found, walk.peer))
                if other != found:
                    raise ConflictingFinality(
                        f"nodes {peer} and {walk.peer} prove different final checkpoints of epoch"
                        f" {found.epoch}, so a third of the weight has signed both: {REMEDY}"
                    )
        for walk in walks:
            claimed = walk.claimed
            if claimed is None or claimed.epoch not in proven or walk.peer in findings.liars:
                continue
            if claimed != proven[claimed.epoch][0]:
                self.blame(
                    walk.peer, f"its checkpoint of epoch {claimed.epoch} is not the final one", findings
                )

    async def step(self, peer: PeerId, wanted: Wanted) -> Step | None:
        """Return a peer's step with unchecked signatures. Raises `LightError` and `TransportError`."""
        anchor, finality = await self._ask(peer, wanted)
        if not anchor:
            return None
        step = await asyncio.to_thread(read_step, self.rules, anchor, finality, learns_fork=self.learns_fork)
        self._check_epoch(step.anchor, wanted)
        return step

    def _check_epoch(self, anchor: Anchor, wanted: Wanted) -> None:
        epoch = anchor.checkpoint.epoch
        if not wanted.first <= epoch <= wanted.last:
            raise FalseProof(f"it sent the checkpoint of epoch {epoch}, which was not requested")
        if not has_begun(self.rules, epoch + 1, self.wall()):
            raise Unproven(f"epoch {epoch} cannot be final yet by this machine's clock")

    async def _ask(self, peer: PeerId, wanted: Wanted) -> tuple[bytes, bytes]:
        knows_handover = self.learns_fork or handover_has_begun(self.rules, self.wall())
        wanted = replace(wanted, knows_handover=knows_handover)
        pauses = list(BUDGET_PAUSES_SECONDS)
        while True:
            try:
                answer = await self._transport.request(peer, self._protocol, encode_wanted(wanted))
            except OverBudget:
                if not pauses:
                    raise
                await asyncio.sleep(pauses.pop(0))
            else:
                with as_false_proof():
                    return decode_answer(answer)

    @contextmanager
    def _recording(self, peer: PeerId, findings: Findings) -> Iterator[None]:
        try:
            yield
        except FalseProof as error:
            self.blame(peer, str(error), findings)
        except Unproven as error:
            findings.problems[peer] = str(error)
        except TransportError as error:
            # The message may be the peer's own text.
            findings.problems[peer] = f"it did not answer ({type(error).__name__})"
