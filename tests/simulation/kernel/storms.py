"""Random stories: drawing them from seeds, and shrinking one that fails."""

import random
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

from tests.simulation.kernel.client import Outcome, simulate


@dataclass(frozen=True)
class Scenario:
    """A family of stories. A story is a list of steps, which print as the code that creates them."""

    draw: Callable[[random.Random], list]
    """Draws the steps of a story."""
    play: Callable
    """``await play(world, steps)`` checks the invariants. It must accept a story that lacks any steps."""
    variants: dict[str, Callable[[], None]] = field(default_factory=dict)
    """Functions that break Noria's code on purpose, by name."""

    def steps(self, seed: int) -> list:
        return self.draw(random.Random(seed))

    def run(self, seed: int, steps: Sequence | None = None, variant: str | None = None) -> Outcome:
        """Run these steps, or else the seed's own. The seed also decides the delays."""
        steps = self.steps(seed) if steps is None else list(steps)
        return simulate(self.play, steps, seed=seed, variant=variant and self.variants[variant])


def shrink(scenario: Scenario, seed: int, steps: list, variant: str | None = None) -> tuple[list, Outcome]:
    """Leave out steps while the same invariant breaks, first by halves and at last one by one."""
    outcome = scenario.run(seed, steps, variant)
    length = max(1, len(steps) // 2)
    while outcome.invariant:
        before = len(steps)
        for start in reversed(range(0, len(steps), length)):
            shorter = steps[:start] + steps[start + length :]
            tried = scenario.run(seed, shorter, variant)
            if tried.invariant == outcome.invariant:
                steps, outcome = shorter, tried
        if length == 1 and len(steps) == before:
            break
        length = max(1, length // 2)
    return steps, outcome


def describe(seed: int, steps: Sequence, outcome: Outcome) -> str:
    """Return the trace, and below it the story as a test can record it."""
    return "\n".join([str(outcome), f"seed={seed}, steps=[", *(f"    {step!r}," for step in steps), "]"])


def first_failure(scenario: Scenario, seeds: Iterable[int], variant: str | None = None) -> int | None:
    return next((seed for seed in seeds if scenario.run(seed, variant=variant).invariant), None)


def assert_holds(scenario: Scenario, seeds: Iterable[int]) -> None:
    """Run the stories of some seeds, and fail with the shortest form of the first that breaks."""
    if (seed := first_failure(scenario, seeds)) is not None:
        raise AssertionError(describe(seed, *shrink(scenario, seed, scenario.steps(seed))))
