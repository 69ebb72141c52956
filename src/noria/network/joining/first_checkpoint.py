"""Chooses the checkpoint from which a new node or a light client starts (protocol 4.9)."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from noria.consensus.votes.messages import Checkpoint
from noria.light.anchors import Anchor
from noria.light.checkpoints import REMEDY, format_checkpoint, is_recent, require_recent
from noria.light.errors import DisputedCheckpoint, InvalidCheckpoint, NoCheckpoint
from noria.network.joining.steps import PEERS_MAX, Findings, Followed, StepFollower
from noria.network.peers import PeerId

QUORUM: Final = 3
"""Named nodes whose agreement replaces a recent checkpoint. A group needs only those that are awake."""
_DISAGREEMENT: Final = "the named nodes disagree about the final checkpoint"


async def establish(
    follower: StepFollower,
    peers: Iterable[PeerId],
    *,
    sources: Iterable[PeerId],
    genesis: Anchor,
    given: Checkpoint | None = None,
    known: Anchor | None = None,
    packaged: Checkpoint | None = None,
) -> Followed:
    """Choose a checkpoint to trust, and follow it to the newest final one.

    Parameters
    ----------
    follower, peers
        The verifier, and connected peers. None of them is trusted.
    sources
        All nodes that the user or the network's folder named, connected or not. Their word counts only if
        no checkpoint is recent, so that they cannot override one by withholding steps.
    given, known, packaged, genesis
        The user's checkpoint, the last verified one, the one in the network's folder, and genesis. ``given``
        comes first, and is an error when old, except in a group. Otherwise the newest of the others applies,
        if it is recent.

    Raises
    ------
    LightError
        If no checkpoint can be trusted. The message names the peers at fault and the remedy.
    """
    rules = follower.rules
    now = follower.wall()
    findings = Findings()
    named = list(dict.fromkeys(sources))
    old = known or genesis
    asked = sorted(dict.fromkeys(peers), key=lambda peer: peer not in named)[:PEERS_MAX]
    if given is not None:
        start = await _fetch(follower, given, genesis, asked, findings)
    elif (
        packaged is not None
        and packaged.epoch > old.checkpoint.epoch
        and is_recent(rules, packaged.epoch, now)
    ):
        start = await _fetch(follower, packaged, genesis, asked, findings)
    elif known is not None and is_recent(rules, known.keys_epoch, now):
        start = known
    elif is_recent(rules, 0, now):
        start = genesis
    elif rules.is_group:
        start = await _members_checkpoint(follower, named, old, findings)
    else:
        newest = await _claims(follower, named, None, findings)
        start, support, answered = await _majority(follower, newest, findings)
        # A newcomer to a small network has no earlier checkpoint, and may know fewer nodes than `QUORUM`. All
        # of its named nodes must then agree.
        quorum = min(QUORUM, len(named)) if known is None else QUORUM
        claims = dict(findings.problems)
        if support < quorum and not await follower.connects(old, start, asked, findings):
            problem = (
                f"only {support} of the {quorum} required nodes name the checkpoint of epoch"
                f" {start.checkpoint.epoch}, and no steps lead there from epoch {old.checkpoint.epoch}"
            )
            raise _failure(problem, Findings(findings.liars, claims), disputed=support < answered)
    if not is_recent(rules, start.keys_epoch, now):
        # Whoever has obtained the expired keys can sign any step.
        asked = [peer for peer in asked if peer in named]
    return await follower.follow(start, asked, findings)


async def _members_checkpoint(
    follower: StepFollower, named: Sequence[PeerId], old: Anchor, findings: Findings
) -> Anchor:
    """Return the recent anchor of most named nodes that answer, or else the newest one, however old."""
    claims = await _claims(follower, named, None, findings)
    if _recent(follower, claims, findings):
        anchor, _, _ = await _majority(follower, claims, findings)
        return anchor
    checkpoints = {anchor.checkpoint for anchor in claims.values()}
    if len({checkpoint.epoch for checkpoint in checkpoints}) < len(checkpoints):
        _note_claims(claims, findings)
        raise _failure(_DISAGREEMENT, findings, disputed=True)
    return max([old, *claims.values()], key=lambda anchor: anchor.checkpoint.epoch)


async def _fetch(
    follower: StepFollower, trusted: Checkpoint, genesis: Anchor, peers: Sequence[PeerId], findings: Findings
) -> Anchor:
    """Return the anchor of a trusted checkpoint from the first peer that has it."""
    require_recent(follower.rules, trusted.epoch, follower.wall())
    if trusted.root == genesis.checkpoint.root:
        return genesis
    text = format_checkpoint(trusted)
    if trusted.epoch == 0:
        raise InvalidCheckpoint(f"checkpoint {text} is the genesis of another chain: {REMEDY}")
    claims = {peer: asyncio.create_task(follower.claim(peer, trusted.epoch, findings)) for peer in peers}
    try:
        for claim in asyncio.as_completed(claims.values()):
            if (anchor := await claim) is not None and anchor.checkpoint == trusted:
                return anchor
    finally:
        for task in claims.values():
            task.cancel()
    for peer, task in claims.items():
        if task.result() is not None:
            findings.problems[peer] = "it has another checkpoint in that epoch"
    raise _failure(f"no peer has checkpoint {text}, which may belong to another chain", findings)


async def _majority(
    follower: StepFollower, offered: Mapping[PeerId, Anchor], findings: Findings
) -> tuple[Anchor, int, int]:
    """Return a recent anchor on which most answering nodes agree, their number, and that of all answers."""
    newest = _recent(follower, offered, findings)
    if offered and not newest:
        # A checkpoint that the user copied from these nodes would be just as old.
        remedy = f"check the clock, and wait until blocks become final again. If they do already, {REMEDY}"
        raise _failure("no named node offers a recent checkpoint", findings, remedy=remedy)
    if not newest:
        raise _failure("no recent checkpoint is known, and no named node offers one", findings)
    best: tuple[Anchor, int] | None = None
    # The nodes finalise at different moments, so compare each node's newest epoch at all of them.
    for epoch in sorted({anchor.checkpoint.epoch for anchor in newest.values()}, reverse=True):
        ahead = [peer for peer, anchor in newest.items() if anchor.checkpoint.epoch > epoch]
        claims = [anchor for anchor in newest.values() if anchor.checkpoint.epoch == epoch]
        claims += _recent(follower, await _claims(follower, ahead, epoch, findings), findings).values()
        ((anchor, support),) = Counter(claims).most_common(1)
        if 2 * support > len(newest) and (best is None or support > best[1]):
            best = anchor, support
    _note_claims(newest, findings)
    if best is None:
        raise _failure(_DISAGREEMENT, findings, disputed=True)
    return *best, len(newest)


async def _claims(
    follower: StepFollower, peers: Sequence[PeerId], epoch: int | None, findings: Findings
) -> dict[PeerId, Anchor]:
    """Return the anchors that peers claim."""
    answers = await asyncio.gather(*(follower.claim(peer, epoch, findings) for peer in peers))
    return {peer: anchor for peer, anchor in zip(peers, answers, strict=True) if anchor is not None}


def _note_claims(claims: Mapping[PeerId, Anchor], findings: Findings) -> None:
    for peer, anchor in claims.items():
        findings.problems[peer] = f"it names {format_checkpoint(anchor.checkpoint)}"


def _recent(
    follower: StepFollower, claims: Mapping[PeerId, Anchor], findings: Findings
) -> dict[PeerId, Anchor]:
    recent = {}
    for peer, anchor in claims.items():
        if is_recent(follower.rules, anchor.keys_epoch, follower.wall()):
            recent[peer] = anchor
        else:
            findings.problems[peer] = "its final checkpoint is too old by this machine's clock"
    return recent


def _failure(
    problem: str, findings: Findings, *, disputed: bool = False, remedy: str = REMEDY
) -> NoCheckpoint:
    reasons = [f"{peer} lied: {reason}" for peer, reason in findings.liars.items()]
    reasons += [f"{peer}: {reason}" for peer, reason in findings.problems.items()]
    details = f" ({'; '.join(reasons[:PEERS_MAX])})" if reasons else ""
    return (DisputedCheckpoint if disputed else NoCheckpoint)(f"{problem}{details}: {remedy}")
