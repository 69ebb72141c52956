"""What a client needs to order answers from a model: its tokeniser, its limits and its prices."""

from __future__ import annotations

import secrets
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from noria._core import FUEL_MAX, ModelPlan
from noria.inference.engine.answer import Answer
from noria.inference.engine.automaton import Automaton
from noria.inference.engine.chat import CallStyle, Message, Tool, conversation
from noria.inference.engine.chat_llama import LlamaChat
from noria.inference.engine.chatml import EMPTY_THOUGHT, ChatMl
from noria.inference.engine.errors import (
    InvalidOutput,
    InvalidRequest,
    InvalidTokeniser,
    NoChatTemplate,
    PromptTooLong,
    UnknownGuest,
)
from noria.inference.engine.formats import (
    BEST,
    RECORD,
    SALT_BYTES,
    STOP_BYTES_MAX,
    STOPS_MAX,
    VERDICT,
    Guidance,
    Request,
    decode_input,
)
from noria.inference.engine.fuel import StepFuel, fuel_bound, guidance_fuel
from noria.inference.engine.program import model_program
from noria.inference.engine.tokeniser import Tokeniser

if TYPE_CHECKING:
    from noria.inference.models.store import InstalledModel


@dataclass(frozen=True, slots=True)
class LanguageModel:
    """A client's view of a model, which makes prompts and requests.

    Invalid arguments raise `InvalidRequest`.
    """

    tokeniser: Tokeniser
    context_max: int
    price: StepFuel

    @classmethod
    def open(cls, installed: InstalledModel) -> LanguageModel:
        """Read a model's tokeniser and plan, or raise `InvalidTokeniser` or `UnknownGuest`."""
        blob = installed.tokeniser_path.read_bytes()
        size = installed.model_path.stat().st_size
        # With other code or another vocabulary, the client would reject the results of honest miners.
        if installed.module() != model_program(installed.model_id, size, installed.tokeniser_id, len(blob)):
            raise UnknownGuest(
                f"the model {installed.name} has a program that this version of Noria does not know: "
                "import it again with `noria model import`"
            )
        tokeniser = Tokeniser(blob)
        plan = ModelPlan(installed.model_path)
        if len(tokeniser.texts) != plan.vocabulary:
            raise InvalidTokeniser(
                f"it has {len(tokeniser.texts)} tokens and the model has {plan.vocabulary}"
            )
        return cls(tokeniser, plan.context_max, plan.fuel)

    @property
    def has_chat(self) -> bool:
        """Whether the model supports `chat_prompt`."""
        return bool(self.tokeniser.settings.chat or self.tokeniser.settings.llama_chat)

    @property
    def call_style(self) -> CallStyle:
        """How the model calls tools. Raises `NoChatTemplate` unless it `has_chat`."""
        return self._chat().call_style

    @property
    def can_think(self) -> bool:
        """Whether an answer can start with a thought between ``<think>`` and ``</think>``."""
        return (chat := self.tokeniser.settings.chat) is not None and chat.thinks != "never"

    @property
    def always_thinks(self) -> bool:
        """Whether the model was trained only with thoughts, so that callers should ask for one."""
        return (chat := self.tokeniser.settings.chat) is not None and chat.thinks == "always"

    def chat_prompt(
        self,
        messages: Sequence[Message | tuple[str, str]],
        tools: Sequence[Tool] = (),
        *,
        instruction: str = "",
        thinking: bool = False,
    ) -> list[int]:
        """Return the prompt for messages, or pairs of role and content. No text becomes a control token.

        ``instruction`` extends the system message. If the model `can_think`, the prompt ends before the
        thought with ``thinking``, and after an empty thought without it.
        """
        try:
            parts = self._chat().parts(conversation(messages), tools, instruction)
        except RecursionError:
            raise InvalidRequest("tools", "a tool's parameters are nested too deeply: flatten them") from None
        if self.can_think and not thinking:
            parts.append(EMPTY_THOUGHT)
        texts = [part for part in parts if isinstance(part, str)]
        self._refuse_huge(sum(len(_utf8("messages", text)) for text in texts), len(parts) - len(texts))
        encode = self.tokeniser.encode
        return [token for part in parts for token in (encode(part) if isinstance(part, str) else [part])]

    def text_prompt(self, text: str) -> list[int]:
        """Return the prompt for a raw completion. The text may name control tokens."""
        self._refuse_huge(len(_utf8("prompt", text)), 0)
        tokens = self.tokeniser.encode(text, control=True)
        start = self.tokeniser.settings.start
        return tokens if start is None or tokens[:1] == [start] else [start, *tokens]

    def request(
        self,
        prompt: Sequence[int],
        *,
        max_tokens: int | None = None,
        seed: int = 0,
        temperature: float = 1,
        top_p: float = 1,
        stop: Sequence[str] = (),
        ignore_end: bool = False,
        salt: bytes | None = None,
        presence_penalty: float = 0,
        frequency_penalty: float = 0,
        repetition_penalty: float = 1,
        top_k: int = BEST,
        grammar: Automaton | None = None,
    ) -> Request:
        """Return a request on which the guest cannot fail.

        ``max_tokens`` is lowered to what the context and a unit's fuel allow. With ``ignore_end``, the
        model's end tokens do not end the answer. The salt is random by default and does not affect the text.
        A penalty, ``top_k`` or a grammar gives the request `Guidance`, which needs the guided program.
        """
        self._check_prompt(prompt)
        for field, value, low, high in (
            ("temperature", temperature, 0, 2),
            ("top_p", top_p, 0, 1),
            ("seed", seed, -(2**63), 2**64 - 1),
            ("presence_penalty", presence_penalty, -2, 2),
            ("frequency_penalty", frequency_penalty, -2, 2),
            ("repetition_penalty", repetition_penalty, 0.001, 2),
            ("top_k", min(top_k, BEST), 1, BEST),
        ):
            if not low <= value <= high:
                raise InvalidRequest(field, f"`{field}` is out of range: choose from {low} to {high}")
        if max_tokens is not None and max_tokens < 1:
            raise InvalidRequest("max_tokens", "`max_tokens` is too low: choose at least 1")
        stops = tuple(_utf8("stop", text) for text in ([stop] if isinstance(stop, str) else stop) if text)
        if len(stops) > STOPS_MAX or any(len(text) > STOP_BYTES_MAX for text in stops):
            raise InvalidRequest(
                "stop", f"`stop` is too long: give at most {STOPS_MAX} strings of {STOP_BYTES_MAX} bytes"
            )
        if salt is not None and len(salt) != SALT_BYTES:
            raise InvalidRequest("salt", f"a salt has {SALT_BYTES} bytes, not {len(salt)}")
        ends = () if ignore_end else self.tokeniser.settings.ends
        if grammar and not ends:
            raise InvalidRequest(
                "ignore_eos",
                "JSON and tool calls need an end token: leave out `ignore_eos`, or choose another model",
            )
        presence = round(presence_penalty * 1000)
        frequency = round(frequency_penalty * 1000)
        guidance = Guidance(presence, frequency, round(repetition_penalty * 1000), min(top_k, BEST), grammar)
        room = self.context_max - len(prompt)
        return self._within_fuel(
            Request(
                salt=salt or secrets.token_bytes(SALT_BYTES),
                seed=seed % 2**64,
                temperature_thousandths=round(temperature * 1000),
                top_p_thousandths=round(top_p * 1000),
                max_tokens=min(max_tokens or room, room),
                ends=ends,
                prompt=tuple(prompt),
                stops=stops,
                guidance=None if guidance == Guidance() else guidance,
            )
        )

    def fuel_bound(self, request: Request, known: int, new: int, text_bytes: int) -> int:
        """Return the most fuel for ``known`` and ``new`` tokens that have ``text_bytes`` bytes in total."""
        guiding = guidance_fuel(request.guidance, self.tokeniser, known + new) if request.guidance else 0
        return fuel_bound(self.price, request, known, new, text_bytes) + guiding

    def could_write_more(self, request: Request) -> bool:
        """Return whether the context and a unit's fuel would allow a higher ``max_tokens``."""
        tokens = request.max_tokens + 1
        fuel = self.fuel_bound(request, 0, tokens, tokens * self.tokeniser.token_bytes_max)
        return len(request.prompt) + tokens <= self.context_max and fuel <= FUEL_MAX

    def transcript(self, input: bytes, output: bytes) -> tuple[str, str]:
        """Return the prompt and the answer of a unit with status 0. May also raise `InvalidOutput`.

        The answer includes the known tokens that the unit found valid.
        """
        _, request, known = decode_input(input)
        self._check_prompt(request.prompt)
        if not output or len(output) % RECORD.size or len(output) > RECORD.size * self.context_max:
            raise InvalidOutput(f"the model writes no output of {len(output)} bytes")
        if known:
            valid = known[: min(VERDICT.unpack_from(output)[0], self.context_max)]
            output = b"".join(RECORD.pack(token, b"") for token in valid) + output[VERDICT.size :]
        return self.tokeniser.decode(request.prompt, control=True), Answer(self, request).read(output).text

    def _chat(self) -> ChatMl | LlamaChat:
        if chat := self.tokeniser.settings.chat or self.tokeniser.settings.llama_chat:
            return chat
        raise NoChatTemplate

    def _refuse_huge(self, text_bytes: int, control_tokens: int) -> None:
        """Spend no time on a text that would not fit even if every token were the longest."""
        least = control_tokens + text_bytes // self.tokeniser.token_bytes_max
        if least >= self.context_max:
            raise PromptTooLong(least, self.context_max, exact=False)

    def _check_prompt(self, prompt: Sequence[int]) -> None:
        if not prompt:
            raise InvalidRequest("prompt", "the prompt is empty: send some text")
        if len(prompt) >= self.context_max:
            raise PromptTooLong(len(prompt), self.context_max)
        count = len(self.tokeniser.texts)
        if not 0 <= min(prompt) <= max(prompt) < count:
            raise InvalidRequest("prompt", f"the prompt has an unknown token: use 0 to {count - 1}")

    def _within_fuel(self, request: Request) -> Request:
        """Lower ``max_tokens`` until even an answer of the longest tokens costs at most `FUEL_MAX`."""

        def fuel(tokens: int) -> int:
            return self.fuel_bound(request, 0, tokens, tokens * self.tokeniser.token_bytes_max)

        tokens = bisect_right(range(1, request.max_tokens + 1), FUEL_MAX, key=fuel)
        if not tokens:
            raise InvalidRequest(
                "prompt", f"the prompt needs {fuel(1)} fuel, but a unit has at most {FUEL_MAX}: shorten it"
            )
        return replace(request, max_tokens=tokens)


def _utf8(field: str, text: str) -> bytes:
    try:
        return text.encode()
    except UnicodeError:
        raise InvalidRequest(field, f"`{field}` has an unpaired surrogate: send valid Unicode") from None
