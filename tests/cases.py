"""The size of randomised tests."""

import os

CASES = int(os.environ.get("NORIA_CASES", "1"))
"""Multiplies the number of random examples or rounds. `make soak` raises it; the Rust tests read it too."""


def costly_cases(count: int) -> int:
    """Return the number of examples for a test in which each takes seconds. CI runs half, rounded up."""
    return (count + 1) // 2 if CASES == 1 else count * CASES
