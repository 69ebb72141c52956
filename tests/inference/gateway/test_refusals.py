"""A paid refusal tells the client and the log what failed and what it cost."""

import openai
import pytest

from noria.inference.engine.answer import Answer
from noria.inference.engine.formats import RECORD
from noria.inference.engine.language_model import LanguageModel
from noria.inference.gateway.gateway import refusal
from noria.inference.structured.errors import InvalidAnswer
from noria.primitives.amounts import exact_amount
from tests.inference.gateway.serving import read
from tests.inference.structured.forms import closed

SCHEMA = closed(stars={"const": 77777, "maximum": 5})
OPTIONS = {"response_format": {"type": "json_object", "schema": SCHEMA}, "extra_body": {}, "max_tokens": 150}


@pytest.mark.slow
async def test_the_body_and_the_log_name_the_field_and_the_cost(serve, honest):
    served = await serve(honest)
    with pytest.raises(openai.UnprocessableEntityError) as caught:
        await served.ask(**OPTIONS, temperature=0)
    error = caught.value.body
    cost = exact_amount(served.job.spent)
    assert error["message"].startswith("`stars` is 77777, above its maximum 5: ")
    assert error["message"].endswith(f"The request cost {cost}")
    assert "seed" not in error["message"]
    assert (error["code"], error["path"], error["keyword"]) == ("malformed_answer", "stars", "maximum")
    assert caught.value.response.json()["usage"] == error["usage"]
    assert int(error["usage"]["noria"]["wei"]) == served.job.spent > 0
    [line] = [each for each in served.lines if "failed" in each]
    assert line.startswith("a request failed: `stars` breaks `maximum`; paid for ")
    assert cost in line
    assert "77777" not in line.replace(cost, "").replace(served.names[0], "")


@pytest.mark.long
async def test_the_cost_of_a_failed_stream_covers_all_its_choices(serve, honest):
    served = await serve(honest, honest)
    with pytest.raises(openai.APIError, match="another seed") as caught:
        await read(await served.stream(**OPTIONS, n=3))
    assert int(caught.value.body["usage"]["noria"]["wei"]) == served.job.spent > 0


@pytest.mark.parametrize(
    ("text", "options", "advice"),
    [
        ("One two", {}, "raise `max_tokens`"),
        ("One two", {"fuel_max": 1}, "fuel limit allows no more"),
        ("One two", {"is_full": True}, "the context"),
        ("One two", {"stop": "two"}, "change `stop`"),
        ("One" + " two" * 40, {}, "repeats itself"),
    ],
)
def test_the_advice_names_what_cut_the_answer(tiny_model, monkeypatch, text, options, advice):
    model = LanguageModel.open(tiny_model)
    tokens = model.tokeniser.encode(text)
    prompt = [5] * (model.context_max - len(tokens) if options.get("is_full") else 1)
    answer = Answer(model, model.request(prompt, max_tokens=len(tokens), stop=options.get("stop", ())))
    answer.add(answer.read(b"".join(RECORD.pack(token, b"") for token in tokens)))
    monkeypatch.setattr("noria.inference.engine.language_model.FUEL_MAX", options.get("fuel_max", 10**15))
    assert advice in str(refusal(InvalidAnswer(True), answer))
