"""On-chain records of jobs, assignments, batches and programs, and the split of a batch's price."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from noria.execution.system_contracts import PROGRAM_REGISTRY
from noria.primitives.types import Address, Hash32, Wei

WEI_MAX: Final = 2**96 - 1
"""Largest amount, and largest price per fuel."""
FUEL_MAX: Final = 2**56 - 1
"""Most fuel of a batch."""
ASSIGN_AFTER_BLOCKS: Final = 2
"""Earliest block for `assign`, counted from `open`."""
ASSIGN_WITHIN_BLOCKS: Final = 64
ASSIGN_WITHIN_BLOCKS_WAGES: Final = 1024
"""Latest block for `assign`, counted from `open`, before and with the fork ``wages``."""
REPLICAS_FOR_CREDIT: Final = 2
_BASIS_POINTS: Final = 10_000


class JobState(IntEnum):
    """The life-cycle state of a job."""

    OPEN = 1
    """Waits for `assign`."""
    ASSIGNED = 2
    CLOSING = 3
    """Miners have `T_CLOSE` blocks to commit the authorised amounts."""
    ENDED = 4


@dataclass(frozen=True, slots=True, kw_only=True)
class Job:
    """A job as stored in `JobMarket`.

    Attributes
    ----------
    number
        The job's id, counted from 1.
    requester, session_key
        The account that opened the job, and a second account that may sign for it.
    terms
        `noria.bindings.typed_data.terms_hash` of the program and the details.
    opened_block, closing_block
        Execution block numbers; `closing_block` is 0 before `close`.
    miners, assignments
        Number of assignments requested, and number that exist.
    replicas
        Number of miners that run each unit.
    public, directed
        Whether miners may publish the inputs, and whether the opening named the miners. A client that
        draws its own miners names them too.
    max_price, royalty
        Wei per fuel. The royalty is the program's royalty when the job opened.
    free
        Budget in wei that is not allocated to any cap.
    share
        Initial cap of an assignment in wei.
    deadline
        Unix time after which any account may close the job; 0 for no deadline.
    developer
        Recipient of the royalty, or the zero address.
    """

    number: int
    state: JobState
    requester: Address
    session_key: Address
    terms: Hash32
    opened_block: int
    closing_block: int
    miners: int
    assignments: int
    replicas: int
    public: bool
    directed: bool
    max_price: int
    free: Wei
    share: Wei
    deadline: int
    developer: Address
    royalty: int

    def is_of(self, requester: Address, session_key: Address) -> bool:
        """Return whether this is the job that an account has opened with a key. Anybody can copy the key."""
        return (self.requester, self.session_key) == (requester, session_key)

    @property
    def earns_credit(self) -> bool:
        """Whether the job's batches can earn credit before the fork ``wages``. With it, all jobs do."""
        return (
            self.public
            and not self.directed
            and self.replicas >= REPLICAS_FOR_CREDIT
            and self.assignments >= REPLICAS_FOR_CREDIT
        )


@dataclass(frozen=True, slots=True)
class DrawnMiner:
    """The miner that a seed selects, its ask price in wei per fuel, and whether a draw may hire it."""

    miner: Address
    price: int
    is_eligible: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class ChainAssignment:
    """A miner's assignment as stored in `JobMarket`.

    Attributes
    ----------
    price
        The miner's ask price when it was drawn, in wei per fuel without royalty.
    cap
        Most wei that the miner may charge.
    committed
        Price of all committed batches in wei.
    next_index
        Index of the first uncommitted receipt.
    """

    job: int
    k: int
    miner: Address
    price: int
    cap: Wei
    committed: Wei
    next_index: int


@dataclass(frozen=True, slots=True, kw_only=True)
class SettledBatch:
    """A committed batch as stored in `Settlement`.

    Attributes
    ----------
    weight
        Fuel of the receipts that a block can show. With ``wages``, it is 0 for a batch without approval.
    block
        Number of the block with the commit, at which ``T_CHALLENGE`` starts.
    paid, credited, void
        Whether the batch has been paid, credited as weight, or voided.
    """

    miner: Address
    root: Hash32
    job: int
    k: int
    first_index: int
    count: int
    fuel: int
    weight: int
    block: int
    paid: bool
    credited: bool
    void: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class PublishedProgram:
    """A program that a developer has published or the chain specification pins.

    Attributes
    ----------
    developer
        Recipient of the royalty; `PROGRAM_REGISTRY` itself for a pinned program.
    royalty
        Wei per fuel for new jobs.
    """

    program_id: Hash32
    developer: Address
    royalty: int

    @property
    def pinned(self) -> bool:
        """Whether the chain's specification pins it."""
        return self.developer == PROGRAM_REGISTRY


@dataclass(frozen=True, slots=True, kw_only=True)
class MinerTerms:
    """The registered terms of a miner.

    Attributes
    ----------
    capacity
        Fuel offered per epoch.
    ask_price
        Lowest accepted price in wei per fuel.
    peer
        Peer id of the miner's node.
    bond
        Active bond in wei.
    jailed_until_epoch
        First epoch in which the miner can be hired again; 0 if it was never jailed.
    index
        The miner's index in the registry; None for a miner that has only an enclave.
    next_change_epoch
        First epoch in which the miner can update its terms.
    life_epoch
        Epoch of its registration or of its last ``wake``.
    """

    miner: Address
    capacity: int
    ask_price: int
    peer: str
    bond: Wei
    jailed_until_epoch: int
    index: int | None = None
    next_change_epoch: int = 0
    life_epoch: int = 0


@dataclass(frozen=True, slots=True)
class MarketRules:
    """A chain's market parameters: ``T_CHALLENGE``, ``T_CLOSE`` and ``FEE``."""

    challenge_blocks: int
    close_blocks: int
    fee_basis_points: int


# ---------------------------------------------------------------- money


@dataclass(frozen=True, slots=True)
class PriceSplit:
    """The shares of a batch's price in wei."""

    miner: Wei
    developer: Wei
    fee: Wei

    @property
    def total(self) -> Wei:
        """The full price of the batch."""
        return Wei(self.miner + self.developer + self.fee)


def split_price(fuel: int, price: int, royalty: int, fee_basis_points: int) -> PriceSplit:
    """Divide the price of one batch as `Settlement` does: the fee of each part is rounded down."""
    miner = fuel * price
    developer = fuel * royalty
    miner_fee = miner * fee_basis_points // _BASIS_POINTS
    developer_fee = developer * fee_basis_points // _BASIS_POINTS
    return PriceSplit(Wei(miner - miner_fee), Wei(developer - developer_fee), Wei(miner_fee + developer_fee))
