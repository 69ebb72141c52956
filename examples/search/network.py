"""A small neural network in plain Python, and its evaluation for given hyper-parameters.

`evaluate` is the task sent to miners. It trains a network on some samples and counts its correct predictions
on the others.
"""

from collections.abc import Sequence
from math import exp, tanh
from operator import mul
from random import Random
from typing import NamedTuple

Sample = tuple[tuple[float, ...], int]
"""Standardised features, each between about -3 and 3, and the class label."""


class Hyperparameters(NamedTuple):
    """Hidden layer size, learning rate, its decay factor per epoch (`cooling`), and weight decay."""

    hidden: int
    rate: float
    cooling: float
    decay: float


class Split(NamedTuple):
    """Indices of the training and test samples, the number of epochs and the random seed."""

    training: tuple[int, ...]
    testing: tuple[int, ...]
    epochs: int
    seed: int


class Score(NamedTuple):
    """Correct predictions, test samples, and the mean probability given to wrong classes (`doubt`)."""

    right: int
    tried: int
    doubt: float


def evaluate(samples: Sequence[Sample], choice: Hyperparameters, split: Split) -> Score:
    """The task: train a network on some samples, and test it on others."""
    classes = 1 + max(label for _, label in samples)
    # All randomness comes from the seed, so the task is deterministic.
    rng = Random(split.seed)
    inner = _layer(rng, choice.hidden, len(samples[0][0]))
    outer = _layer(rng, classes, choice.hidden)
    training, rate = [samples[number] for number in split.training], choice.rate
    for _ in range(split.epochs):
        rng.shuffle(training)
        for values, label in training:
            _learn(inner, outer, values, label, rate, rate * choice.decay)
        rate *= choice.cooling
    right, doubt = 0, 0.0
    for number in split.testing:
        values, label = samples[number]
        probabilities = _softmax(outer, _activations(inner, values))
        right += max(range(classes), key=probabilities.__getitem__) == label
        doubt += 1.0 - probabilities[label]
    return Score(right, len(split.testing), doubt / len(split.testing))


def _layer(rng: Random, outputs: int, inputs: int) -> list[list[float]]:
    """Return small random weights; the last of each row is the bias."""
    return [[rng.gauss(0.0, (inputs + 1) ** -0.5) for _ in range(inputs + 1)] for _ in range(outputs)]


def _activations(inner: list[list[float]], values: tuple[float, ...]) -> list[float]:
    return [tanh(row[-1] + sum(map(mul, row, values))) for row in inner]


def _softmax(outer: list[list[float]], activations: list[float]) -> list[float]:
    """Return the class probabilities (softmax)."""
    logits = [row[-1] + sum(map(mul, row, activations)) for row in outer]
    top = max(logits)
    likely = [exp(power - top) for power in logits]
    total = sum(likely)
    return [each / total for each in likely]


def _learn(
    inner: list[list[float]],
    outer: list[list[float]],
    values: tuple[float, ...],
    label: int,
    rate: float,
    decay: float,
) -> None:
    """Take one gradient descent step (backpropagation)."""
    activations = _activations(inner, values)
    errors = _softmax(outer, activations)
    errors[label] -= 1.0
    back = [0.0] * len(activations)
    keep = 1.0 - decay
    for row, error in zip(outer, errors, strict=True):
        step = rate * error
        for i, active in enumerate(activations):
            back[i] += error * row[i]
            row[i] = keep * row[i] - step * active
        row[-1] -= step
    for i, row in enumerate(inner):
        step = rate * back[i] * (1.0 - activations[i] ** 2)
        bias = row[-1] - step
        row[:] = [keep * weight - step * value for weight, value in zip(row, values, strict=False)]
        row.append(bias)
