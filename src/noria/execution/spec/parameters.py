"""Chain parameters, their bounds and their presets (protocol 9)."""

from __future__ import annotations

from dataclasses import asdict, dataclass, fields
from typing import Final

from noria.primitives.amounts import format_amount
from noria.primitives.errors import Error
from noria.primitives.types import FUEL_MAX, NOR, UINT256_MAX

BASIS_POINTS: Final = 10_000
"""Basis points in a whole."""
WHOLE_PERCENT: Final = 100
EPOCH_SLOTS_MIN: Final = 8
"""Miners vote after a quarter of an epoch and may wait another eighth. Both must be at least one slot."""
FLOOR_MIN_LEAST_WEI: Final = 8
"""The floor price moves by an eighth, rounded down, so a lower price could never rise."""
COURT_BLOCKS_MIN: Final = 32
"""Shortest phase of a case. It also applies to development networks, whose ``court_blocks`` is 16."""


class InvalidParameters(Error, ValueError):
    """A parameter is invalid. The one-line message gives its name, its value and the remedy."""


def unbonding_epochs(window_epochs: int) -> int:
    """Return the unbonding period of a chain on which work counts for `window_epochs` (protocol 5.1)."""
    return window_epochs + 4


@dataclass(frozen=True, slots=True, kw_only=True)
class ChainParameters:
    """The parameters that all nodes of a network share (protocol 9).

    Raises
    ------
    InvalidParameters
        If a value is out of its bounds or contradicts another one.
    """

    slot_seconds: int
    """``SLOT``: length of a slot."""
    win_numerator: int
    """``F_NUM``: expected winners per slot are `win_numerator` / `win_denominator`."""
    win_denominator: int
    """``F_DEN``: see `win_numerator`."""
    epoch_slots: int
    """``EPOCH``: length of an epoch."""
    window_epochs: int
    """``WINDOW``: time for which credit counts as weight."""
    leak_epochs: int
    """``LEAK``: the inactivity window; also the weak-subjectivity period."""
    grant_epochs: int
    """``GRANT_EPOCHS``: time before grants start to fall; 0 if they never fall."""
    unit_fuel_max: int
    """``U_MAX``: highest fuel limit of a unit with weight."""
    input_bytes_max: int
    """``INPUT_MAX``: longest input of a unit with weight."""
    verify_share_percent: int
    """``VERIFY_SHARE``: share of one core for checking certificates."""
    memory_bytes_max: int
    stack_max: int
    table_max: int
    program_bytes_max: int
    output_bytes_max: int
    challenge_blocks: int
    """``T_CHALLENGE``: time from a batch's commit to ``finalize`` and ``credit``."""
    data_blocks: int
    """Without effect, like `audit_blocks` and `cases_max`. The genesis root covers them."""
    audit_blocks: int
    close_blocks: int
    """``T_CLOSE``: time from a job's ``close`` to its ``refund``."""
    court_blocks: int
    """``PHASE``: time for jurors to seal, and again to reveal; at least `COURT_BLOCKS_MIN` apply."""
    cases_max: int
    jail_epochs: int
    """``JAIL``: time in jail after a full slash."""
    fee_basis_points: int
    """``FEE``: the protocol's share of every price."""
    pool_rate: int
    """``POOL_RATE``: each block earns the reward pool divided by this number."""
    bond_min_wei: int
    """``BOND_MIN``: minimum bond of a miner."""
    bond_per_weight_wei: int
    """``BOND_PER_WEIGHT``: wei of bond that cover one fuel of weight."""
    bond_per_capacity_wei: int
    """``BOND_PER_CAPACITY``: wei of bond that cover one fuel of capacity per epoch."""
    floor_min_wei: int
    """``FLOOR_MIN``: lowest floor price, in wei per fuel."""
    miners_max: int
    """``MAX_MINERS``: maximum number of registered miners."""

    def __post_init__(self) -> None:
        for field in fields(self):
            _require_range(field.name, getattr(self, field.name), *_BOUNDS[field.name])
        if self.win_numerator > self.win_denominator:
            raise InvalidParameters(
                f"win_numerator: {self.win_numerator} is above win_denominator {self.win_denominator}:"
                " more than one winner per slot is expected"
            )
        if self.leak_epochs > self.window_epochs:
            raise InvalidParameters(
                f"leak_epochs: {self.leak_epochs} is above window_epochs {self.window_epochs}: a bond would"
                " be free before its owner's votes stop counting"
            )

    @property
    def unbonding_epochs(self) -> int:
        """Epochs for which a bond stays locked and slashable after ``unbond`` (protocol 5.1)."""
        return unbonding_epochs(self.window_epochs)

    def numbers(self) -> tuple[int, ...]:
        """Return all values in declaration order, which the genesis hash also uses."""
        return tuple(asdict(self).values())


MAINNET_GRANT_FUEL: Final = 2 * 10**18
"""Grant of each of the main network's ten founders, in fuel (protocol 9)."""


def mainnet_parameters(
    *,
    bond_min_wei: int = 50_000 * NOR,
    bond_per_weight_wei: int = 200_000,
    bond_per_capacity_wei: int = 150_000_000,
    floor_min_wei: int = 100_000,
) -> ChainParameters:
    """Return the main network's parameters. The four amounts depend on each other (protocol 9).

    Raises
    ------
    InvalidParameters
        If a value is out of bounds.
    """
    return ChainParameters(
        slot_seconds=2,
        win_numerator=1,
        win_denominator=3,
        epoch_slots=1024,
        window_epochs=384,
        leak_epochs=96,
        grant_epochs=4096,
        unit_fuel_max=2 * 10**10,
        input_bytes_max=256 << 10,
        verify_share_percent=10,
        challenge_blocks=14_400,
        data_blocks=7_200,
        audit_blocks=600,
        close_blocks=1_200,
        court_blocks=600,
        cases_max=8,
        jail_epochs=384,
        pool_rate=65_536,
        bond_min_wei=bond_min_wei,
        bond_per_weight_wei=bond_per_weight_wei,
        bond_per_capacity_wei=bond_per_capacity_wei,
        floor_min_wei=floor_min_wei,
        **_SAME_EVERYWHERE,
    )


_SAME_EVERYWHERE: Final = {
    "memory_bytes_max": 1 << 30,
    "stack_max": 65_535,
    "table_max": 1_000_000,
    "program_bytes_max": 4 << 20,
    "output_bytes_max": 64 << 20,
    "fee_basis_points": 500,
    "miners_max": 65_536,
}

_COUNT: Final = (1, 2**32)
_BLOCKS: Final = (1, 2**32)
_BYTES: Final = (1, 2**32)
_AMOUNT: Final = (1, UINT256_MAX)
_BOUNDS: Final[dict[str, tuple[int, int]]] = {
    "slot_seconds": (1, 3_600),
    "win_numerator": (1, 2**16),
    "win_denominator": (1, 2**16),
    "epoch_slots": (EPOCH_SLOTS_MIN, 2**16),
    "window_epochs": (1, 2**16),
    "leak_epochs": (1, 2**16),
    "grant_epochs": (0, 2**32),
    "unit_fuel_max": (1, FUEL_MAX),
    "input_bytes_max": _BYTES,
    "verify_share_percent": (1, WHOLE_PERCENT),
    "memory_bytes_max": _BYTES,
    "stack_max": _COUNT,
    "table_max": _COUNT,
    "program_bytes_max": _BYTES,
    "output_bytes_max": _BYTES,
    "challenge_blocks": _BLOCKS,
    "data_blocks": _BLOCKS,
    "audit_blocks": _BLOCKS,
    "close_blocks": _BLOCKS,
    "court_blocks": _BLOCKS,
    "cases_max": (1, 2**16),
    "jail_epochs": (1, 2**32),
    "fee_basis_points": (1, BASIS_POINTS),
    "pool_rate": (1, 2**64),
    "bond_min_wei": _AMOUNT,
    "bond_per_weight_wei": _AMOUNT,
    "bond_per_capacity_wei": _AMOUNT,
    "floor_min_wei": (FLOOR_MIN_LEAST_WEI, UINT256_MAX),
    "miners_max": (1, 65_536),
}


_SANDBOX: Final = "the sandbox has this limit on every chain"
_COURT: Final = "neither audits nor the court use it"
_WITHOUT_EFFECT: Final[dict[str, tuple[tuple[int, ...], str]]] = {
    "memory_bytes_max": ((_SAME_EVERYWHERE["memory_bytes_max"],), _SANDBOX),
    "stack_max": ((_SAME_EVERYWHERE["stack_max"],), _SANDBOX),
    "table_max": ((_SAME_EVERYWHERE["table_max"],), _SANDBOX),
    "output_bytes_max": ((_SAME_EVERYWHERE["output_bytes_max"],), _SANDBOX),
    "data_blocks": ((64, 7_200), _COURT),
    "audit_blocks": ((8, 600), _COURT),
    "cases_max": ((4, 8), _COURT),
}
"""Parameters that no rule reads, each with its allowed values (devnet and mainnet) and the reason."""


def check_effects(parameters: ChainParameters) -> None:
    """Raise `InvalidParameters` if a parameter that no rule reads has a non-standard value."""
    for name, (allowed, reason) in _WITHOUT_EFFECT.items():
        value = getattr(parameters, name)
        if value not in allowed:
            choices = " or ".join(map(str, allowed))
            raise InvalidParameters(f"{name}: {value} would have no effect: write {choices}; {reason}")
    if DEVNET.court_blocks != parameters.court_blocks < COURT_BLOCKS_MIN:
        raise InvalidParameters(
            f"court_blocks: {parameters.court_blocks} would have no effect: write {COURT_BLOCKS_MIN} or more;"
            " no phase of a case is shorter"
        )


def _require_range(name: str, value: object, least: int, most: int) -> None:
    if type(value) is not int:
        raise InvalidParameters(f"{name}: {value!r} is not an integer")
    if not least <= value <= most:
        shown = (
            f"{value} ({format_amount(value)})"
            if name.endswith("_wei") and 0 <= value <= UINT256_MAX
            else value
        )
        raise InvalidParameters(f"{name}: {shown} is not between {least} and {most}")


DEVNET_GRANT_FUEL: Final = 2 * 10**11
"""Grant of each miner of a development network, in fuel."""

DEVNET: Final = ChainParameters(
    slot_seconds=1,
    win_numerator=2,
    win_denominator=3,
    epoch_slots=16,
    window_epochs=64,
    leak_epochs=64,
    grant_epochs=0,
    # 0.1 to 0.2 s of plain Python (`docs/benchmarks/planning.md`), the length of a typical unit.
    unit_fuel_max=4 * 10**9,
    input_bytes_max=256 << 10,
    verify_share_percent=5,
    challenge_blocks=4,
    data_blocks=64,
    audit_blocks=8,
    close_blocks=4,
    court_blocks=16,
    cases_max=4,
    jail_epochs=32,
    pool_rate=64,
    # The minimum bond covers 0.4 of a grant, so none of four miners exceeds a third: 1.4 / 4.4.
    bond_min_wei=4_000 * NOR,
    bond_per_weight_wei=4_000 * NOR * 10 // (4 * DEVNET_GRANT_FUEL),
    bond_per_capacity_wei=10**10,
    floor_min_wei=10**6,
    **_SAME_EVERYWHERE,
)
"""Parameters of a development network (protocol 9)."""
