"""Explains why a group has no finality: which machines and weight it awaits, and what ends the wait."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Any, Final

from noria.chain.blocks.tree import BlockView
from noria.chain.consensus_chain import ConsensusChain
from noria.chain.group.consent import LostMiners, consents, pair_epochs
from noria.chain.validator.duties import ValidatorDuties
from noria.chain.validator.owner_word import WORD_COMMAND
from noria.chain.vote_pool import VotePool
from noria.consensus.slots import epoch_of, first_slot
from noria.consensus.validity import finality_in
from noria.consensus.votes.voting_sets import VotingSet
from noria.consensus.weight import Snapshot
from noria.primitives.addresses import checksum_address
from noria.primitives.times import format_duration
from noria.primitives.types import Address

LOST_COMMAND: Final = "`noria network lost ADDRESS`"
ADVICE_LEAKS: Final = 3
"""Status advises the command after so many times ``LEAK``. In a group that is longer than a weekend."""
NAMED_MAX: Final = 8
"""Miners that the description names. The JSON has all of them."""
RETURN_EPOCHS: Final = 5
"""One epoch marks the last absent miner inactive, two pass until a snapshot omits it, and two finalise."""
RESTARTED_ALONE: Final = (
    "This machine has restarted, and does not vote until others return or you run"
    f" {WORD_COMMAND}: read `noria miner status` first"
)
HELD: Final = "This machine does not vote, and `noria miner status` says why"
SILENT_ALONE: Final = (
    "The only running miner does not vote yet: if that lasts three minutes, see `noria miner status` there"
)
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
        The voters from which the node has no vote of this epoch or the last, the heaviest first.
    has_consent
        Whether the running miners may finalise once the absent ones are inactive; None if the node lacks a
        snapshot.
    has_quorum
        Whether the running miners need not wait for that.
    percent, lacking_percent
        The running miners' share of the weight, and the further share that finality needs.
    wait_seconds
        How long they must still run until they finalise without the absent ones, at most.
    hold
        Why a running miner will not vote through time alone, with the remedy; normally empty.
    needs_runners
        Whether consent also depends on miners that run, but are silent.
    """

    seconds: int
    leak_seconds: int
    silent: tuple[SilentMiner, ...]
    has_consent: bool | None
    has_quorum: bool
    percent: int = 0
    lacking_percent: int = 0
    wait_seconds: int = 0
    hold: str = ""
    needs_runners: bool = False

    def __str__(self) -> str:
        """Describe the stall to a member."""
        text = f"no block has become final for {format_duration(self.seconds)}"
        if self.silent:
            text += f". This node has no recent vote of {', '.join(map(str, self.silent[:NAMED_MAX]))}"
        if len(self.silent) > NAMED_MAX:
            text += f" and {len(self.silent) - NAMED_MAX} more"
        if self.lacking_percent:
            text += (
                f". The running miners have {self.percent} % of the weight, and finality lacks another"
                f" {self.lacking_percent} %"
            )
        return f"{text}. {self._outlook()}. {STILL_WORKS}"

    def _outlook(self) -> str:
        if self.has_consent is None:
            return "This node lacks an earlier list of voters, so ask another member whom finality awaits"
        if not self.has_consent:
            text = "Finality waits until enough of them vote: start or reconnect the absent machines"
            if self.seconds >= ADVICE_LEAKS * self.leak_seconds:
                text += f". If one will never return, run {LOST_COMMAND} on a founder"
            return text
        wait = f"within about {format_duration(self.wait_seconds)}"
        if self.hold:
            when = "within minutes" if self.has_quorum else f"{wait} from now"
            return f"{self.hold}. If it votes and keeps running, finality returns {when}"
        has_silent_runner = any(each.is_running for each in self.silent)
        if self.has_quorum and has_silent_runner:
            return (
                "Enough miners run. If one of them does not vote within three minutes of its start, see"
                " `noria miner status` there"
            )
        if self.has_quorum:
            return "Enough miners vote: if finality is not back within minutes, check their clocks and links"
        text = f"Finality returns with the absent machines, or {wait} if the others keep running"
        if has_silent_runner:
            text += (
                ". A restarted one may vote only then, and a restored or faulty one not at all: see"
                " `noria miner status` there"
            )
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
        return {
            "text": str(self),
            "awaited": awaited,
            # The awaited miners include those that run but do not vote.
            "endsWithoutThem": self.has_consent and not self.needs_runners,
            "lackingPercent": self.lacking_percent,
            "returnsInSeconds": self.wait_seconds if self.has_consent and not self.hold else None,
        }


def read_stall(
    chain: ConsensusChain,
    pool: VotePool,
    lost: LostMiners,
    machines: Mapping[str, str],
    connected: Container[str],
    own: ValidatorDuties | None = None,
) -> GroupStall | None:
    """Describe a stalled group, or return `None` while the head changes.

    `machines` has names by peer ID, and `connected` has the IDs of this node and of its peers. `own` is this
    node's miner.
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
    weights = {row.miner: row.weight for snapshot in (*voting_set.snapshots, *pair) for row in snapshot.rows}
    silent = []
    for miner in sorted(weights.keys() - present, key=lambda each: (-weights[each], each)):
        peer = view.state.contracts.peer_id(miner)
        is_lost = epochs[-1] <= lost.get(miner, -1)
        silent.append(SilentMiner(miner, machines.get(peer), is_lost, is_running=peer in connected))
    # A restarted miner waits for witnesses, but only until the absent miners are inactive. So it counts.
    running = present | {each.miner for each in silent if each.is_running}
    has_consent = all(consents(snapshot, running, lost) for snapshot in pair)
    has_quorum = voting_set.is_quorum(voting_set.weights(running))
    if has_quorum:
        percent = _percent(pair, running)
        needed_percent = 0 if has_consent else 51
        wait_epochs = 0
    else:
        percent = _percent(voting_set.snapshots, running)
        needed_percent = 67
        expiry = max(epochs[-1] + parameters.leak_epochs + 1 - epoch, 0)
        wait_epochs = _leak_epochs_left(view, voting_set, epoch, running, expiry, parameters.leak_epochs)
    epoch_seconds = parameters.epoch_slots * parameters.slot_seconds
    return GroupStall(
        seconds=(chain.slot - first_slot(parameters, chain.tree.final.epoch)) * parameters.slot_seconds,
        leak_seconds=parameters.leak_epochs * epoch_seconds,
        silent=tuple(silent),
        has_consent=has_consent if len(pair) == len(epochs) else None,
        has_quorum=has_quorum,
        percent=percent,
        lacking_percent=max(needed_percent - percent, 0),
        wait_seconds=(wait_epochs + RETURN_EPOCHS) * epoch_seconds,
        hold=_hold(own, silent, is_alone=len(running & weights.keys()) == 1),
        needs_runners=not all(consents(snapshot, present, lost) for snapshot in pair),
    )


def _percent(snapshots: Iterable[Snapshot], miners: Set[Address]) -> int:
    """Return the smallest share that some miners have in any of the snapshots, rounded down."""
    shares = (
        100 * sum(row.weight for row in each.rows if row.miner in miners) // (each.total_weight or 1)
        for each in snapshots
    )
    return min(shares, default=0)


def _leak_epochs_left(
    view: BlockView, voting_set: VotingSet, epoch: int, running: Set[Address], expiry: int, leak_epochs: int
) -> int:
    """Return the epochs with blocks until the pair has expired and the absent miners are inactive (4.3).

    The pair expires after `expiry` epochs. Only then do newer miners begin to miss votes, so they count only
    if they could prevent a quorum.
    """
    contracts = view.state.contracts
    left = [expiry]
    for row in voting_set.rows:
        if row.miner not in running and (miner := contracts.miner(row.miner)) is not None:
            left.append(
                leak_epochs - contracts.voting_epochs_since(miner, contracts.last_active_epoch(miner))
            )
    snapshot = view.snapshot(epoch)
    rows = () if snapshot is None else snapshot.rows
    newer = sum(row.weight for row in rows if row.miner not in running and voting_set.row(row.miner) is None)
    if newer and 2 * newer >= sum(row.weight for row in rows if row.miner in running):
        left.append(expiry + leak_epochs)
    return max(left)


def _hold(own: ValidatorDuties | None, silent: Sequence[SilentMiner], *, is_alone: bool) -> str:
    """Return why a running miner may stay silent even after the absent ones have become inactive."""
    silent_runners = {each.miner for each in silent if each.is_running}
    if own is not None and own.status.address in silent_runners:
        lacks_witnesses = own.holds.explain_votes() is not None
        # A restored miner must never be told to vouch for itself.
        if own.holds.has_fault() or (lacks_witnesses and own.has_new_record):
            return HELD
        if lacks_witnesses and is_alone:
            return RESTARTED_ALONE
    return SILENT_ALONE if is_alone and silent_runners else ""


def hosts_by_peer(multiaddresses: Iterable[str]) -> dict[str, str]:
    """Return the host in each direct multiaddress that names its peer. A later address wins.

    Examples
    --------
    >>> hosts_by_peer(["/dns4/ws1/tcp/30400/p2p/A", "/ip4/10.0.0.2/tcp/30400"])
    {'A': 'ws1'}
    """
    direct = (each.split("/") for each in multiaddresses if each.count("/p2p/") == 1)
    return {parts[-1]: parts[2] for parts in direct}
