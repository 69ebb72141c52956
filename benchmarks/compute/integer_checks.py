"""The fuel that the patches of python-science, above all the integer checks, add to a unit.

python -m benchmarks.compute.integer_checks [--record]

Each workload runs once with the patches and once without. Fuel is deterministic, so the figures hold on every
machine. The last three rows are the worst known cases, and have the same target as the others.
"""

from __future__ import annotations

import argparse
from collections.abc import Callable
from typing import Any, Final
from unittest import mock

from benchmarks.compute.science import KERNELS, kernel
from benchmarks.report import publish
from benchmarks.targets import Row, target_table, verdict
from noria._core import Sandbox
from noria.functions import captured as functions
from noria.work.folders import compiled_folder
from noria.work.runtimes import SCIENCE, RuntimeProblem, installed

PERCENT_MAX: Final = 5


def trivial() -> int:
    return 1


def fit() -> float:
    from sklearn.datasets import load_digits
    from sklearn.svm import SVC

    images, digits = load_digits(return_X_y=True)
    return SVC(gamma=0.003).fit(images[360:], digits[360:]).score(images[:360], digits[:360])


def small_arrays() -> float:
    from scipy.integrate import solve_ivp

    return solve_ivp(lambda _, y: -y[::-1] * y, (0, 50), [1.0, 2.0, 3.0, 4.0], rtol=1e-9).y[0, -1]


def positions() -> int:
    import numpy as np

    ranks = np.arange(100_000).argsort()
    return sum(int((ranks * factor).sum()) for factor in range(20))


def indexing() -> float:
    import numpy as np

    values, indices = np.ones(100_000), np.arange(100_000)
    return sum(values[indices][0] for _ in range(50))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="no effect: fuel needs only one run")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    options = parser.parse_args()
    try:
        runtime = installed(SCIENCE)
    except RuntimeProblem as problem:
        print(f"skipped: {problem}")
        return
    sandbox = Sandbox(compiled_folder())
    program = sandbox.load_cached(runtime.program_id) or sandbox.load(runtime.path.read_bytes())

    def millions(function: Callable[..., Any], arguments: tuple[Any, ...]) -> float:
        outcome = program.run(functions.capture(function, functions.SCIENCE).call(arguments).archive, 10**12)
        functions.decode_result(outcome.output)
        return outcome.fuel / 1e6

    def row(name: str, function: Callable[..., Any], *arguments: Any) -> Row:
        ours = millions(function, arguments)
        with mock.patch.object(functions, "patch_steps", tuple):
            plain = millions(function, arguments)
        more = 100 * (ours / plain - 1)
        cells = f"{ours:,.1f} M", "no patches", f"{plain:,.1f} M", f"{more:+.1f} %"
        return Row(name, *cells, f"≤ {PERCENT_MAX} %", more <= PERCENT_MAX)

    rows = [
        row("a trivial unit", trivial),
        *(row(name, kernel, *arguments) for name, *arguments, _ in KERNELS),
        row("one fit of the grid search", fit),
        row("`solve_ivp`, 4 variables", small_arrays),
        row("products of 100,000 positions", positions),
        row("indexing with 100,000 64-bit integers", indexing),
    ]
    publish("integer_checks", [target_table("Fuel", rows)], [verdict(rows)], record=options.record)


if __name__ == "__main__":
    main()
