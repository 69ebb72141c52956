"""A public network's chain: its parameters and its specification.

docs/operate/launch.md gives the reason for each value.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from noria.execution.spec.chain_spec import PUBLIC_KIND, REHEARSAL_KIND, ChainSpec, SpecError
from noria.execution.spec.hub_parameters import MAIN_HUB
from noria.execution.spec.oracle_parameters import MAIN_ORACLE
from noria.execution.spec.parameters import COURT_BLOCKS_MIN, DEVNET, ChainParameters, mainnet_parameters
from noria.node.devnet.founding import Founder, founding_spec
from noria.primitives.types import NOR, Wei

FOUNDERS_MIN: Final = 4
"""With fewer founders, the loss of one stops finality."""
FOUNDER_FUNDS: Final = Wei(40_000_000 * NOR)
FOUNDER_BOND: Final = Wei(10_000_000 * NOR)
"""A bought jury could take a founder's vote and grant in three periods if its bond were the minimum."""
GRANT_BONDS: Final = 40
"""A founder's grant equals the weight that so many minimum bonds cover."""
CAPACITY_BONDS: Final = 12
"""A founder declares the capacity of so many minimum bonds. More would leave strangers hardly any work, and
with eight, the faucets' bonds would get more than the tenth of the draws that clients assume to lie."""
WORK_UNITS_MAX: Final = 4
"""A founder's genesis work counts as at most so many of the largest units."""

PUBLIC: Final = replace(
    mainnet_parameters(bond_per_weight_wei=10**7, bond_per_capacity_wei=12 * 10**8),
    # The registry is closed for a quarter of each epoch, and a new miner gets work from the next one.
    epoch_slots=128,
    # A day, three days, three days and thirty days.
    leak_epochs=336,
    window_epochs=1_008,
    jail_epochs=1_008,
    grant_epochs=10_080,
    # Above `CLOSE_BLOCKS_MAX`, so that clients treat the miners as strangers.
    close_blocks=100,
)
"""The parameters of a public network."""

REHEARSAL: Final = replace(
    PUBLIC,
    slot_seconds=DEVNET.slot_seconds,
    win_numerator=DEVNET.win_numerator,
    win_denominator=DEVNET.win_denominator,
    epoch_slots=DEVNET.epoch_slots,
    leak_epochs=64,
    window_epochs=192,
    jail_epochs=192,
    grant_epochs=16,
    court_blocks=COURT_BLOCKS_MIN,
    # The minimum bond covers a second of one core, so that a small job already wins blocks.
    bond_per_weight_wei=PUBLIC.bond_min_wei // (2 * 10**10),
)
"""The parameters of a rehearsal: a public network on which minutes stand for weeks."""


@dataclass(frozen=True, slots=True)
class FounderStake:
    """What each founder has at genesis: its grant in fuel, and its capacity in fuel per epoch."""

    grant: int
    capacity: int


def founder_stake(parameters: ChainParameters) -> FounderStake:
    """Return a founder's grant and capacity under these parameters."""
    return FounderStake(
        GRANT_BONDS * parameters.bond_min_wei // parameters.bond_per_weight_wei,
        CAPACITY_BONDS * parameters.bond_min_wei // parameters.bond_per_capacity_wei,
    )


def public_spec(
    name: str,
    chain_id: int,
    timestamp: int,
    founders: Sequence[Founder],
    parameters: ChainParameters = PUBLIC,
    *,
    science: bool = True,
) -> ChainSpec:
    """Return a public network's specification, or raise `SpecError`. Only the founders have money."""
    # Nobody has checked this work yet, and a founder's large bond would cover a claim of five grants.
    if any(founder.work.weight > WORK_UNITS_MAX * parameters.unit_fuel_max for founder in founders):
        raise SpecError(f"a founder claims more genesis work than {WORK_UNITS_MAX} units can do")
    spec = founding_spec(
        founders,
        name=name,
        chain_id=chain_id,
        timestamp=timestamp,
        extra_data=REHEARSAL_KIND if parameters == REHEARSAL else PUBLIC_KIND,
        parameters=parameters,
        funds={founder.work.miner: FOUNDER_FUNDS for founder in founders},
        hub=MAIN_HUB,
        # A term lasts a day, as on the main network. Shorter terms would give an attacker more draws.
        oracle=replace(MAIN_ORACLE, term_epochs=parameters.leak_epochs),
        science=science,
    )
    stake = founder_stake(parameters)
    miners = tuple(
        replace(miner, bond=FOUNDER_BOND, grant=stake.grant, capacity=stake.capacity) for miner in spec.miners
    )
    # `founding_spec` scales the weights to the genesis work. Here they are fixed.
    return replace(spec, parameters=parameters, miners=miners)
