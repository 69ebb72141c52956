"""Chain parameters (protocol 9) and the limits for units with weight.

`noria.execution.spec.parameters` defines the parameters, because that package reads the chain specification.
"""

from __future__ import annotations

from typing import Final

from noria.execution.spec.parameters import (
    BASIS_POINTS,
    DEVNET,
    DEVNET_GRANT_FUEL,
    EPOCH_SLOTS_MIN,
    FLOOR_MIN_LEAST_WEI,
    WHOLE_PERCENT,
    ChainParameters,
    InvalidParameters,
    mainnet_parameters,
)
from noria.work.units.receipts import WeightRules

__all__ = [
    "BASIS_POINTS",
    "DEVNET",
    "DEVNET_GRANT_FUEL",
    "EPOCH_SLOTS_MIN",
    "FLOOR_MIN_LEAST_WEI",
    "LARGE_INPUT_BYTES_MAX",
    "WHOLE_PERCENT",
    "ChainParameters",
    "InvalidParameters",
    "mainnet_parameters",
    "weight_rules",
]

LARGE_INPUT_BYTES_MAX: Final = 8 << 20
"""``LARGE_INPUT_MAX``: longest input of a unit with weight under the fork ``science``."""


def weight_rules(parameters: ChainParameters, *, large_inputs: bool = False) -> WeightRules:
    """Return the bounds on the units that carry weight, with or without the fork ``science`` (protocol 3)."""
    longest = max(parameters.input_bytes_max, LARGE_INPUT_BYTES_MAX if large_inputs else 0)
    return WeightRules(fuel_limit_max=parameters.unit_fuel_max, input_bytes_max=longest)
