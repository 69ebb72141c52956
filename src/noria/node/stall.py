"""Explains why a group has no finality: which machines it awaits, and what ends the wait."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from noria.chain.consensus_chain import ConsensusChain
from noria.chain.group_consent import LostMiners, consents, pair_epochs
from noria.chain.vote_pool import VotePool
from noria.consensus.slots import epoch_of, first_slot
from noria.consensus.validity import finality_in
from noria.primitives.addresses import checksum_address
from noria.primitives.times import format_duration
from noria.primitives.types import Address

LOST_COMMAND: Final = "`noria network lost ADDRESS`"
ADVICE_LEAKS: Final = 3
"""Status advises the command after so many times ``LEAK``. In a group that is longer than a weekend."""
NAMED_MAX: Final = 8
"""Miners that the description names. The JSON has all of them."""
STILL_WORKS: Final = (
    "While blocks come, jobs, payments and running applications work, but recent payments can be undone."
    " A first deployment, new hosts, new child chains and requests for private data wait"
)


@dataclass(frozen=True, slots=True)
class SilentMiner:
    """A voter without a recent vote, and its machine's last known address. A connected one is running."""

    miner: Address
    machine: str | None
    is_lost: bool
    is_running: bool = False

    def __str__(self) -> str:
        """Name the miner and its machine."""
        states = ["running" if self.is_running else None, "declared lost" if self.is_lost else None]
        notes = ", ".join(filter(None, [self.machine, *states]))
        return checksum_address(self.miner) + (f" ({notes})" if notes else "")


@dataclass(frozen=True, slots=True)
class GroupStall:
    """A stall as one node sees it.

    Attributes
    ----------
    seconds, leak_seconds
        The age of the final checkpoint, and the time after which an absent miner becomes inactive.
    silent
        The voters from which the node has no vote of this epoch or the last.
    has_consent
        Whether the others may finalise once the silent ones are inactive; None if the node lacks a snapshot.
    has_quorum
        Whether the others need not wait for that.
    needs_absent
        Whether consent would be missing even if all running miners voted.
    """

    seconds: int
    leak_seconds: int
    silent: tuple[SilentMiner, ...]
    has_consent: bool | None
    has_quorum: bool
    needs_absent: bool = True

    def __str__(self) -> str:
        """Describe the stall to a member."""
        text = f"no block has become final for {format_duration(self.seconds)}"
        if self.silent:
            text += f". This node has no recent vote of {', '.join(map(str, self.silent[:NAMED_MAX]))}"
        if len(self.silent) > NAMED_MAX:
            text += f" and {len(self.silent) - NAMED_MAX} more"
        return f"{text}. {self._outlook()}. {STILL_WORKS}"

    def _outlook(self) -> str:
        if self.has_consent is None:
            return "This node lacks an earlier list of voters, so ask another member whom finality awaits"
        if self.has_consent and self.has_quorum:
            return "Enough miners vote: if finality is not back within minutes, check their clocks and links"
        if self.has_consent:
            return (
                "Finality returns with them, or once the others have run without them for"
                f" {format_duration(self.leak_seconds)} in all"
            )
        if not self.needs_absent:
            return (
                "Machines with a majority run. If one of them does not vote within three minutes of its"
                " start, see `noria miner status` there"
            )
        text = "Finality waits until enough of them vote: start or reconnect the absent machines"
        if self.seconds >= ADVICE_LEAKS * self.leak_seconds:
            text += f". If one will never return, run {LOST_COMMAND} on a founder"
        return text

    def to_json(self) -> dict[str, Any]:
        """Return the field ``stall`` of ``noria_status``."""
        awaited = [
            {
                "miner": checksum_address(each.miner),
                "machine": each.machine,
                "lost": each.is_lost,
                "running": each.is_running,
            }
            for each in self.silent
        ]
        return {"text": str(self), "awaited": awaited, "endsWithoutThem": self.has_consent}


def read_stall(
    chain: ConsensusChain,
    pool: VotePool,
    lost: LostMiners,
    machines: Mapping[str, str],
    connected: Container[str],
) -> GroupStall | None:
    """Describe a stalled group, or return `None` while the head changes.

    `machines` has names by peer ID, and `connected` has the IDs of this node and of its peers.
    """
    parameters = chain.rules.parameters
    head = chain.head
    epoch = epoch_of(parameters, max(chain.slot, head.node.slot))
    finality = finality_in(chain.rules, head.state, epoch)
    tally = finality.tallies[-1]
    view = chain.tree.view(head.root)
    if view is None or (voting_set := view.voting_set(tally)) is None:
        return None
    present = pool.voters_since(epoch - 1)
    epochs = pair_epochs(tally, finality.finalised.epoch)
    pair = [snapshot for snapshot in map(view.snapshot, epochs) if snapshot is not None]
    voters = {row.miner for snapshot in (*pair, *voting_set.snapshots) for row in snapshot.rows}
    silent = []
    for miner in sorted(voters - present):
        peer = view.state.contracts.peer_id(miner)
        is_lost = epochs[-1] <= lost.get(miner, -1)
        silent.append(SilentMiner(miner, machines.get(peer), is_lost, is_running=peer in connected))
    running = present | {each.miner for each in silent if each.is_running}
    has_consent = all(consents(snapshot, present, lost) for snapshot in pair)
    return GroupStall(
        seconds=(chain.slot - first_slot(parameters, chain.tree.final.epoch)) * parameters.slot_seconds,
        leak_seconds=first_slot(parameters, parameters.leak_epochs) * parameters.slot_seconds,
        silent=tuple(silent),
        has_consent=has_consent if len(pair) == len(epochs) else None,
        has_quorum=voting_set.is_quorum(voting_set.weights(present)),
        needs_absent=not all(consents(snapshot, running, lost) for snapshot in pair),
    )


def hosts_by_peer(multiaddresses: Iterable[str]) -> dict[str, str]:
    """Return the host in each direct multiaddress that names its peer. A later address wins.

    Examples
    --------
    >>> hosts_by_peer(["/dns4/ws1/tcp/30400/p2p/A", "/ip4/10.0.0.2/tcp/30400"])
    {'A': 'ws1'}
    """
    direct = (each.split("/") for each in multiaddresses if each.count("/p2p/") == 1)
    return {parts[-1]: parts[2] for parts in direct}
