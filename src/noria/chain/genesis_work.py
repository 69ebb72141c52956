"""Runs the units that give miners their initial credit, and builds their batches (protocol 4.3).

The genesis root covers these receipts, so they contain the chain's origin instead.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from noria.chain.certificates.work_archive import ArchivedUnit, WorkArchive, archived_unit
from noria.execution.spec.genesis import GenesisWork
from noria.execution.spec.parameters import ChainParameters
from noria.primitives.errors import Error
from noria.primitives.types import Address, Hash32
from noria.work.units.batches import BATCH_RECEIPTS_MAX, Batch, build_batch
from noria.work.units.ids import blob_id, unit_id
from noria.work.units.receipts import Receipt
from noria.work.workers import ProgramSource, WorkerPool


class UnusableWork(Error, ValueError):
    """The units would carry no weight."""


@dataclass(frozen=True, slots=True)
class GenesisBatch:
    """A batch of genesis work with the data that its miner must archive.

    Attributes
    ----------
    batch, units, inputs
        The receipts, and the unit and input of each receipt in the same order.
    """

    batch: Batch
    units: tuple[ArchivedUnit, ...]
    inputs: tuple[bytes, ...]

    @property
    def entry(self) -> GenesisWork:
        """The batch's entry in the chain specification."""
        c = self.batch.commitment
        return GenesisWork(
            miner=c.miner,
            job=c.job,
            k=c.k,
            first_index=c.first_index,
            count=c.count,
            root=c.root,
            fuel=c.fuel,
            weight=c.weight,
        )

    def keep(self, work: WorkArchive) -> None:
        """Store the batch in its miner's work archive."""
        work.keep(self.batch, self.units, [(data,) for data in self.inputs])


def run_genesis_work(
    pool: WorkerPool,
    program: ProgramSource,
    inputs: Sequence[bytes],
    *,
    miner: Address,
    origin: Hash32,
    parameters: ChainParameters,
    fuel_limit: int | None = None,
) -> GenesisBatch:
    """Run units and return their receipts as one miner's batch.

    Parameters
    ----------
    pool
        The workers that run the units.
    program
        A program that the chain specification pins.
    inputs
        One input per unit. Give each miner different inputs, because a repeated unit is not useful work.
    miner, origin
        The miner and the chain that the receipts name. See `ChainSpec.origin`.
    parameters
        Supplies the fuel and input limits for units with weight.
    fuel_limit
        Fuel limit per unit. Defaults to ``unit_fuel_max``, the highest limit that carries weight.

    Raises
    ------
    UnusableWork
        If a unit exceeds the limits or burns no fuel, or the batch is empty or too large.
    MachineFailure, InvalidProgram, ProgramMissing
        If the units cannot run.
    """
    limit = parameters.unit_fuel_max if fuel_limit is None else fuel_limit
    if not 0 < limit <= parameters.unit_fuel_max:
        raise UnusableWork(f"a fuel limit of {limit} carries no weight: at most {parameters.unit_fuel_max}")
    if not 0 < len(inputs) <= BATCH_RECEIPTS_MAX:
        raise UnusableWork(f"a batch must have 1 to {BATCH_RECEIPTS_MAX} units, not {len(inputs)}")
    longest = max(map(len, inputs))
    if longest > parameters.input_bytes_max:
        raise UnusableWork(
            f"an input of {longest} bytes carries no weight: at most {parameters.input_bytes_max}"
        )
    futures = [pool.submit(program, data, limit) for data in inputs]
    receipts = []
    for index, (data, future) in enumerate(zip(inputs, futures, strict=True)):
        outcome = future.result()
        if outcome.fuel == 0:
            raise UnusableWork(f"unit {index} burned no fuel")
        receipts.append(
            Receipt(
                genesis_root=origin,
                job=0,
                k=0,
                miner=miner,
                index=index,
                unit_id=unit_id(program.id, blob_id(data), limit),
                output_id=blob_id(outcome.output),
                status=outcome.status,
                fuel=outcome.fuel,
                weight=outcome.fuel,
            )
        )
    units = tuple(archived_unit(program.id, data, limit) for data in inputs)
    return GenesisBatch(build_batch(receipts), units, tuple(inputs))
