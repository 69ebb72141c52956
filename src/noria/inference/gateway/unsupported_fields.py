"""The request fields of OpenAI, vLLM and llama.cpp that would change an answer, and that no miner can obey.

The gateway refuses those that change the prompt or the answer's form, because a client would otherwise pay
for the answer to another request. It only warns of hints and limits, without which the answer is still valid.
Many clients send all their settings, so a value passes if it asks for nothing. A field such as
``mirostat_tau`` needs no entry, because it acts only together with a listed one.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final, TypeAlias

from noria.inference.engine.language_model import LanguageModel
from noria.inference.gateway.errors import ApiError

NeutralValues: TypeAlias = Mapping[str, tuple[object, ...]]
"""Fields, and their values besides null that ask for nothing."""

_OPENAI: Final[NeutralValues] = {
    "audio": (),
    "best_of": (1,),
    "echo": (False,),
    "function_call": ("none", "auto"),
    "logit_bias": ({}, []),
    "logprobs": (False,),
    "modalities": (["text"],),
    "moderation": (),
    "suffix": ("",),
    "top_logprobs": (0,),
    "web_search_options": (),
}
_TEMPLATE: Final[NeutralValues] = {
    "add_generation_prompt": (True,),
    "chat_template": ("",),
    "continue_final_message": (False,),
    "documents": ([],),
}
_VLLM: Final[NeutralValues] = {
    "allowed_token_ids": (),
    "bad_words": ([],),
    "guided_choice": ([],),
    "guided_grammar": ("",),
    "guided_json": ("",),
    "guided_regex": ("",),
    "include_stop_str_in_output": (False,),
    "logits_processors": ([],),
    "logprob_token_ids": (),
    "min_p": (0,),
    "prompt_embeds": (),
    "prompt_logprobs": (),
    "return_prompt_text": (False,),
    "return_token_ids": (False,),
    "skip_special_tokens": (True,),
    "structural_tag": (),
    "structured_outputs": ({},),
    "watermarking": (False,),
}
_LLAMA_CPP: Final[NeutralValues] = {
    "grammar": ("",),
    "json_schema": (),
    "lora": ([],),
    "n_probs": (0,),
    "response_fields": ([],),
    "return_tokens": (False,),
}
NEUTRAL_VALUES: Final[NeutralValues] = {**_OPENAI, **_TEMPLATE, **_VLLM, **_LLAMA_CPP}

HINTS: Final[NeutralValues] = {
    "adaptive_target": (-1,),
    "dry_multiplier": (0,),
    "dynatemp_range": (0,),
    "guided_whitespace_pattern": (),
    "min_keep": (0, 1),
    "min_tokens": (0,),
    "mirostat": (0,),
    "n_indent": (0,),
    "repetition_detection": ({},),
    "t_max_predict_ms": (0, -1),
    "tfs_z": (1,),
    "top_n_sigma": (0, -1),
    "typical_p": (1,),
    "use_beam_search": (False,),
    "verbosity": ("medium",),
    "vllm_xargs": ({},),
    "xtc_probability": (0,),
}
_THINKING_LIMITS: Final[NeutralValues] = {
    "reasoning_budget_tokens": (-1,),
    "thinking_budget_tokens": (-1,),
    "thinking_token_budget": (-1,),
}
_WHILE_THINKING: Final[NeutralValues] = {
    "include_reasoning": (True,),
    "reasoning_format": ("auto", "deepseek"),
}
_LLAMA_TEMPLATE: Final[NeutralValues] = {
    "builtin_tools": (),
    "custom_tools": (),
    "date_string": (),
    "tools_in_user_message": (True,),
}
_NO_PENALTY: Final[NeutralValues] = {
    "frequency_penalty": (0,),
    "presence_penalty": (0,),
    "repeat_penalty": (1,),
    "repetition_penalty": (1,),
}
_PENALTY_WINDOW: Final[NeutralValues] = {"repeat_last_n": (-1, 64)}
"""-1 is the whole context. Clients of llama.cpp send its default of 64 without being asked."""
_SAMPLERS: Final = ["top_k", "top_p", "temperature"]
"""The samplers that can act here, in llama.cpp's default order."""
_REMEDIES: Final = {
    "continue_final_message": "send the beginning of the answer in a prompt to /v1/completions",
    "function_call": "use `tools` and `tool_choice`",
    "guided_json": "use `response_format`",
    "json_schema": "use `response_format`",
    "structured_outputs": "use `response_format`",
}


def refuse_unsupported(
    fields: Mapping[str, Any], model: LanguageModel, *, is_chat: bool, thinks: bool
) -> None:
    """Raise `ApiError` if a field of a request asks for something that its answer would lack."""
    names = list(_unsupported(fields, model, is_chat, thinks))
    if names:
        # One message names them all, so that a user need not find them one by one.
        problems = [f"`{name}` is not supported: {_REMEDIES.get(name, 'leave it out')}" for name in names]
        raise ApiError(400, "unsupported_parameter", "; ".join(problems), names[0].partition(".")[0])


def _unsupported(
    fields: Mapping[str, Any], model: LanguageModel, is_chat: bool, thinks: bool
) -> Iterator[str]:
    settings = model.tokeniser.settings
    yield from _asking(fields, NEUTRAL_VALUES)
    # A `logprobs` of 0 equals False, but asks for the probabilities of the chosen tokens.
    if fields.get("logprobs") == 0 and fields["logprobs"] is not False:
        yield "logprobs"
    if thinks:
        yield from _asking(fields, _WHILE_THINKING)
    if settings.start is not None:
        # The only special token is the start, which a chat's template has added already.
        yield from _asking(fields, {"add_special_tokens": (not is_chat,)})
    template = {**_TEMPLATE, **_LLAMA_TEMPLATE} if settings.llama_chat else _TEMPLATE
    for name in _asking(fields.get("chat_template_kwargs") or {}, template):
        yield f"chat_template_kwargs.{name}"


def refuse_truncation(fields: Mapping[str, Any], prompt_tokens: int) -> None:
    """Raise `ApiError` if a request asks to shorten a prompt of this length. -1 means the whole context."""
    name = "truncate_prompt_tokens"
    limit = fields.get(name)
    if isinstance(limit, int | float) and 0 <= limit < prompt_tokens:
        message = f"`{name}` is not supported, and the prompt has {prompt_tokens:,} tokens: shorten it"
        raise ApiError(400, "unsupported_parameter", message, name)


def ignored_hints(fields: Mapping[str, Any], model: LanguageModel, *, thinks: bool) -> Iterator[str]:
    """Name the hints and limits of a request that its answer will not follow."""
    yield from _asking(fields, HINTS)
    if thinks:
        yield from _asking(fields, _THINKING_LIMITS)
    if _asking(fields, _NO_PENALTY):
        yield from _asking(fields, _PENALTY_WINDOW)
    ends = () if fields.get("ignore_eos") else model.tokeniser.settings.ends
    stops = fields.get("stop_token_ids") or []
    if not isinstance(stops, list) or any(token not in ends for token in stops):
        yield "stop_token_ids"
    samplers = _SAMPLERS if fields.get("samplers") is None else fields["samplers"]
    if not isinstance(samplers, list) or [name for name in samplers if name in _SAMPLERS] != _SAMPLERS:
        yield "samplers"


def _asking(fields: Mapping[str, Any], table: NeutralValues) -> list[str]:
    """Return the fields of a table to which a request gives a value that is not neutral."""
    return [name for name, neutral in table.items() if fields.get(name) not in (None, *neutral)]
