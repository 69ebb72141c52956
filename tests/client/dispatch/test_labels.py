"""A label is short, and making it runs none of the user's code."""

import numpy as np

from noria.client.dispatch.labels import call_label, chunk_label


def test_large_deep_and_foreign_values_are_shortened():
    class Loud(int):
        def __repr__(self):
            raise AssertionError

    loop = []
    loop.append(loop)
    assert call_label("f", [Loud(), 10**5000, loop, "x" * 99, np.float64(0.5), 6]) == (
        f"f(<Loud>, <int>, [[[…]]], '{'x' * 40}'…, 0.5, …)"
    )
    assert call_label("f", [], {"by": {"a": (1, None)}}) == "f(by={'a': (1, None)})"


def test_a_chunk_names_its_items():
    assert chunk_label("f", [(7,)], 3) == "item 3: f(7)"
    assert chunk_label("f", [(7,), (8,)], 3) == "items 3 to 4, first f(7)"
