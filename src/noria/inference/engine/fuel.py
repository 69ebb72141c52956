"""Upper bounds for a unit's fuel: the exact price of its steps, plus an allowance for the guest's code."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from noria.inference.engine.formats import Guidance, Request
from noria.inference.engine.tokeniser import Tokeniser

StepFuel = Callable[[int, int, int], int]
"""The price of `model_step`, from the context's previous length, ``n`` and ``last``."""

CHECK_BATCH: Final = 512
"""The number of known tokens that the guest scores in one step."""
GUIDED_BATCH: Final = 64

UNIT_FUEL: Final = 120_000
PROMPT_TOKEN_FUEL: Final = 700
ANSWER_TOKEN_FUEL: Final = 400_000
STOP_BYTE_FUEL: Final = 450
"""For each byte of a stop string, and for comparing one byte of the answer with one stop string."""

GUIDED_TOKEN_FUEL: Final = 400_000
RANKING_FUEL: Final = 500
"""For each token of the vocabulary, at each position of a guided answer."""
GRAMMAR_BYTE_FUEL: Final = 130
"""The same for each byte of the vocabulary, if the answer has a grammar."""
STATE_FUEL: Final = 10_000
EDGE_FUEL: Final = 2_000


def step_fuel(price: StepFuel, prompt: int, known: int, new: int, batch: int = CHECK_BATCH) -> int:
    """Return the fuel of the steps that check ``known`` tokens and then write ``new`` ones."""
    fuel = length = 0
    for start in range(0, known, batch):
        scored = min(batch, known - start)
        added = prompt + start + scored - 1 - length
        fuel += price(length, added, scored)
        length += added
    if new:
        fuel += price(length, prompt + known - length, 1)
    if new > 1:
        # The price is linear in the context's length, so the other steps form an arithmetic series.
        fuel += (new - 1) * (price(prompt + known, 1, 1) + price(prompt + known + new - 2, 1, 1)) // 2
    return fuel


def fuel_bound(price: StepFuel, request: Request, known: int, new: int, text_bytes: int) -> int:
    """Return the most fuel for ``known`` and ``new`` tokens that have ``text_bytes`` bytes in total.

    A guided request also needs `guidance_fuel`.
    """
    return (
        step_fuel(price, len(request.prompt), known, new, GUIDED_BATCH if request.guidance else CHECK_BATCH)
        + UNIT_FUEL
        + PROMPT_TOKEN_FUEL * len(request.prompt)
        + ANSWER_TOKEN_FUEL * (known + new)
        + STOP_BYTE_FUEL * sum(len(stop) + text_bytes for stop in request.stops)
    )


def guidance_fuel(guidance: Guidance, tokeniser: Tokeniser, tokens: int) -> int:
    """Return the most fuel for guiding this many known and new tokens."""
    position = GUIDED_TOKEN_FUEL + RANKING_FUEL * len(tokeniser.texts)
    once = tokeniser.blob_bytes
    if grammar := guidance.grammar:
        position += GRAMMAR_BYTE_FUEL * tokeniser.text_bytes
        once += STATE_FUEL * grammar.states + EDGE_FUEL * len(grammar.edges)
    return once + position * tokens
