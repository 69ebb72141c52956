"""Which of an approval's questions are tried on the sample."""

from __future__ import annotations

import itertools
import math
from collections.abc import Mapping, Sequence
from typing import Any, Final

COMBINATIONS_MAX: Final = 32
"""A trial takes up to a few seconds, and a person must read its result."""


def count_questions(choices: Mapping[str, Sequence[Any]]) -> int:
    """Return the number of combinations of the listed values."""
    return math.prod(map(len, choices.values()))


def plan_trials(choices: Mapping[str, Sequence[Any]]) -> list[dict[str, Any]]:
    """Return every combination if there are few, and otherwise the fewest that hold each value."""
    if count_questions(choices) <= COMBINATIONS_MAX:
        return [dict(zip(choices, values, strict=True)) for values in itertools.product(*choices.values())]
    longest = max(map(len, choices.values()))
    return [{name: values[step % len(values)] for name, values in choices.items()} for step in range(longest)]
