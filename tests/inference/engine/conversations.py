"""The conversations whose prompts `tests/inference/record_families.py` records, each with its tools."""

QUESTION = {"role": "user", "content": " Is it cold in Zürich?\n"}
SYSTEM = {"role": "system", "content": "Be brief. "}
_PARAMETERS = {"type": "object", "properties": {"city": {"type": "string"}}, "required": []}
TOOLS = [
    {"name": "weather", "description": "In °C & <fast>, 100%s", "parameters": _PARAMETERS},
    {"name": "time", "description": "", "parameters": {}},
]
_RESULT = {"role": "tool", "content": '{"°C": 3}\n'}


def _answer(content, *cities):
    calls = [{"function": {"name": "weather", "arguments": {"city": city, "days": [1]}}} for city in cities]
    return {"role": "assistant", "content": content} | ({"tool_calls": calls} if calls else {})


CONVERSATIONS = {
    "question": ([QUESTION], []),
    "turns": ([SYSTEM, QUESTION, _answer("<think>\nHm\n</think>\n\nYes."), SYSTEM, QUESTION], []),
    "last answer": ([QUESTION, _answer("\nYes.")], []),
    "tools": ([QUESTION], TOOLS),
    "result": ([SYSTEM, QUESTION, _answer("", "Zürich"), _RESULT], TOOLS[1:]),
    "thought and call": ([QUESTION, _answer("<think>\nHm\n</think>", "Bern"), _RESULT], []),
    "two calls": (
        [QUESTION, _answer("Wait.", "Bern", "Chur"), _RESULT, _RESULT, _answer("Yes."), QUESTION],
        [],
    ),
}
