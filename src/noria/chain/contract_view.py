"""Reads the state that consensus needs from the system contracts (protocol 4.1)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any, final, overload

from noria.consensus.lottery import Randomness
from noria.consensus.state import CreditEntry, MinerRecord
from noria.consensus.votes.finality import FinalityState, Tally
from noria.consensus.votes.messages import Checkpoint
from noria.consensus.votes.voting_sets import Pair
from noria.execution.consensus_state import CheckpointState, ConsensusState, CreditLine, MinerState
from noria.primitives.types import Address, Hash32
from noria.work.units.batches import BatchCommitment

PositionsOf = Callable[[Tally, int], int]
"""Maps a tally and a bitfield of registry indices to a bitfield of its voting set's rows."""


@final
class ContractView:
    """Implements `noria.consensus.state.SnapshotSource` for the state after one block.

    The view is thread-safe and caches its reads.

    Parameters
    ----------
    contracts
        The system contracts' state after the block.
    genesis_root
        The chain identifier in ordinary credited batches.
    origin
        The chain identifier in batches of genesis work.
    """

    def __init__(self, contracts: ConsensusState, genesis_root: Hash32, origin: Hash32) -> None:
        self.contracts = contracts
        self._genesis_root = genesis_root
        self._origin = origin

    # ------------------------------------------------------------ StateView

    def miners(self) -> Iterable[MinerRecord]:
        """Return every registered miner (protocol 5.1)."""
        return self._records.values()

    def miner(self, miner: Address) -> MinerRecord | None:
        """Return one registered miner (protocol 5.1).

        Its `last_active_epoch` covers only its registration and its last `wake` call. Reading all votes
        would dominate the cost of a block, and only snapshots need them. Snapshots use `miners`, which does
        count votes.
        """
        found = self.contracts.miner(miner)
        return None if found is None else _record(found, found.life_epoch)

    def credits(self, miner: Address) -> Sequence[CreditEntry]:
        """Return a miner's credit ledger, which loads entries on access (protocol 4.3)."""
        return _Credits(self.contracts, miner, self.contracts.credits(miner))

    def commitment(self, miner: Address, batch_root: Hash32) -> BatchCommitment | None:
        """Return the commitment of a batch credited to a miner (protocol 5.4)."""
        batch = self.contracts.batch(miner, batch_root)
        if batch is None:
            return None
        return BatchCommitment(
            genesis_root=self._origin if batch.genesis else self._genesis_root,
            job=batch.job,
            k=batch.k,
            miner=batch.miner,
            first_index=batch.first_index,
            count=batch.count,
            root=batch.root,
            fuel=batch.fuel,
            weight=batch.weight,
        )

    def voting_epochs_since(self, miner: Address, epoch: int) -> int:
        """Return the number of epochs after ``epoch`` with the miner in the voting set (protocol 4.3)."""
        found = self.contracts.miners.get(miner)
        return 0 if found is None else self.contracts.voting_epochs_since(found, epoch)

    def epoch(self) -> int:
        """Return the epoch of the block."""
        return self.contracts.randomness.epoch

    def final_epoch(self) -> int:
        """Return the epoch of the highest final checkpoint."""
        return self.contracts.finalised.epoch

    def has_wages(self) -> bool:
        """Return whether the block follows the fork ``wages``."""
        return self.contracts.has_wages

    def credits_until(self, miners: Sequence[Address], epochs: Sequence[int]) -> Sequence[int]:
        """Return each miner's cumulative credit at the end of the corresponding epoch (protocol 4.3)."""
        return self.contracts.credits_until(miners, epochs)

    # ------------------------------------------------------------ randomness and finality

    def randomness(self) -> Randomness:
        """Return the lottery's randomness after the block (protocol 4.4)."""
        found = self.contracts.randomness
        return Randomness(found.epoch, found.eta, found.running)

    def finality(self, positions: PositionsOf) -> FinalityState:
        """Return the checkpoints and open tallies after the block (protocol 4.7).

        Parameters
        ----------
        positions
            Converts registry indices to rows of a tally's voting set.
        """
        contracts = self.contracts
        tallies = []
        for stored in contracts.open_tallies:
            tally = Tally(
                target=_checkpoint(stored.target),
                source=_checkpoint(stored.source),
                voting_epoch=stored.voting_epoch,
                pair=_pair(stored.pair),
                rear_epoch=stored.rear_epoch,
            )
            tallies.append(replace(tally, bits=positions(tally, stored.voted)))
        return FinalityState(
            justified=_checkpoint(contracts.justified),
            finalised=_checkpoint(contracts.finalised),
            tallies=tuple(tallies),
            pair=_pair(contracts.justified_pair),
        )

    @cached_property
    def _records(self) -> dict[Address, MinerRecord]:
        return {
            address: _record(found, self.contracts.last_active_epoch(found))
            for address, found in self.contracts.miners.items()
        }


def _record(found: MinerState, last_active_epoch: int) -> MinerRecord:
    return MinerRecord(
        miner=found.address,
        bls_key=found.bls_key,
        bond_wei=found.bond_wei,
        last_active_epoch=last_active_epoch,
        jailed_until_epoch=found.jailed_until_epoch,
        slashed_epoch=found.slashed_epoch,
    )


def _checkpoint(found: CheckpointState) -> Checkpoint:
    return Checkpoint(found.epoch, found.root)


def _pair(found: tuple[int, int] | None) -> Pair | None:
    return None if found is None else Pair(*found)


class _Credits(Sequence[CreditEntry]):
    """A lazy credit ledger whose entries include whether the court has voided them."""

    def __init__(self, contracts: ConsensusState, miner: Address, lines: Sequence[CreditLine]) -> None:
        self._contracts = contracts
        self._miner = miner
        self._lines = lines

    def __len__(self) -> int:
        return len(self._lines)

    @overload
    def __getitem__(self, line: int) -> CreditEntry: ...
    @overload
    def __getitem__(self, line: slice) -> Sequence[CreditEntry]: ...
    def __getitem__(self, line: Any) -> Any:
        if isinstance(line, slice):
            return [self[i] for i in range(*line.indices(len(self)))]
        found = self._lines[line]
        batch = self._contracts.batch(self._miner, found.batch_root)
        return CreditEntry(found.batch_root, found.epoch, found.cumulative, batch is not None and batch.void)
