"""What a cartel gains by publishing late.

``python -m tests.consensus.simulations.late_blocks`` prints the table.

In each slot the cartel wins with probability a, and the honest miners add a block with probability h.
Messages take less than a slot, and the cartel wins every tie. Its lead is then a random walk.
"""

import functools
import itertools
import math
from collections.abc import Iterator

import numpy as np

from noria.execution.spec.parameters import ChainParameters, mainnet_parameters
from noria.node.group.genesis import PARAMETERS as GROUP

MAIN = mainnet_parameters()
WEIGHTS = (0.2, 0.25, 0.3, 1 / 3)
LEAD_MAX = 600
SAMPLES = 100_000
FORK_DEPTH_MAX = 60
SEATS, QUORUM = 127, 64


def rates(parameters: ChainParameters, weight: float) -> tuple[float, float]:
    """Return a and h. One key is best for the cartel, and many small miners are worst for the others."""
    winners = parameters.win_numerator / parameters.win_denominator
    return winners * weight, 1 - math.exp(-winners * (1 - weight))


def share_max(parameters: ChainParameters, weight: float) -> float:
    """Return a / h: the chain grows by at least h per slot, and at most a of that is the cartel's."""
    own, honest = rates(parameters, weight)
    return own / honest


def _prepared_lead(parameters: ChainParameters, weight: float) -> tuple[float, np.ndarray]:
    """Return the chance ever to gain one block, and the distribution of the lead at a given moment."""
    own, honest = rates(parameters, weight)
    gain = own * (1 - honest) / (honest * (1 - own))
    return gain, (1 - gain) * gain ** np.arange(LEAD_MAX)


def reversals(parameters: ChainParameters, weight: float) -> Iterator[float]:
    """Yield the chance to revert the next 1, 2, 3… honest blocks after a given moment."""
    own, honest = rates(parameters, weight)
    gain, blocks = _prepared_lead(parameters, weight)
    # The cartel's wins before the next honest block's slot are geometric. It can also win that slot.
    first = own * (1 - honest) / (own + honest - own * honest)
    meanwhile = np.convolve((1 - first) * first ** np.arange(40), [1 - own, own])
    for depth in itertools.count(1):
        blocks = np.convolve(blocks, meanwhile)[:LEAD_MAX]
        yield float(blocks @ gain ** np.maximum(depth - np.arange(LEAD_MAX), 0))


def reversal(parameters: ChainParameters, weight: float, depth: int) -> float:
    return next(itertools.islice(reversals(parameters, weight), depth - 1, None))


def safe_depth(parameters: ChainParameters, weight: float, risk: float) -> int:
    return next(depth for depth, chance in enumerate(reversals(parameters, weight), 1) if chance < risk)


def race_to_the_vote(parameters: ChainParameters, weight: float) -> float:
    """Return the chance that a fork from before an epoch's start is ahead at the epoch's vote."""
    own, honest = rates(parameters, weight)
    _, lead = _prepared_lead(parameters, weight)
    slots = parameters.epoch_slots // 4 + 1
    for _ in range(slots):
        lead = np.convolve(
            lead, [honest * (1 - own), 1 - own - honest + 2 * own * honest, own * (1 - honest)]
        )
    return float(lead[slots + 1 :].sum())


def missed_turn(parameters: ChainParameters, weight: float) -> float:
    """Return the chance that a cartel wins no slot between an epoch's start and the next epoch's vote."""
    own, _ = rates(parameters, weight)
    return (1 - own) ** (parameters.epoch_slots + parameters.epoch_slots // 4)


@functools.cache
def seed_choices(weight: float) -> np.ndarray:
    """Sample the number of seeds: any k of the wins during the last k honest blocks can replace these.

    This estimates from below, because a fork could also catch up after the seed's block.
    """
    own, honest = rates(MAIN, weight)
    dice = np.random.default_rng(1)
    log_factorial = np.array([math.lgamma(count + 1) for count in range(1000)])
    won = np.zeros(SAMPLES, int)
    choices = np.ones(SAMPLES)
    for depth in range(1, FORK_DEPTH_MAX + 1):
        won += dice.binomial(dice.geometric(honest, SAMPLES) - (depth == 1), own)
        enough = won[won >= depth]
        choices[won >= depth] += np.exp(
            log_factorial[enough] - log_factorial[depth] - log_factorial[enough - depth]
        )
    # No cartel evaluates more seeds than this in the time that it has.
    return np.minimum(np.rint(choices), 2**30)


def _binomial(count: int, chance: float) -> np.ndarray:
    distribution = np.ones(1)
    for _ in range(count):
        distribution = np.convolve(distribution, [1 - chance, chance])
    return distribution


def extra_wins(weight: float, choices: np.ndarray) -> float:
    """Return by which fraction the best of its seeds raises the cartel's wins in an epoch."""
    own, _ = rates(MAIN, weight)
    at_most = np.minimum(np.cumsum(_binomial(MAIN.epoch_slots, own)), 1)
    counts, times = np.unique(choices, return_counts=True)
    best = [(1 - at_most**count).sum() for count in counts]
    return float(np.average(best, weights=times)) / (own * MAIN.epoch_slots) - 1


def corrupt_jury(weight: float, choices: np.ndarray) -> float:
    """Return the chance that one of the seeds draws a corrupt jury, if capacity equals weight."""
    single = _binomial(SEATS, weight)[QUORUM:].sum()
    return float(-np.expm1(-single * choices).mean())


def _chance(value: float) -> str:
    return f"{100 * value:.2g} %" if value >= 0.001 else f"{value:.0e}".replace("e-0", "e-")


def _sampled(value: float) -> str:
    """Rare, huge choices dominate a small chance, and the samples miss them."""
    return _chance(value) if value > 1 / SAMPLES else f"< {_chance(1 / SAMPLES)}"


def table() -> str:
    choices = {weight: seed_choices(weight) for weight in WEIGHTS}
    rows = {
        "main network: highest share of blocks, a/h": lambda w: _chance(share_max(MAIN, w)),
        **{f"R({k})": lambda w, k=k: _chance(reversal(MAIN, w, k)) for k in (2, 4, 10, 25, 64, 104)},
        "first k with R(k) < 10⁻³": lambda w: safe_depth(MAIN, w, 1e-3),
        "first k with R(k) < 2⁻³⁰": lambda w: safe_depth(MAIN, w, 2**-30),
        "seeds to choose from, in one draw of 100": lambda w: (
            f"{float(f'{np.quantile(choices[w], 0.99):.1g}'):,.0f}"
        ),
        "further wins from choosing an epoch's seed": lambda w: _chance(extra_wins(w, choices[w])),
        "corrupt jury among these seeds": lambda w: _sampled(corrupt_jury(w, choices[w])),
        "a fork can split an epoch's vote": lambda w: _chance(race_to_the_vote(MAIN, w)),
        "group: highest share of blocks, a/h": lambda w: _chance(share_max(GROUP, w)),
        **{f"group: R({k})": lambda w, k=k: _chance(reversal(GROUP, w, k)) for k in (4, 6, 32)},
        "group: a fork can split an epoch's vote": lambda w: _chance(race_to_the_vote(GROUP, w)),
        "group: no block to split the next vote": lambda w: _chance(missed_turn(GROUP, w)),
    }
    lines = ["| cartel's weight | 20 % | 25 % | 30 % | a third |", "|---|---:|---:|---:|---:|"]
    lines += [f"| {name} | {' | '.join(str(cell(w)) for w in WEIGHTS)} |" for name, cell in rows.items()]
    return "\n".join(lines)


if __name__ == "__main__":
    print(table())
