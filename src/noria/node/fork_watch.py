"""Compares the peers' fork schedules with the node's own, in the manner of EIP-2124 (protocol 8)."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

import structlog

from noria.execution.spec.upgrades import Upgrade
from noria.network.messages import ForkId
from noria.network.peers import PeerId
from noria.primitives.diagnostics.line_budget import LineBudget
from noria.primitives.times import format_time
from noria.primitives.types import ZERO_HASH

PEERS_MAX: Final = 256
FORGET_SECONDS: Final = 600
"""Time without a status after which the node forgets that a peer differs."""
LINES_MAX: Final = 3
NAMED_MAX: Final = 8
UPGRADE_COMMANDS: Final = "`noria network upgrade`, or `noria chain upgrade` outside a group"

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class Difference:
    """A difference between a peer's schedule of forks and this node's.

    `seconds` is the Unix time from which their rules differ. `text` is a message with ``{}`` for the peers'
    names.
    """

    seconds: int
    text: str


def fork_id(upgrades: Sequence[Upgrade], now_seconds: int) -> ForkId:
    """Return the summary of a schedule that a node reports."""
    past = [upgrade for upgrade in upgrades if upgrade.seconds <= now_seconds]
    digest = past[-1].digest if past else ZERO_HASH
    upcoming = upgrades[len(past) :]
    return ForkId(digest, upcoming[0].seconds, upcoming[0].digest) if upcoming else ForkId(digest)


def compare(upgrades: Sequence[Upgrade], peer: ForkId) -> Difference | None:
    """Return how a peer's schedule differs, or None. The result depends on neither clock."""
    digests = [ZERO_HASH, *(upgrade.digest for upgrade in upgrades)]
    if peer.past not in digests:
        return Difference(
            0,
            "this node lacks a fork that has begun on {}: if they are right, install their version of Noria"
            f" and run {UPGRADE_COMMANDS}",
        )
    own = next(iter(upgrades[digests.index(peer.past) :]), None)
    if peer.next == (ZERO_HASH if own is None else own.digest):
        return None
    theirs = format_time(peer.next_seconds)
    if own is None:
        return Difference(
            peer.next_seconds,
            f"this node lacks a fork that begins at {theirs} on {{}}: if they are right, install their"
            f" version of Noria and run {UPGRADE_COMMANDS}",
        )
    if peer.next == ZERO_HASH:
        return Difference(
            own.seconds, f"{{}} must still schedule {own}: update Noria there and run {UPGRADE_COMMANDS}"
        )
    return Difference(
        min(own.seconds, peer.next_seconds),
        f"this node has {own}, which differs from the upgrade at {theirs} on {{}}: agree on one version of"
        f" Noria and one time, and pass it with --at to {UPGRADE_COMMANDS}",
    )


@dataclass(frozen=True, slots=True)
class _PeerForkRecord:
    """How one peer's schedule differs, with the peer's address and the Unix time of its last status."""

    difference: Difference
    address: str
    heard_seconds: int


class ForkWatch:
    """Remembers the peers whose schedules differ from `upgrades`, also after they have disconnected.

    Anybody can claim a schedule, so a difference never affects what this node signs. `wall` returns Unix
    seconds.

    Attributes
    ----------
    locate
        Returns the address of a peer's machine, for messages.
    warns
        Whether differences are logged and listed. On a public network, the signed file gives the warnings.
    """

    def __init__(self, upgrades: Sequence[Upgrade], wall: Callable[[], float]) -> None:
        self.upgrades = upgrades
        self._wall = wall
        self.locate: Callable[[PeerId], str] = str
        self.warns = True
        self._peers: dict[PeerId, _PeerForkRecord] = {}
        self._lines = LineBudget()

    @property
    def own(self) -> ForkId:
        """The summary that this node reports now."""
        return fork_id(self.upgrades, int(self._wall()))

    def record(self, peer: PeerId, reported: ForkId) -> None:
        """Compare a peer's summary, and log a new difference."""
        now = int(self._wall())
        before = self._peers.pop(peer, None)
        difference = compare(self.upgrades, reported)
        if difference is None:
            return
        self._peers[peer] = _PeerForkRecord(difference, self.locate(peer), now)
        if len(self._peers) > PEERS_MAX:
            del self._peers[next(iter(self._peers))]
        is_new = before is None or before.difference != difference
        if self.warns and is_new and self._lines.take("", now) is not None:
            _log.warning("forks_differ", peer=peer, reason=difference.text.format(self._peers[peer].address))

    def has_split(self, peer: PeerId) -> bool:
        """Return whether a peer follows other rules by now, according to its last status."""
        known = self._peers.get(peer)
        return known is not None and self._is_recent(known) and known.difference.seconds <= self._wall()

    def _is_recent(self, known: _PeerForkRecord) -> bool:
        return self._wall() - known.heard_seconds <= FORGET_SECONDS

    def problems(self) -> list[str]:
        """Return a line for each of the commonest differences, with the peers' addresses and the remedy."""
        if not self.warns:
            return []
        named: dict[str, list[str]] = {}
        for known in filter(self._is_recent, self._peers.values()):
            named.setdefault(known.difference.text, []).append(known.address)
        commonest = sorted(named.items(), key=lambda item: -len(item[1]))[:LINES_MAX]
        return [text.format(_listed(sorted(addresses))) for text, addresses in commonest]


def _listed(addresses: list[str]) -> str:
    more = len(addresses) - NAMED_MAX
    return ", ".join(addresses[:NAMED_MAX]) + (f" and {more} more" if more > 0 else "")
