"""The error for a paid answer that is invalid, with advice that fits the request."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from noria.inference.engine.answer import Answer
from noria.inference.gateway.errors import ApiError
from noria.inference.structured.errors import USUAL_ADVICE, InvalidAnswer

LOOP_TOKENS_MIN: Final = 24
LOOP_PERIOD_MAX: Final = 64
LOOP_ROUNDS_MIN: Final = 3


def refusal(error: InvalidAnswer, answer: Answer) -> ApiError:
    """Return the error with status 422."""
    code = "incomplete_answer" if error.is_cut else "malformed_answer"
    failure = ApiError(422, code, f"{error}: {_advice(error, answer)}")
    failure.is_paid = True
    failure.summary = error.summary
    if fault := error.fault:
        failure.details = {"path": fault.field, "keyword": fault.keyword, "tool": error.tool}
    return failure


def _advice(error: InvalidAnswer, answer: Answer) -> str:
    request = answer.request
    if error.is_too_slow:
        return "simplify the schema's patterns and references"
    if error.is_cut and (error.fault is None or error.fault.is_unfinished):
        if answer.finish_reason == "stop":
            return "a stop string ended it, so change `stop`"
        if _ends_in_loop(answer.tokens):
            return (
                "the model repeats itself, so change the prompt, "
                "or set `frequency_penalty`, `maxLength` or `maxItems`"
            )
        if answer.model.could_write_more(request):
            return "raise `max_tokens`, or ask for less"
        return "the context or the miners' fuel limit allows no more, so shorten the prompt or ask for less"
    advice = error.fault.advice if error.fault else USUAL_ADVICE
    has_choice = request.guidance is None or request.guidance.top_k > 1
    if request.temperature_thousandths and request.top_p_thousandths and has_choice:
        return f"{advice}, or try another seed"
    return advice


def _ends_in_loop(tokens: Sequence[int]) -> bool:
    """Return whether the last tokens repeat one short sequence, often and long enough to rule out chance."""
    for period in range(1, LOOP_PERIOD_MAX + 1):
        length = max(LOOP_TOKENS_MIN, LOOP_ROUNDS_MIN * period)
        tail = tokens[-length:]
        if len(tail) == length and tail[period:] == tail[:-period]:
            return True
    return False
