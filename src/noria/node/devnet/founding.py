"""The genesis of a small network: its founders' work and signatures, and the specification."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from noria.chain.genesis_work import GenesisBatch, run_genesis_work
from noria.execution.dev.contracts import well_known_accounts
from noria.execution.spec.chain_spec import DEV_GAS_LIMIT, ChainSpec, GenesisAccount
from noria.execution.spec.forks import FORKS_AT_GENESIS
from noria.execution.spec.genesis import GenesisMiner, GenesisWork, possession_message
from noria.execution.spec.hub_parameters import LOCAL_HUB, HubParameters
from noria.execution.spec.oracle_parameters import LOCAL_ORACLE, OracleParameters
from noria.execution.spec.parameters import ChainParameters
from noria.node.devnet.tiles import miner_inputs, module
from noria.node.programs.files import runtime_programs
from noria.primitives.keys import BlsSecretKey
from noria.primitives.types import NOR, ZERO_HASH, Address, BlsPublicKey, BlsSignature, Hash32, Wei
from noria.work.units.batches import build_batch
from noria.work.workers import WorkerPool

GRANT_PER_COVERED: Final = (5, 2)
"""The ratio of a miner's grant to the weight that its bond covers, as (numerator, denominator)."""
MINER_FUNDS: Final = Wei(1_000 * NOR)
VAULT: Final = Wei(1_000_000 * NOR)
QUIET_BASE_FEE: Final = 7
"""Wei per gas, where the base fee of a quiet chain ends. With more, the first jobs' small batches would not
cover their gas, and would go unpaid."""


@dataclass(frozen=True, slots=True)
class Founder:
    """The public data that one miner contributes to a genesis. `work` names its account."""

    bls_key: BlsPublicKey
    proof_of_possession: BlsSignature
    peer_id: str
    cores: int
    work: GenesisWork


def first_work(
    pool: WorkerPool, miner: Address, seed: int, units: int, parameters: ChainParameters
) -> GenesisBatch:
    """Run a miner's genesis work. `sign_genesis` adds the origin, which depends on the genesis time."""
    inputs = miner_inputs(seed, units)
    return run_genesis_work(pool, module(), inputs, miner=miner, origin=ZERO_HASH, parameters=parameters)


def sign_genesis(
    origin: Hash32, batch: GenesisBatch, key: BlsSecretKey, peer_id: str, cores: int
) -> tuple[Founder, GenesisBatch]:
    """Bind a miner's key and work to a chain. Return its contribution and the batch that it must archive."""
    receipts = [replace(receipt, genesis_root=origin) for receipt in batch.batch.receipts]
    bound = GenesisBatch(build_batch(receipts), batch.units, batch.inputs)
    proof = key.sign(possession_message(origin, bound.entry.miner, key.public_key))
    return Founder(BlsPublicKey(key.public_key), proof, peer_id, cores, bound.entry), bound


def founding_spec(
    founders: Sequence[Founder],
    *,
    name: str,
    chain_id: int,
    timestamp: int,
    extra_data: bytes,
    parameters: ChainParameters,
    funds: Mapping[Address, Wei],
    simulated_enclaves: bool = False,
    hub: HubParameters = LOCAL_HUB,
    oracle: OracleParameters = LOCAL_ORACLE,
    science: bool = False,
) -> ChainSpec:
    """Return a specification whose founders have equal bonds, grants and capacities, or raise `SpecError`."""
    # The bond covers the smallest miner's work, and the grant is larger. No quarter of the founders can then
    # reach a third of the weight, so the others still finalise without it.
    covered = max(1, min(founder.work.weight for founder in founders))
    grant = covered * GRANT_PER_COVERED[0] // GRANT_PER_COVERED[1]
    parameters = replace(parameters, bond_per_weight_wei=max(1, parameters.bond_min_wei // covered))
    balances = {founder.work.miner: MINER_FUNDS for founder in founders} | dict(funds)
    accounts = {address: GenesisAccount(balance=wei) for address, wei in balances.items()}
    return ChainSpec(
        name=name,
        chain_id=chain_id,
        hardforks=(("cancun", 0), ("prague", 0), ("osaka", 0)),
        timestamp=timestamp,
        gas_limit=DEV_GAS_LIMIT,
        base_fee_per_gas=QUIET_BASE_FEE,
        extra_data=extra_data,
        alloc=accounts | well_known_accounts(),
        parameters=parameters,
        programs=(Hash32(module().id), *runtime_programs(science=science)),
        miners=tuple(_genesis_miner(founder, parameters, grant) for founder in founders),
        genesis_work=tuple(founder.work for founder in founders),
        reward_vault=VAULT,
        forks=FORKS_AT_GENESIS,
        simulated_enclaves=simulated_enclaves,
        hub=hub,
        oracle=oracle,
    )


def _genesis_miner(founder: Founder, parameters: ChainParameters, grant: int) -> GenesisMiner:
    return GenesisMiner(
        address=founder.work.miner,
        bls_key=founder.bls_key,
        proof_of_possession=founder.proof_of_possession,
        peer_id=founder.peer_id.encode(),
        capacity=parameters.bond_min_wei // parameters.bond_per_capacity_wei,
        ask_price=parameters.floor_min_wei,
        bond=Wei(parameters.bond_min_wei),
        grant=grant,
    )
