"""The declared bound of every container that a peer can grow, and the walk that checks them (invariant 7).

A new container in one of `MODULES` needs an entry in `BOUNDS`, or `test_any_peer.py` fails. The key
is ``Class.attribute``; the suffix ``[]`` bounds each container inside it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from noria.bindings.execution_access import LOGS_MAX
from noria.chain import operation_pool, recovery, slasher, vote_pool
from noria.chain.blocks import batch_verification, import_queue, intake, tree
from noria.chain.certificates import checker as certificate_checker
from noria.chain.certificates import work_archive
from noria.childchain.node import upstream
from noria.consensus.certificates import alarms
from noria.consensus.certificates.certificate import CHUNKS_MAX
from noria.consensus.votes.vote_leader import FREEZE_SLOTS
from noria.execution import call_cache, consensus_state
from noria.execution.mempool import admission
from noria.market.jury import duty
from noria.market.messages import MODELS_MAX
from noria.market.miner import assignment, assignment_table, interval_set, self_check
from noria.market.miner import service as miner_service
from noria.market.miner.payment import settlement
from noria.market.miner.scheduling import turns
from noria.market.miner.storage import blob_cache, journal, orders, pieces, returned
from noria.market.miner.storage import folders as folder_store
from noria.market.miner.storage import uploads as upload_store
from noria.market.miner.unit_scheduler import BURST_UNITS
from noria.network import blobs
from noria.network.config import TransportLimits
from noria.network.discovery import outbound, peer_exchange
from noria.node import fork_watch, gossip
from noria.node.sync import input_transfer, peer_heads, ranges, service
from noria.node.sync import service as sync
from noria.oracle.hub.views import REQUESTS_SEARCHED
from noria.oracle.panel import inbox, links, posting, rounds, witness
from noria.oracle.terms import SERVED_MAX, SIGNERS_MAX
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.diagnostics import line_budget
from tests.chain.harness import PARAMETERS
from tests.node.hostile.any_peer import (
    GOSSIP,
    JOBS,
    MINERS,
    NodeUnderTest,
)

Bound = Callable[[Any, NodeUnderTest], int]
MODULES: Final = (
    "noria.chain.", "noria.consensus.certificates.alarms", "noria.execution.consensus_state",
    "noria.execution.mempool.",
    "noria.execution.call_cache", "noria.execution.chain", "noria.execution.inclusion_waiters",
    "noria.execution.writer", "noria.execution.events", "noria.market.miner.", "noria.market.jury.",
    "noria.network.", "noria.node.", "noria.enclave.", "noria.childchain.node.",
    "noria.inference.models.offers", "noria.inference.models.transfer",
    "noria.primitives.concurrency.background",
    "noria.primitives.diagnostics.line_budget", "noria.primitives.concurrency.subscriptions",
    "noria.oracle.panel.",
)  # fmt: skip
LIMITS: Final = TransportLimits()


def of(module: Any, name: str, *, times: int = 1, more: int = 0) -> Bound:
    """A bound that reads a module constant at check time, so that it follows monkeypatching."""
    return lambda owner, target: times * int(getattr(module, name)) + more


def at_most(number: int) -> Bound:
    return lambda owner, target: number


def connections_and(more: int, times: int = 1) -> Bound:
    """A bound of ``times`` entries per connection, plus ``more``."""
    return at_most(LIMITS.connections * times + more)


VALID_PANELS: Final = 10
WAITING: Final[Bound] = of(import_queue, "BLOCKS_MAX")
IN_TREE: Final[Bound] = lambda owner, target: len(target.chain.tree)  # noqa: E731
BOUNDS: Final[Mapping[str, Bound]] = {
    # Incoming and known blocks.
    "BlockIntake._pending": lambda owner, target: (
        import_queue.BLOCKS_MAX + import_queue.IN_FLIGHT_BLOCKS_MAX + service.MISSING_MAX
    ),
    "ConsensusChain._tasks": lambda owner, target: (
        2 * import_queue.BLOCKS_MAX + import_queue.IN_FLIGHT_BLOCKS_MAX + service.MISSING_MAX + 8
    ),
    "BlockIntake.arriving": lambda owner, target: blocks_since_final(target),
    "BlockIntake._invalid": of(intake, "INVALID_MAX"),
    "BlockIntake._seen": of(intake, "INVALID_MAX"),
    "BlockIntake._seen[]": of(intake, "PROPOSALS_IMPORTED_MAX"),
    "ConsensusChain.refuted": IN_TREE,
    "ConsensusChain.suspect": IN_TREE,
    # Two thirds can vote for one target in each of the last, the current and the next epoch.
    "HeadSelector.voted": at_most(3),
    "HeadSelector._majorities": IN_TREE,
    "ConsensusChain.listeners": at_most(8),
    "ConsensusChain.check_listeners": at_most(8),
    "ConsensusChain.suspect_listeners": at_most(1),
    "ConsensusChain.restored": at_most(0),
    "InFlightBlocks._sources": of(import_queue, "IN_FLIGHT_BLOCKS_MAX"),
    "ImportQueue._waiting": WAITING,
    "ImportQueue._by_root": WAITING,
    "ImportQueue._by_root[]": of(import_queue, "COPIES_MAX"),
    "ImportQueue._children": WAITING,
    "ImportQueue._children[]": WAITING,
    "ImportQueue._sources": WAITING,
    "BlockTree._blocks": lambda owner, target: blocks_since_final(target),
    "BlockTree.nodes": lambda owner, target: blocks_since_final(target),
    "BlockTree._views": of(tree, "VIEWS_MAX"),
    "BlockTree._snapshots": of(tree, "SNAPSHOTS_MAX"),
    "BlockTree._voting_sets": of(tree, "VOTING_SETS_MAX"),
    "BlockTree._grants": at_most(MINERS),
    "SignatureCache._known": of(batch_verification, "KNOWN_MAX"),
    "CertificateChecker._states": of(certificate_checker, "STATES_MAX"),
    "CertificateChecker._by_receipt": IN_TREE,
    "CertificateChecker._by_root": IN_TREE,
    "CertificateChecker._hold_ends": IN_TREE,
    "CertificateChecker._offenders_parents": IN_TREE,
    "CertificateChecker._tasks": at_most(5),  # Three runs, a cancelled one and the slow worker.
    "CheckQueue._alarmed": IN_TREE,
    "CheckQueue._by_height": IN_TREE,
    "Check.blocks": IN_TREE,
    "Check.alarms": at_most(MINERS),
    # Caches of contract reads.
    "ConsensusState._closed": of(recovery, "CLOSED_MAX", more=PARAMETERS.leak_epochs),
    "ConsensusState._single": of(consensus_state, "SINGLE_READS_MAX", more=4),
    "ConsensusState._lines": at_most(PARAMETERS.miners_max),
    "ConsensusState._lines[]": at_most(1 << 20),
    "ConsensusState.miners": at_most(PARAMETERS.miners_max),
    "ContractView._records": at_most(PARAMETERS.miners_max),
    "CallCache._roots": of(call_cache, "BLOCKS_MAX"),
    "CallCache._results": of(call_cache, "RESULTS_MAX"),
    # Votes, evidence, alarms.
    "VotePool._votes": of(vote_pool, "VOTES_MAX"),
    "VotePool._votes[]": at_most(MINERS),
    "VotePool._counting": of(vote_pool, "VOTES_MAX"),
    "VotePool._weighed": of(vote_pool, "VOTES_MAX"),
    "_WeighedVotes.weights": at_most(2),
    "EvidencePool._pool": of(slasher, "POOL_MAX"),
    "EvidencePool._about": at_most(MINERS),
    "Slasher._proposals": of(slasher, "PROPOSALS_MAX"),
    "Slasher._votes": of(slasher, "VOTERS_MAX"),
    "Slasher._votes[]": of(slasher, "VOTES_PER_VOTER"),
    "OperationPool.vote_listeners": at_most(1),
    "OperationPool.own_miners": at_most(1),
    "MinerAbsence._witnesses": at_most(MINERS),
    "LeaderRound._views": at_most(FREEZE_SLOTS + 1),
    "OperationPool._alarms": of(operation_pool, "ALARMS_MAX"),
    "AlarmRecord.outstanding": of(alarms, "ALARM_SIGNERS_MAX"),
    "AlarmRecord.ignored": of(alarms, "ALARM_SIGNERS_MAX"),
    # Transactions.
    "ExecutionChain._tasks": at_most(3),
    "ExecutionChain._writes": at_most(4),
    "TransactionAdmission._jobs": of(admission, "WAITING_MAX"),
    "TransactionAdmission._accounts": of(admission, "_CACHE_MAX", more=admission.BATCH),
    "InclusionWaiters._futures": at_most(0),
    "Mempool._by_hash": lambda owner, target: owner.limits.count,
    "Mempool._senders": lambda owner, target: owner.limits.count,
    "Mempool._departed": lambda owner, target: owner.limits.departures,
    "SenderQueue.entries": lambda owner, target: target.execution.mempool.limits.account_slots,
    "EvictionOrder._heap": lambda owner, target: 4 * target.execution.mempool.limits.count + 1_024 + 1,
    # Gossip and sync.
    "Gossip._received": of(gossip, "RECEIVED_MAX"),
    "Gossip._tasks": of(gossip, "SENDING_MAX", more=1),
    "Gossip.block_sources": of(gossip, "BLOCK_SOURCES_MAX"),
    "Gossip.counts": at_most(len(GOSSIP) * 40),
    "PeerHeads._gone": of(peer_heads, "GONE_MAX"),
    "ForkWatch._peers": of(fork_watch, "PEERS_MAX"),
    "Sync._parting": of(sync, "PARTING_MAX"),
    "PeerHeads._peers": lambda owner, target: connected_lately(target),
    "PeerClocks._clocks": connections_and(1),
    "InputTransfer._senders": of(input_transfer, "SENDERS_MAX", more=LIMITS.connections),
    "InputTransfer._unfinished": at_most(CHUNKS_MAX),
    "BlockLookup._missing": of(service, "MISSING_MAX"),
    "Sync._tasks": lambda owner, target: (
        3 + ranges.CHUNKS_AHEAD + 1 + service.MISSING_MAX + import_queue.BLOCKS_MAX + LIMITS.own_requests_open
    ),
    "LineBudget._kinds": of(line_budget, "KINDS_MAX"),
    # Peers and blobs.
    "OutboundPolicy._chosen": of(outbound, "CHOSEN_MAX"),
    "PeerExchange._sources": of(peer_exchange, "TRACKED_MAX"),
    "PeerExchange._tried": of(peer_exchange, "TRACKED_MAX"),
    "PeerExchange._dials": of(peer_exchange, "DIALS_PER_MINUTE"),
    "PeerExchange._tasks": connections_and(2),
    "PeerExchange._dialling_tasks": of(peer_exchange, "DIALS_WAITING"),
    "CardTable._entries": lambda owner, target: owner.capacity,
    "RateLimit._buckets": lambda owner, target: owner.keys_max,
    "CardExchange._tasks": at_most(2),
    "Discovery._tasks": at_most(7),
    "BanLogger._tasks": at_most(1),
    "BlobServer._open": of(blobs, "FILES_OPEN"),
    "BlobServer._opening": connections_and(0, times=LIMITS.peer_requests_open),
    "_Served.leaves": at_most(blobs.BLOB_BYTES_MAX // blobs.PIECE_BYTES // blobs.PAGE_LEAVES + 1),
    "Topic._subscribers": at_most(8),
    "Subscription._queue": lambda owner, target: owner._capacity,
    # The miner's side of the market.
    "MinerService._tasks": at_most(2),
    "MinerService._assigned": of(miner_service, "ASSIGNED_MAX"),
    "AssignmentTable._active": of(assignment_table, "ASSIGNMENTS_MAX"),
    "AssignmentTable._by_job": of(assignment_table, "ASSIGNMENTS_MAX"),
    "AssignmentTable._releasing": of(assignment_table, "ASSIGNMENTS_MAX"),
    "AssignmentTable._tasks": of(assignment_table, "ASSIGNMENTS_MAX", times=2),
    "UnitScheduler._assignments": of(assignment_table, "ASSIGNMENTS_MAX"),
    "UnitScheduler._tasks": lambda owner, target: (owner.workers + owner._confidential.workers) * 2,
    "UnitScheduler._model_units": lambda owner, target: owner.workers * 2,
    "UnitScheduler._extra": lambda owner, target: owner.workers * BURST_UNITS,
    "UnitScheduler._ended": lambda owner, target: owner.running,
    "FairShare._accounts": of(turns, "ACCOUNTS_MAX"),
    "FairShare._metered": of(assignment_table, "ASSIGNMENTS_MAX", times=2),
    "FairShare._held": of(assignment_table, "ASSIGNMENTS_MAX"),
    "FairShare._waiting": of(assignment_table, "ASSIGNMENTS_MAX"),
    "Pause._bars": at_most(0),  # Only the owner adds one.
    "OfferedModels._found": at_most(2 * MODELS_MAX),
    "OfferedModels._installs": at_most(1),
    "Streams._units": of(assignment, "UNRELEASED_MAX"),
    "OutputStream._unsent": at_most(1 << 18),  # The sandbox reports no more writes.
    "EnclaveSupervisor._tasks": at_most(1),
    "OpenQuestions._open": at_most(0),  # Only native calls ask, and these peers order none.
    "Assignment.units": of(assignment, "WINDOW"),
    "Assignment._queue": of(assignment, "WINDOW"),
    "Assignment.installing": at_most(0),  # Only native calls install, and these peers order none.
    "Assignment._held": of(assignment, "UNRELEASED_MAX"),
    "Assignment.logs": lambda owner, target: len(owner.units) + len(owner.results),
    "Assignment.results": lambda owner, target: assignment.UNACKNOWLEDGED_MAX + assignment.WINDOW,
    "Assignment.failures": lambda owner, target: assignment.FAILURES_MAX + assignment.WINDOW,
    "Assignment.offers": of(settlement, "OFFERS_MAX"),
    "Assignment.stale_outputs": lambda owner, target: assignment.UNACKNOWLEDGED_MAX + assignment.WINDOW,
    "AbandonedUnits._seconds": of(assignment, "UNRELEASED_MAX"),
    "IntervalSet._firsts": of(interval_set, "RANGES_MAX"),
    "IntervalSet._lasts": of(interval_set, "RANGES_MAX"),
    "AssignmentTable._pinned": at_most(1),
    "Settler._batches": at_most(interval_set.RANGES_MAX),
    "Settler._approvals": at_most(interval_set.RANGES_MAX),
    "Settler._credits": at_most(interval_set.RANGES_MAX),
    "Settler._done": at_most(interval_set.RANGES_MAX),
    "Settler._not_before": at_most(interval_set.RANGES_MAX),
    "StoredOrders.sizes": at_most(orders.BYTES_MAX // orders.ROW_BYTES_MIN),
    "MinerJournal._waiting": of(journal, "WAITING_MAX", more=1_000),
    "MinerJournal._waiters": of(journal, "WAITING_MAX", more=1_000),
    "OutputStore._assignments": at_most(JOBS),
    "_OutputGeneration.outputs": lambda owner, target: assignment.UNACKNOWLEDGED_MAX + assignment.WINDOW,
    "_OutputGeneration.checksums": lambda owner, target: assignment.UNACKNOWLEDGED_MAX + assignment.WINDOW,
    "RuntimeOffers._preparers": at_most(1),
    "RuntimeOffers._tasks": at_most(1),
    "RuntimeOffers._attempts": at_most(1),
    "RuntimeOffers._ready": at_most(1),
    "RuntimeOffers._refusals": at_most(1),
    "RuntimeOffers._retry_at": at_most(1),
    "UploadStore._inputs": of(assignment_table, "ASSIGNMENTS_MAX"),
    "AssignmentInputs.sizes": of(upload_store, "BLOBS_MAX"),
    "AssignmentInputs._users": of(upload_store, "BLOBS_MAX"),
    "AssignmentInputs._idle": of(upload_store, "BLOBS_MAX"),
    "AssignmentInputs._weighted": of(upload_store, "BLOBS_MAX"),
    "BlobCache._blobs": of(blob_cache, "CACHE_BLOBS_MAX"),
    "PartialUploads._accounts": of(assignment_table, "ASSIGNMENTS_MAX"),
    "_UploadingAccount.inherited": of(pieces, "PARTIALS_MAX"),
    "EarlyPieces._waiting": of(assignment_table, "ASSIGNMENTS_MAX"),
    "EarlyPieces._waiting[]": of(pieces, "EARLY_PIECES_MAX"),
    "UploadStore._locks": of(assignment_table, "ASSIGNMENTS_MAX"),
    "UploadStore._sources": of(upload_store, "PROGRAMS_MAX", more=1),
    "UploadStore._pinned": at_most(1),
    "UploadStore._refused": of(upload_store, "REFUSED_MAX"),
    "ReturnedChunks._copies": of(returned, "COPIES_MAX"),
    "ReturnedChunks._copies[]": lambda owner, target: owner._store.quota_bytes >> 19,
    "FolderStore._assignments": of(assignment_table, "ASSIGNMENTS_MAX"),
    "AssignmentFolders._open": at_most(folder_store.MEMORY_BYTES_MAX // folder_store.FOLDER_MEMORY_BYTES),
    "AssignmentFolders._closed": at_most(folder_store.MEMORY_BYTES_MAX // folder_store.FOLDER_MEMORY_BYTES),
    "AssignmentFolders._references": of(upload_store, "BLOBS_MAX"),
    "AssignmentFolders.sizes": of(upload_store, "BLOBS_MAX"),
    "AssignmentFolders.absent": of(upload_store, "BLOBS_MAX"),
    "ProgramFiles._programs": at_most(2),
    "WorkArchive._held": of(work_archive, "_BATCHES_HELD"),
    "SelfCheck._tasks": of(self_check, "CHECKS_MAX"),
    # The juror, which `tests.market.jury.test_duty` checks.
    "JuryDuty._cases": of(duty, "CASES_MAX"),
    "JuryDuty._runs": of(duty, "CASES_MAX"),
    "RunQueue._runs": of(duty, "CASES_MAX"),
    "JuryDuty._sends": of(duty, "SENDS_MAX"),
    # The reporter, which `tests.oracle.panel.network` checks.
    "HubState.panels": at_most(VALID_PANELS),
    "HubState.signers": at_most(VALID_PANELS * SIGNERS_MAX),
    "HubState.feeds": at_most(SERVED_MAX),
    "HubState.feeds_of": at_most(SERVED_MAX),
    "HubState.feeds_of[]": at_most(SERVED_MAX),
    "HubState.requests": at_most(REQUESTS_SEARCHED),
    "Inbox._members": at_most(VALID_PANELS * SIGNERS_MAX),
    "Inbox._members[]": of(inbox, "STATEMENTS_MAX"),
    "Inbox.conflicts": at_most(VALID_PANELS * SIGNERS_MAX),
    "Links._links": of(links, "LINKS_MAX"),
    "Poster._tasks": of(posting, "POSTS_MAX"),
    "Problems._kinds": at_most(9),
    "Reporter._kept": at_most(LOGS_MAX),
    "Rounds._rounds": of(rounds, "ROUNDS_MAX"),
    "Rounds._tasks": of(rounds, "ROUNDS_MAX", times=4, more=VALID_PANELS * SIGNERS_MAX),
    "Witness._sources": of(witness, "SOURCES_MAX"),
    "Witness._reasons": of(witness, "REASONS_MAX"),
    "ChildNode._alarm_times": at_most(3),
    "Forwarder._workers": of(upstream, "REQUESTS_MAX"),
    "Upstream._forwarded": of(upstream, "FORWARDED_MAX"),
}


def connected_lately(target: NodeUnderTest) -> int:
    """Number of connected peers, plus recent disconnects that sync may not have noticed yet."""
    noticed = target.network.wall() - target.network.genesis_seconds - sync.STATUS_SECONDS - 0.1
    return len(target.wire.peers()) + sum(left > noticed for left in target.wire.left)


def blocks_since_final(target: NodeUnderTest) -> int:
    """Maximum number of non-final blocks, given the limit per slot and miner."""
    slots = target.chain.slot - target.chain.tree.final_slot + 2
    return slots * MINERS * intake.PROPOSALS_IMPORTED_MAX


def sizes(target: NodeUnderTest) -> Iterator[tuple[str, int, int]]:
    """Yield (description, size, limit) for each limit in bytes."""
    chain, execution = target.chain, target.execution
    yield "queued blocks", chain._intake.queue.size_bytes, import_queue.BYTES_MAX
    yield "blocks in flight", chain._intake._in_flight.size_bytes, import_queue.IN_FLIGHT_BYTES_MAX
    yield (
        "transactions to be checked",
        execution._admission._waiting_bytes,
        admission.WAITING_BYTES_MAX,
    )
    yield "transactions", execution.mempool.size_bytes, execution.mempool.limits.size_bytes
    yield "blobs in memory", target.uploads._cache.size, blob_cache.CACHE_BYTES_MAX
    for folders in target.uploads._folders._assignments.values():
        yield "folders", folders.size, target.uploads.share_bytes
        yield "manifests", folders.memory_bytes, folder_store.MEMORY_BYTES_MAX
    for live in target.service._assignments:
        yield "inputs", live.assignment._inline_bytes, assignment.INLINE_QUEUED_MAX


def containers(*roots: object) -> Iterator[tuple[str, object, int]]:
    """Walk the objects of `MODULES` and yield (name, owner, length) for each container.

    Waiters on a lock or an event are counted as tasks.
    """
    seen: set[int] = set()
    todo = list(roots)
    while todo:
        owner = todo.pop()
        kind = tracked_class(owner)
        if kind is None or id(owner) in seen:
            continue
        seen.add(id(owner))
        for field, value in fields(owner):
            name = f"{kind.__name__}.{field}"
            if isinstance(value, BackgroundTasks):
                yield name, owner, len(value)
            elif isinstance(value, dict | list | set | deque):
                yield name, owner, len(value)
                inner = list(value.values() if isinstance(value, dict) else value)
                held = [each for each in inner if isinstance(each, dict | list | set | deque)]
                yield from ((f"{name}[]", owner, len(each)) for each in held)
                todo += [each for each in inner if tracked_class(each) is not None]
            else:
                todo.append(value)


def tracked_class(owner: object) -> type | None:
    """The object's class or nearest base class from `MODULES`, if any."""
    return next((kind for kind in type(owner).__mro__ if kind.__module__.startswith(MODULES)), None)


def fields(owner: object) -> Iterator[tuple[str, object]]:
    """Yield an object's attributes and their names."""
    names = set(getattr(owner, "__dict__", ()))
    for kind in type(owner).__mro__:
        slots = kind.__dict__.get("__slots__", ())
        names.update((slots,) if isinstance(slots, str) else slots)
    for name in sorted(names - {"__dict__", "__weakref__"}):
        if hasattr(owner, name):
            yield name, getattr(owner, name)


def beyond_bounds(target: NodeUnderTest) -> list[str]:
    """Describe each container that exceeds its bound or has no declared bound."""
    services = (
        target.chain, target.execution, target.operations, target.gossip, target.sync, target.exchange,
        target.bans, target.blobs, target.service,
    )  # fmt: skip
    found = []
    for name, owner, length in containers(*services):
        bound = BOUNDS.get(name)
        if bound is None:
            found.append(f"{name} has no declared bound")
        elif length > bound(owner, target):
            found.append(f"{name} has {length}, at most {bound(owner, target)} are declared")
    found += [f"{size} bytes of {what}, at most {most}" for what, size, most in sizes(target) if size > most]
    return sorted(set(found))


SMALL: Final[Mapping[tuple[Any, str], int]] = {
    (intake, "INVALID_MAX"): 2,
    (import_queue, "BLOCKS_MAX"): 4,
    (import_queue, "PER_SOURCE_MAX"): 3,
    (import_queue, "BYTES_MAX"): 7_000,
    (import_queue, "IN_FLIGHT_BLOCKS_MAX"): 40,
    (tree, "VIEWS_MAX"): 8,
    (tree, "SNAPSHOTS_MAX"): 6,
    (batch_verification, "KNOWN_MAX"): 8,
    (certificate_checker, "STATES_MAX"): 24,
    (vote_pool, "VOTES_MAX"): 3,
    (slasher, "PROPOSALS_MAX"): 6,
    (slasher, "VOTERS_MAX"): 2,
    (slasher, "VOTES_PER_VOTER"): 2,
    (slasher, "POOL_MAX"): 2,
    (operation_pool, "ALARMS_MAX"): 2,
    (alarms, "ALARM_SIGNERS_MAX"): 1,
    (admission, "WAITING_MAX"): 16,
    (admission, "_CACHE_MAX"): 2,
    (gossip, "RECEIVED_MAX"): 3,
    (gossip, "SENDING_MAX"): 16,
    (service, "MISSING_MAX"): 3,
    (peer_exchange, "TRACKED_MAX"): 8,
    (peer_exchange, "DIALS_WAITING"): 4,
    (blobs, "FILES_OPEN"): 1,
    (line_budget, "KINDS_MAX"): 4,
    (call_cache, "BLOCKS_MAX"): 16,
    (call_cache, "RESULTS_MAX"): 64,
    (assignment_table, "ASSIGNMENTS_MAX"): 2,
    (assignment, "WINDOW"): 6,
    (assignment, "UNRELEASED_MAX"): 4,
    (assignment, "UNACKNOWLEDGED_MAX"): 4,
    (assignment, "FAILURES_MAX"): 4,
}
"""Bounds that are reached in a few steps."""
FEW_TRANSACTIONS: Final = {
    "count": 8, "size_bytes": 1_200, "gapped": 3, "account_slots": 4, "account_gapped": 2, "departures": 4,
}  # fmt: skip
