"""NumPy, pandas, SciPy and scikit-learn give the native results on inputs whose counts overflow 32 bits."""

import pytest

from tests.science.large_inputs import CALLS, agree, evaluate
from tests.science.units import run


@pytest.mark.sampled(3)
@pytest.mark.slow
@pytest.mark.parametrize("library", CALLS)
def test_results_equal_the_native_ones(program, library):
    native, sandboxed = evaluate(CALLS[library]), run(program, evaluate, CALLS[library])
    pairs = {call: (native[call], sandboxed[call]) for call in CALLS[library]}
    assert {call: pair for call, pair in pairs.items() if not agree(*pair)} == {}
