"""Readers of the market contracts' state at the head."""

from __future__ import annotations

from typing import Final

from noria.bindings.access import CallReverted, ChainAccess
from noria.bindings.market.values import (
    ASSIGN_WITHIN_BLOCKS,
    ASSIGN_WITHIN_BLOCKS_WAGES,
    ChainAssignment,
    DrawnMiner,
    Job,
    JobState,
    MarketRules,
    MinerTerms,
    PublishedProgram,
    SettledBatch,
)
from noria.bindings.views import UndecodableReturnData, read_view
from noria.execution.contract import (
    Consensus,
    JobMarket,
    MinerRegistry,
    ProgramRegistry,
    Settlement,
    WorkLedger,
)
from noria.primitives.types import ZERO_ADDRESS, Address, Hash32, Wei

_ENTRIES_PER_READ: Final = 32


async def read_job(access: ChainAccess, job: int) -> Job | None:
    """Return a job, or None if it does not exist.

    Raises
    ------
    ChainAccessError
        If the chain is unavailable. This applies to all readers in this module.
    """
    fields = await read_view(access, JobMarket, "job", job)
    if not (state := fields.pop("state")):
        return None
    assignments = fields.pop("places")
    public = fields.pop("is_public")
    return Job(number=job, state=JobState(state), assignments=assignments, public=public, **fields)


async def read_job_count(access: ChainAccess) -> int:
    """Return the number of the newest job, or 0 if there are no jobs."""
    return int(await read_view(access, JobMarket, "job_count"))


async def read_assignment(access: ChainAccess, job: int, k: int) -> ChainAssignment | None:
    """Return assignment `k` of a job, or None if it does not exist yet."""
    assignment = ChainAssignment(job=job, k=k, **await read_view(access, JobMarket, "place", job, k))
    return assignment if any(assignment.miner) else None


async def read_assignments(access: ChainAccess, job: int) -> list[ChainAssignment]:
    """Return all assignments of a job in order of `k`."""
    rows = await read_view(access, JobMarket, "places", job)
    return [ChainAssignment(job=job, k=k, **fields) for k, fields in enumerate(rows)]


async def read_is_hired(
    access: ChainAccess, assignment: ChainAssignment, requester: Address, session_key: Address
) -> bool:
    """Return whether an assignment belongs to the job with this requester and key.

    One call answers this, so no reorganisation can come between the job and its assignment.
    """
    hired = await read_view(access, JobMarket, "hired", assignment.job, assignment.k)
    found = hired["miner"], hired["price"], hired["requester"], hired["session_key"]
    return found == (assignment.miner, assignment.price, requester, session_key)


async def read_batch(access: ChainAccess, miner: Address, root: bytes) -> SettledBatch | None:
    """Return the batch that `miner` committed with this root, or None.

    Batches are keyed by miner and root, so a miner that copies a root cannot block the original.
    """
    fields = await read_view(access, Settlement, "batch", miner, root)
    void = fields.pop("voided")
    return SettledBatch(miner=miner, root=Hash32(root), void=void, **fields) if fields["count"] else None


async def read_credit(access: ChainAccess, miner: Address, root: bytes) -> int:
    """Return the credit that a miner's batch has earned in fuel, or 0. The search starts at the newest."""
    end = await read_view(access, WorkLedger, "entry_count", miner)
    while end:
        start = max(0, end - _ENTRIES_PER_READ)
        first = max(0, start - 1)  # Credit is cumulative, so each entry needs the one before it.
        entries = await read_view(access, WorkLedger, "entries", miner, first, end - first)
        before = 0
        for line, entry in enumerate(entries, first):
            if entry["root"] == root and line >= start:
                return int(entry["cumulative"] - before)
            before = entry["cumulative"]
        end = start
    return 0


async def read_program(access: ChainAccess, program_id: bytes) -> PublishedProgram | None:
    """Return a program that was published or is pinned; None for others, which have no royalty."""
    developer, royalty = await read_view(access, ProgramRegistry, "program", program_id)
    if not any(developer):
        return None
    return PublishedProgram(program_id=Hash32(program_id), developer=developer, royalty=royalty)


async def read_floor_price(access: ChainAccess) -> int:
    """Return the price in wei per fuel at which a batch's credit equals its fuel (protocol 4.3)."""
    return int(await read_view(access, WorkLedger, "floor_price"))


async def read_miner_terms(access: ChainAccess, miner: Address) -> MinerTerms | None:
    """Return a miner's terms, or None if it is not registered."""
    fields = await read_view(access, MinerRegistry, "miner", miner)
    if fields["place"] == 0:
        return None
    return MinerTerms(
        miner=miner,
        capacity=fields["capacity"],
        ask_price=fields["ask_price"],
        peer=fields["peer_id"].decode(errors="replace"),
        bond=Wei(fields["bond"]),
        jailed_until_epoch=fields["jailed_until"],
        index=fields["place"] - 1,
        next_change_epoch=fields["changed"],
        life_epoch=fields["life_epoch"],
    )


async def read_eligible_price(access: ChainAccess, miner: Address) -> int | None:
    """Return the ask price of a bonded miner that a job can hire now; None for any other account."""
    terms = await read_view(access, MinerRegistry, "terms", miner)
    return int(terms["ask_price"]) if terms["eligible"] else None


async def read_miner_count(access: ChainAccess) -> int:
    """Return the number of registered miners."""
    return int(await read_view(access, MinerRegistry, "count"))


async def read_drawn_miner(access: ChainAccess, seed: bytes) -> DrawnMiner:
    """Return the miner that a seed selects by capacity; an ineligible one if no miner has any."""
    try:
        drawn = await read_view(access, MinerRegistry, "draw", seed)
    except CallReverted:
        return DrawnMiner(ZERO_ADDRESS, 0, is_eligible=False)
    return DrawnMiner(drawn["miner"], drawn["ask_price"], drawn["eligible"])


async def read_rules(access: ChainAccess) -> MarketRules:
    """Return the chain's market parameters."""
    challenge_blocks, fee = await read_view(access, Settlement, "rules")
    close_blocks = await read_view(access, JobMarket, "close_blocks")
    return MarketRules(challenge_blocks, close_blocks, fee)


async def read_is_asleep(access: ChainAccess, index: int) -> bool:
    """Return whether the miner with this registry index is inactive. This needs the fork ``wages``."""
    return bool(await read_view(access, Consensus, "is_asleep", index))


async def has_wages(access: ChainAccess) -> bool:
    """Return whether the head's contracts follow the fork ``wages``.

    The answer changes in the fork's first block, and changes back if a reorganisation removes that block.
    """
    try:
        await read_is_asleep(access, 0)
    except (CallReverted, UndecodableReturnData):
        return False
    return True


async def has_keyed_endings(access: ChainAccess) -> bool:
    """Return whether ``close`` and ``refund`` take a session key, as they do with the fork ``defences``."""
    try:
        await read_view(access, JobMarket, "is_of", 0, ZERO_ADDRESS, ZERO_ADDRESS)
    except (CallReverted, UndecodableReturnData):
        return False
    return True


async def read_assign_within(access: ChainAccess) -> int:
    """Return for how many blocks after its opening a job can be assigned, by the rules of the head."""
    return ASSIGN_WITHIN_BLOCKS_WAGES if await has_wages(access) else ASSIGN_WITHIN_BLOCKS
