"""The errors of inference. No message quotes a prompt or an answer."""

from noria.primitives.errors import Error


class InferenceProblem(Error):
    """The base of this package's errors."""


class InvalidTokeniser(InferenceProblem, ValueError):
    """A tokeniser is malformed or unsupported."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"the tokeniser is unusable, because {reason}: choose another model file")


class UnknownGuest(InferenceProblem):
    """A model's program has other code than this version's guest."""


class InvalidRequest(InferenceProblem, ValueError):
    """A request is invalid. ``field`` is the cause's name in OpenAI's interface."""

    def __init__(self, field: str, message: str) -> None:
        super().__init__(message)
        self.field = field


class PromptTooLong(InvalidRequest):
    """A prompt leaves no room for an answer. ``tokens`` is a lower bound unless ``exact`` is set."""

    def __init__(self, tokens: int, context_max: int, *, exact: bool = True) -> None:
        super().__init__(
            "prompt",
            # LangChain and LiteLLM recognise this error by the words "prompt is too long".
            f"the prompt is too long: it has {'' if exact else 'at least '}{tokens} tokens, but the model's "
            f"context holds {context_max}, including the answer: shorten the prompt",
        )
        self.tokens = tokens
        self.context_max = context_max


class NoChatTemplate(InvalidRequest):
    """The model has no chat format that Noria knows."""

    def __init__(self) -> None:
        super().__init__("messages", "the model has no ChatML or Llama 3 template: use /v1/completions")


class InvalidOutput(InferenceProblem):
    """No honest miner returns this result, whatever the model's weights are."""


class Disagreement(InferenceProblem):
    """A replacement miner disputes the known tokens or their hashes. Either miner may be at fault."""
