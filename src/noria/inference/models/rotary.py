"""The rotary scaling of Llama 3.1 and 3.2, in decimals: a C library's last bits would change ids."""

from __future__ import annotations

from decimal import ROUND_HALF_EVEN, Context, Decimal, localcontext
from typing import Annotated, Final

import msgspec

_TURN: Final = Decimal("6.283185307179586476925286766559")
_PAIRS_MAX: Final = 1024
"""Bounds the work. The engine refuses such a head later."""

_Bound = Annotated[float, msgspec.Meta(gt=0, le=1e12)]


class LlamaScaling(msgspec.Struct):
    """The parameters of the rotary type ``llama3``."""

    factor: Annotated[float, msgspec.Meta(ge=1, le=1e6)]
    low_freq_factor: _Bound
    high_freq_factor: _Bound
    original_max_position_embeddings: _Bound

    def divisors(self, base: float, pairs: int) -> tuple[float, ...]:
        """Return 1 for pairs that turn often in the original context, and up to `factor` for slower ones."""
        with localcontext(Context(prec=30, rounding=ROUND_HALF_EVEN)):
            factor, low, high, context = map(Decimal, msgspec.structs.astuple(self))
            logarithm = Decimal(base).ln()
            divisors = []
            for pair in range(min(pairs, _PAIRS_MAX)):
                turns = context / _TURN / (logarithm * pair / pairs).exp()
                kept = 0 if turns <= low else 1 if turns >= high else (turns - low) / (high - low)
                divisors.append(float(factor / (1 + kept * (factor - 1))))
        return tuple(divisors)
