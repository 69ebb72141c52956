"""Search for good hyper-parameters of a small neural network, one task per training run.

    python -m examples.search.search
    python -m examples.search.search --local --trials 100

The example uses random search with cross-validation. The network classifies 178 wines into three classes from
thirteen measurements.
"""

import argparse
import csv
import math
import sys
import time
from collections.abc import Sequence
from concurrent.futures import Executor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random

from examples.options import add_options, function_executor, stop_on_errors
from examples.search.network import Hyperparameters, Sample, Score, Split, evaluate

WINES = Path(__file__).resolve().parent / "wine.csv"
HOLDOUT_DIVISOR = 5
"""One fifth of the samples is held out for the final test."""
SHOWN = 10
SAMPLES_MAX = 20_000


class BadTable(ValueError):
    """The file is not a valid table of samples."""


@dataclass(frozen=True, slots=True)
class Trial:
    """The result for one set of hyper-parameters: the accuracy on each fold, and the mean `doubt`."""

    choice: Hyperparameters
    accuracies: tuple[float, ...]
    doubt: float

    @property
    def mean(self) -> float:
        return sum(self.accuracies) / len(self.accuracies)

    @property
    def deviation(self) -> float:
        return math.sqrt(sum((share - self.mean) ** 2 for share in self.accuracies) / len(self.accuracies))


def read_table(path: Path) -> tuple[Sample, ...]:
    """Read samples from a CSV file with a header. The last column is the class, counted from 0.

    Features are scaled to mean 0 and standard deviation 1.

    Raises
    ------
    BadTable
        If there are too few or too many samples, or a line is malformed.
    """
    with path.open(newline="") as stream:
        rows = list(csv.reader(stream))[1:]
    if not 10 <= len(rows) <= SAMPLES_MAX:
        raise BadTable(f"{path.name} has {len(rows)} samples: 10 to {SAMPLES_MAX} are needed")
    samples = []
    for line, row in enumerate(rows, start=2):
        try:
            values, label = [float(text) for text in row[:-1]], int(row[-1])
        except (ValueError, IndexError):
            raise BadTable(
                f"{path.name}: line {line} must contain only numbers and end with an integer class"
            ) from None
        if not values or len(values) != len(rows[0]) - 1 or not all(map(math.isfinite, values)):
            raise BadTable(f"{path.name}: line {line} must have {len(rows[0]) - 1} measurements and a class")
        if not 0 <= label < 100:
            raise BadTable(f"{path.name}: line {line} has class {label}: classes must be from 0 to 99")
        samples.append((values, label))
    columns = list(zip(*(values for values, _ in samples), strict=True))
    means = [sum(column) / len(column) for column in columns]
    deviations = [
        math.sqrt(sum((value - mean) ** 2 for value in column) / len(column)) or 1.0
        for column, mean in zip(columns, means, strict=True)
    ]
    return tuple(
        (tuple((v - m) / d for v, m, d in zip(values, means, deviations, strict=True)), label)
        for values, label in samples
    )


def choices(count: int, seed: int) -> list[Hyperparameters]:
    """Draw random hyper-parameters. This beats a grid because few matter (Bergstra and Bengio 2012)."""
    rng = Random(seed)
    return [
        Hyperparameters(
            hidden=rng.choice((2, 3, 4, 6)),
            rate=_rounded(10 ** rng.uniform(-2.5, 0)),
            cooling=_rounded(rng.uniform(0.5, 1)),
            decay=_rounded(10 ** rng.uniform(-5, -1)),
        )
        for _ in range(count)
    ]


def search(
    samples: Sequence[Sample],
    drawn: Sequence[Hyperparameters],
    executor: Executor,
    *,
    parts: int,
    epochs: int,
    seed: int,
) -> tuple[list[Trial], Score]:
    """Run all trials. Return them, best first, and the best one's score on the held-out samples."""
    order = list(range(len(samples)))
    Random(seed).shuffle(order)
    held, known = order[: len(order) // HOLDOUT_DIVISOR], order[len(order) // HOLDOUT_DIVISOR :]
    splits = [
        Split(
            training=tuple(number for i, number in enumerate(known) if i % parts != part),
            testing=tuple(known[part::parts]),
            epochs=epochs,
            seed=seed,
        )
        for part in range(parts)
    ]
    task = partial(evaluate, samples)
    tasks = [(choice, split) for choice in drawn for split in splits]
    scores = list(executor.map(task, *zip(*tasks, strict=True)))
    trials = []
    for i, choice in enumerate(drawn):
        own = scores[i * parts : (i + 1) * parts]
        accuracies = tuple(score.right / score.tried for score in own)
        trials.append(Trial(choice, accuracies, sum(score.doubt for score in own) / parts))
    trials.sort(key=lambda trial: (-trial.mean, trial.doubt))
    final = Split(tuple(known), tuple(held), epochs, seed)
    return trials, executor.submit(task, trials[0].choice, final).result()


def _rounded(value: float) -> float:
    return float(f"{value:.3g}")


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="search", description="Find good hyper-parameters of a network.")
    parser.add_argument("--trials", type=int, default=40, help="parameter sets to try (default: 40)")
    parser.add_argument("--parts", type=int, default=5, help="cross-validation folds (default: 5)")
    parser.add_argument("--epochs", type=int, default=8, help="epochs per training run (default: 8)")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--data", type=Path, default=WINES, help="numeric CSV file with the class last")
    parser.add_argument("--output", type=Path, help="write all trials to this CSV file")
    add_options(parser)
    options = parser.parse_args(arguments)
    for name, minimum, maximum in (("trials", 1, 10_000), ("parts", 2, 8), ("epochs", 1, 1000)):
        if not minimum <= getattr(options, name) <= maximum:
            parser.error(f"--{name} must be from {minimum} to {maximum}")
    samples = read_table(options.data)
    drawn = choices(options.trials, options.seed)
    began = time.monotonic()
    with function_executor(options) as executor:
        trials, final = search(
            samples, drawn, executor, parts=options.parts, epochs=options.epochs, seed=options.seed
        )
    print(f"{'right':>7} {'±':>6} {'doubt':>6}   {'hidden':>6} {'rate':>8} {'cooling':>8} {'decay':>9}")
    for trial in trials[:SHOWN]:
        choice = trial.choice
        print(
            f"{100 * trial.mean:>6.1f}% {100 * trial.deviation:>5.1f}% {trial.doubt:>6.3f}   "
            f"{choice.hidden:>6} {choice.rate:>8g} {choice.cooling:>8g} {choice.decay:>9g}"
        )
    best = trials[0].choice
    print(f"best: hidden {best.hidden}, rate {best.rate:g}, cooling {best.cooling:g}, decay {best.decay:g}")
    wrong = final.tried - final.right
    print(f"on {final.tried} held-out samples: {final.right} right, {wrong} wrong")
    print(f"{len(trials) * options.parts + 1} training runs in {time.monotonic() - began:.1f} s")
    if options.output is not None:
        with options.output.open("w", newline="") as stream:
            writer = csv.writer(stream)
            writer.writerow(("hidden", "rate", "cooling", "decay", "right", "deviation", "doubt"))
            for t in trials:
                c = t.choice
                writer.writerow((c.hidden, c.rate, c.cooling, c.decay, t.mean, t.deviation, t.doubt))


if __name__ == "__main__":
    with stop_on_errors(BadTable):
        main(sys.argv[1:])
