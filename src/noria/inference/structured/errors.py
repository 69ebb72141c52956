"""The error of an answer that lacks the requested form."""

from noria.inference.engine.errors import InferenceProblem


class InvalidAnswer(InferenceProblem):
    """An answer's JSON or tool calls are missing or invalid. ``is_cut`` says that it ran out of tokens."""

    def __init__(self, is_cut: bool, *, is_too_slow: bool = False) -> None:
        if is_too_slow:
            message = "validating the answer takes too long: simplify the schema's patterns and references"
        elif is_cut:
            message = "the answer ended before its JSON was complete: raise `max_tokens`, or ask for less"
        else:
            message = "the model's answer does not match the schema: try another seed, or a simpler schema"
        super().__init__(message)
        self.is_cut = is_cut
