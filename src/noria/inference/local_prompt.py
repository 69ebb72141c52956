"""A prompt as a unit for this machine's workers."""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import TypeAlias, TypedDict, Unpack

from noria.client.errors import failure
from noria.inference.engine.answer import Answer
from noria.inference.engine.formats import SALT_BYTES
from noria.inference.engine.language_model import LanguageModel
from noria.inference.engine.units import AnswerUnit
from noria.inference.models.builtin import resolve_model
from noria.inference.models.errors import UnknownModel
from noria.inference.models.store import ModelStore
from noria.work.runtimes import stderr_progress
from noria.work.units.receipts import Status
from noria.work.workers import Outcome

Prompt: TypeAlias = str | Sequence[tuple[str, str]]
"""A user's message, or pairs of role and content. A model without a chat template continues the text."""

_open = lru_cache(maxsize=2)(LanguageModel.open)
"""Building a tokeniser can take longer than a short answer."""


class Sampling(TypedDict, total=False):
    """The options of `LanguageModel.request` that users choose."""

    max_tokens: int | None
    seed: int
    temperature: float
    top_p: float
    stop: Sequence[str]


class LocalPrompt:
    """The unit that answers a prompt, and the answer so far.

    Raises
    ------
    ModelProblem
        If the model is neither installed nor built in, or its download fails.
    InvalidRequest
        If the prompt or an option is invalid.
    """

    def __init__(self, model: str, prompt: Prompt, **sampling: Unpack[Sampling]) -> None:
        store = ModelStore()
        try:
            self.installed = store.find(model)
        except UnknownModel:
            with stderr_progress() as progress:
                self.installed = resolve_model(model, store, progress=progress)
        opened = _open(self.installed)
        if isinstance(prompt, str) and not opened.has_chat:
            tokens = opened.text_prompt(prompt)
        else:
            messages = [("user", prompt)] if isinstance(prompt, str) else prompt
            tokens = opened.chat_prompt(messages, thinking=opened.always_thinks)
        # A local unit needs no secret salt, and without one its id is the same in every run.
        self.answer = Answer(opened, opened.request(tokens, salt=bytes(SALT_BYTES), **sampling))
        self.unit = AnswerUnit(self.answer)

    def conclude(self, outcome: Outcome) -> str:
        """Return the whole answer, or raise `UnitFailed`."""
        if outcome.status != Status.OK:
            name = self.installed.name
            raise failure(name, outcome.status, outcome.fuel, outcome.seconds, outcome.log, is_program=True)
        self.unit.finish(outcome.status, outcome.output, outcome.fuel)
        return self.answer.text
