"""Walks through grammars, and reads whole answers."""

from collections import defaultdict

import pytest

from noria.inference.engine.automaton import DEPTH_MAX, END, RETURN, START
from noria.inference.engine.chat import CallStyle
from noria.inference.structured.errors import InvalidAnswer

QWEN = CallStyle("<tool_call>\n", "\n</tool_call>", "\n", "arguments")
LLAMA = CallStyle("", "", None, "parameters", marker=5)
SMOLLM = CallStyle("<tool_call>[", "]</tool_call>", ", ", "arguments", listed=True)


def closed(optional=(), **properties):
    required = [name for name in properties if name not in optional]
    return {"type": "object", "properties": properties, "required": required, "additionalProperties": False}


def allows(form, text):
    return form.grammar.allows([*text.encode(), END])


def read(form, *pieces, is_cut=False):
    """Return the reasoning, the content and the calls, or None for an invalid answer."""
    reader = form.reader()
    try:
        deltas = [*map(reader.feed, pieces), reader.finish(is_cut)]
    except InvalidAnswer:
        return None
    calls = [(call.name, call.arguments) for call in deltas[-1].calls]
    return "".join(each.reasoning for each in deltas), "".join(each.content for each in deltas), calls


def refusal(form, text, is_cut=False):
    reader = form.reader()
    reader.feed(text)
    with pytest.raises(InvalidAnswer) as caught:
        reader.finish(is_cut)
    return caught.value


def walks(form, rng, count):
    """Yield random whole answers, after proving that every state leads to an end."""
    edges, ending, size = defaultdict(list), {0, RETURN}, 0
    for edge in form.grammar.edges:
        edges[edge.state].append(edge)
    while size < (size := len(ending)):
        for edge in reversed(form.grammar.edges):
            if edge.high == END or (edge.target in ending and edge.resume in ending):
                ending.add(edge.state)
    assert all(edge.high == END or {edge.target, edge.resume} <= ending for edge in form.grammar.edges)
    for _ in range(count):
        state, stack, text = START, [], []
        while len(stack) <= DEPTH_MAX and len(text) < 2000:
            edge = rng.choice(edges[state])
            if (symbol := rng.randint(edge.low, edge.high)) == END:
                assert not stack
                yield bytes(text).decode()
                break
            text += [symbol] if symbol < END else []
            stack += [edge.resume] if edge.resume else []
            state = stack.pop() if edge.target == RETURN else edge.target
