"""Weight: useful work, paid for and accepted on chain (protocol 4.3)."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise
from typing import Final

from noria.consensus.bitfield import positions_of
from noria.consensus.parameters import ChainParameters
from noria.consensus.state import CreditEntry, MinerRecord, SnapshotSource, StateView
from noria.consensus.wire import FieldOutOfRange, Reader
from noria.primitives import rlp
from noria.primitives.errors import Error
from noria.primitives.hashes import blake3
from noria.primitives.rlp import integer_to_bytes
from noria.primitives.types import ADDRESS_BYTES, BLS_PUBLIC_KEY_BYTES, Address, BlsPublicKey, Hash32

SNAPSHOT_TAG: Final = b"noria/snapshot/1"
GRANT_REST: Final = 8
"""A grant falls to ``1 / GRANT_REST`` of its initial value."""
GAP_SHARE: Final = 4
"""On a halted chain, the bonds share an extra ``1 / GAP_SHARE`` of the weight: a fifth of the new total."""


class InvalidSnapshot(Error, ValueError):
    """Snapshot rows are unordered, duplicated, without weight or inconsistent."""


class TooManyMiners(Error, ValueError):
    """More rows than ``MAX_MINERS``."""


def grant_at(parameters: ChainParameters, grant: int, epoch: int) -> int:
    """Return the value of a genesis grant in an epoch, in fuel (protocol 4.3).

    It is constant for ``GRANT_EPOCHS``, then falls linearly to an eighth over another ``GRANT_EPOCHS``.
    """
    if parameters.grant_epochs == 0:
        return grant
    falling = min(max(epoch - parameters.grant_epochs, 0), parameters.grant_epochs)
    return grant - grant * (GRANT_REST - 1) * falling // (GRANT_REST * parameters.grant_epochs)


def bond_weight_limit(parameters: ChainParameters, bond_wei: int) -> int:
    """Return the weight that a bond covers, in fuel (protocol 4.3)."""
    return bond_wei // parameters.bond_per_weight_wei


def bond_grant(parameters: ChainParameters, bond_wei: int) -> int:
    """Return the weight that a bond gives without any work under the fork ``wages`` (protocol 4.3).

    It is tiny, but keeps every bonded miner in the snapshot. It is 0 below half of ``BOND_MIN``.
    """
    return 2 * bond_wei // parameters.bond_min_wei


def follows_gap(parameters: ChainParameters, source_epoch: int, epoch: int) -> bool:
    """Return whether a snapshot's source block is so old that the chain has halted (protocol 4.3)."""
    return epoch - source_epoch > parameters.leak_epochs + 2


def majority_is_waiting(
    parameters: ChainParameters,
    source: SnapshotSource,
    records: Sequence[MinerRecord],
    rows: Sequence[SnapshotRow],
) -> bool:
    """Return whether finality has stalled while most bonds are present without most weight (protocol 4.3)."""
    since = max(source.final_epoch() + parameters.leak_epochs + 1, source.epoch() - 1)
    present = {record.miner: record.bond_wei for record in records if record.last_active_epoch >= since}
    has_most_bonds = 2 * sum(present.values()) > sum(record.bond_wei for record in records)
    weight = sum(row.weight for row in rows if row.miner in present)
    # Otherwise the shares could lift a large bond to a third of the votes, and prolong the stall for ever.
    return has_most_bonds and 2 * weight <= sum(row.weight for row in rows)


def window(parameters: ChainParameters, epoch: int) -> tuple[int, int]:
    """Return the first and last epoch whose credit counts: ``e-1-WINDOW`` and ``e-2`` (protocol 4.3).

    Snapshots 0 and 1 use the window of epoch 2, so genesis work counts from the start.
    """
    last = max(epoch - 2, 0)
    return max(last + 1 - parameters.window_epochs, 0), last


def credit_up_to(credits: Sequence[CreditEntry], epoch: int) -> int:
    """Return a miner's cumulative credit at the end of an epoch (protocol 4.3)."""
    position = bisect_right(credits, epoch, key=lambda entry: entry.epoch)
    return credits[position - 1].cumulative if position else 0


@dataclass(frozen=True, slots=True)
class SnapshotRow:
    """One miner's weight in one epoch (protocol 4.3).

    Parameters
    ----------
    miner, bls_key
        The miner's address and signing key.
    lo, hi
        Cumulative credit before the window and at its end, in fuel.
    weight
        ``w``: the grant plus the credit that the bond covers, in fuel.
    grant
        The part of `weight` that no work has earned: the genesis grant and the bond's.

    Raises
    ------
    InvalidSnapshot
        If the values are inconsistent or the weight is 0.
    """

    miner: Address
    bls_key: BlsPublicKey
    lo: int
    hi: int
    weight: int
    grant: int

    def __post_init__(self) -> None:
        if not (0 <= self.lo <= self.hi and 0 <= self.grant <= self.weight <= self.grant + self.hi - self.lo):
            raise InvalidSnapshot(
                f"miner 0x{self.miner.hex()}: weight {self.weight} with grant {self.grant} does not come from"
                f" credit {self.lo} to {self.hi}"
            )
        if self.weight == 0:
            raise InvalidSnapshot(f"miner 0x{self.miner.hex()}: a miner without weight has no row")


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The miners that may propose and vote in an epoch, with their weights (protocol 4.3).

    Parameters
    ----------
    rows
        One row per miner, in ascending order of address. Vote bitfields use this order.

    Attributes
    ----------
    total_weight
        ``W``: the sum of all weights, in fuel.

    Raises
    ------
    InvalidSnapshot
        If the rows are out of order.
    """

    epoch: int
    rows: tuple[SnapshotRow, ...]
    total_weight: int = field(init=False)
    _positions: Mapping[Address, int] = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        for left, right in pairwise(self.rows):
            if left.miner >= right.miner:
                raise InvalidSnapshot(f"miner 0x{right.miner.hex()} must come before 0x{left.miner.hex()}")
        object.__setattr__(self, "total_weight", sum(row.weight for row in self.rows))
        object.__setattr__(self, "_positions", {row.miner: i for i, row in enumerate(self.rows)})

    def position(self, miner: Address) -> int | None:
        """Return a miner's index in vote bitfields, or `None` if it has no weight (protocol 4.7)."""
        return self._positions.get(miner)

    def row(self, miner: Address) -> SnapshotRow | None:
        """Return a miner's row, or `None` if it has no weight (protocol 4.3)."""
        position = self._positions.get(miner)
        return None if position is None else self.rows[position]

    def weight_of(self, bits: int) -> int:
        """Return the total weight of the selected rows, ignoring bits without a row (protocol 4.7)."""
        count = len(self.rows)
        return sum(self.rows[position].weight for position in positions_of(bits) if position < count)


def is_active(parameters: ChainParameters, state: StateView, record: MinerRecord) -> bool:
    """Return whether a miner was active within its last ``LEAK`` epochs in the voting set (protocol 4.3)."""
    silent = state.voting_epochs_since(record.miner, record.last_active_epoch)
    return silent < parameters.leak_epochs


def take_snapshot(
    parameters: ChainParameters,
    state: StateView,
    grants: Mapping[Address, int],
    epoch: int,
    *,
    wages: bool | None = None,
) -> Snapshot:
    """Compute an epoch's snapshot (protocol 4.3).

    A miner has no row if it has no weight, is inactive, is in jail, or has too small a bond. The last rule
    also applies to grants, so an exiting miner leaves all voting sets before the registry reuses its index.

    Parameters
    ----------
    state
        State after the last block before epoch ``epoch - 1``; the genesis state for epochs 0 and 1.
    grants
        Genesis grant of each miner, in fuel.
    wages
        Whether the snapshot follows the fork ``wages``, which needs a `SnapshotSource`. By default it does if
        the state does. Around the fork's time the two differ, so nodes pass `ChainRules.snapshot_has_wages`.

    Raises
    ------
    TooManyMiners
        If more than ``MAX_MINERS`` miners have weight.
    """
    source = state if isinstance(state, SnapshotSource) else None
    if wages is None:
        wages = source is not None and source.has_wages()
    if not wages:
        source = None
    elif source is None:
        raise TypeError("a snapshot under the fork wages needs a SnapshotSource")
    is_after_gap = source is not None and follows_gap(parameters, source.epoch(), epoch)
    # Half of BOND_MIN suffices under the fork, so that a jury's penalties cannot remove a voter.
    bond_least = (parameters.bond_min_wei + 1) // 2 if wages else parameters.bond_min_wei
    records = [
        record
        for record in sorted(state.miners(), key=lambda record: record.miner)
        if record.bond_wei >= bond_least
        and not record.jailed(epoch)
        and (is_after_gap or is_active(parameters, state, record))
    ]
    rows = _rows(parameters, state, records, grants, epoch, wages=wages)
    if len(rows) > parameters.miners_max:
        raise TooManyMiners(f"{len(rows)} miners with weight, at most {parameters.miners_max} are allowed")
    if is_after_gap or (source is not None and majority_is_waiting(parameters, source, records, rows)):
        rows = _with_gap_shares(rows, [record.bond_wei for record in records])
    return Snapshot(epoch, tuple(rows))


def _rows(
    parameters: ChainParameters,
    state: StateView,
    records: Sequence[MinerRecord],
    grants: Mapping[Address, int],
    epoch: int,
    *,
    wages: bool,
) -> list[SnapshotRow]:
    """Return the rows of those eligible miners that have weight. Under ``wages``, all of them have."""
    first, last = window(parameters, epoch)
    miners = [record.miner for record in records]
    ends = _credits_until(state, miners, [last] * len(miners))
    # A slash removes the credit up to its epoch.
    before = [first - 1 if r.slashed_epoch is None else max(first - 1, r.slashed_epoch) for r in records]
    starts = _credits_until(state, miners, [max(each, 0) for each in before])
    rows = []
    for record, start_epoch, start, hi in zip(records, before, starts, ends, strict=True):
        lo = min(start, hi) if start_epoch >= 0 else 0
        grant = bond_grant(parameters, record.bond_wei) if wages else 0
        if record.slashed_epoch is None:
            grant += grant_at(parameters, grants.get(record.miner, 0), epoch)
        if weight := min(hi - lo, bond_weight_limit(parameters, record.bond_wei)) + grant:
            rows.append(SnapshotRow(record.miner, record.bls_key, lo, hi, weight, grant))
    return rows


def _credits_until(state: StateView, miners: Sequence[Address], epochs: Sequence[int]) -> Sequence[int]:
    if isinstance(state, SnapshotSource):
        return state.credits_until(miners, epochs)
    return [credit_up_to(state.credits(miner), epoch) for miner, epoch in zip(miners, epochs, strict=True)]


def _with_gap_shares(rows: Sequence[SnapshotRow], bonds: Sequence[int]) -> list[SnapshotRow]:
    """Add each bond's share, so that the weight of departed miners cannot keep the others from proposing."""
    total_weight = sum(row.weight for row in rows)
    total_bond = sum(bonds)
    shares = (total_weight * bond // (GAP_SHARE * total_bond) for bond in bonds)
    return [
        replace(row, weight=row.weight + share, grant=row.grant + share)
        for row, share in zip(rows, shares, strict=True)
    ]


def snapshot_root(genesis_root: Hash32, snapshot: Snapshot) -> Hash32:
    """Return the snapshot hash that the chain stores, so nodes can compare snapshots (protocol 4.1, 4.3).

    ``H("noria/snapshot/1" ‖ genesis_root ‖ rlp(epoch, [miner, bls_key, lo, hi, w, grant]…))``
    """
    fields = [integer_to_bytes(snapshot.epoch), row_fields(snapshot)]
    return blake3(SNAPSHOT_TAG + genesis_root + rlp.encode(fields))


def row_fields(snapshot: Snapshot) -> rlp.RlpItem:
    """Return a snapshot's rows for RLP."""
    return [
        [
            row.miner,
            row.bls_key,
            integer_to_bytes(row.lo),
            integer_to_bytes(row.hi),
            integer_to_bytes(row.weight),
            integer_to_bytes(row.grant),
        ]
        for row in snapshot.rows
    ]


def read_rows(reader: Reader, parameters: ChainParameters, epoch: int) -> Snapshot:
    """Read the field that `row_fields` wrote, or raise `InvalidMessage`."""
    try:
        rows = tuple(
            SnapshotRow(
                Address(row.fixed("miner", ADDRESS_BYTES)),
                BlsPublicKey(row.fixed("key", BLS_PUBLIC_KEY_BYTES)),
                *(row.integer(name, 128) for name in ("lo", "hi", "weight", "grant")),
            )
            for row in reader.lists("rows", max_items=parameters.miners_max)
        )
        return Snapshot(epoch, rows)
    except InvalidSnapshot as error:
        raise FieldOutOfRange(f"{reader.what}: {error}") from error
