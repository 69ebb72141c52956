"""Several choices in one request, and the miners that each request may reach."""

import openai
import pytest

from noria.client.receipt_files import verify_receipt_file
from noria.inference.engine.formats import decode_input
from noria.inference.gateway import gateway
from noria.inference.gateway.settings import CheckerKind, CheckMode
from tests.inference.gateway.miners import broken, hanging
from tests.inference.gateway.serving import MESSAGES, TOKENS, answer_of, read
from tests.inference.streaming.world import until

pytestmark = pytest.mark.slow
TOOLS = {"tools": [{"type": "function", "function": {"name": "now"}}], "extra_body": {}}


@pytest.mark.long
async def test_each_choice_has_its_seed_and_receipt(serve, honest, monkeypatch):
    monkeypatch.setattr(gateway, "REQUESTS_MAX", 3)
    monkeypatch.setattr(gateway, "QUEUE_SECONDS", 0)
    served = await serve(honest, honest, concurrency=2)
    with pytest.raises(openai.RateLimitError):
        await served.ask(n=4)
    reply = await served.ask(n=3)
    answers = [answer_of(honest, served.world.model, seed) for seed in (7, 8, 9)]
    assert [each.message.content for each in reply.choices] == [each.text for each in answers]
    assert reply.usage.total_tokens == len(answers[0].request.prompt) + 3 * TOKENS
    assert int(reply.usage.noria["wei"]) == served.job.spent
    receipts = [verify_receipt_file(each["receipt"]) for each in reply.usage.noria["choices"]]
    assert [decode_input(each.input)[1].seed for each in receipts] == [7, 8, 9]


async def test_a_failed_choice_cancels_the_rest(serve, honest):
    served = await serve(honest, concurrency=1, check=CheckMode.ALL)
    served.local.behaviour = broken
    with pytest.raises(openai.InternalServerError, match="could confirm") as caught:
        await served.ask(n=3)
    assert caught.value.response.headers["x-should-retry"] == "false"
    await until(lambda: sum(line.startswith("cancelled") for line in served.lines) == 2)
    assert len(served.pools[0].inputs) == 1


@pytest.mark.long
async def test_a_reader_that_leaves_cancels_all_choices(serve, honest):
    served = await serve(hanging(honest, 10), concurrency=1)
    await (await served.stream(n=3)).close()
    await until(lambda: sum(line.startswith("cancelled") for line in served.lines) == 3)
    assert [each.is_paid for each in served.completions] == [True, False, False]


async def test_a_job_without_the_guided_program_gets_only_what_it_can_run(serve, honest):
    served = await serve()
    served.is_guided = False
    await served.add_miner(honest)
    for _ in range(2):  # The first request opens the job.
        reply = await served.ask(**TOOLS)
        assert reply.choices[0].message.content == served.truth
    for options in ({"presence_penalty": 1}, TOOLS | {"tool_choice": "required"}):
        with pytest.raises(openai.BadRequestError, match="such as a royalty"):
            await served.ask(**options)
    assert (len(served.pools[0].inputs), served.banned) == (2, [])


@pytest.mark.long
async def test_a_job_without_the_guided_program_neither_continues_nor_checks_a_guided_answer(serve, honest):
    served = await serve(hanging(honest, 10), honest)
    stream = await served.stream(presence_penalty=1)
    served.jobs[0].is_guided = False
    await served.world.miners[0].stop()
    with pytest.raises(openai.APIError, match="such as a royalty"):
        await read(stream)
    assert (served.pools[1].inputs, served.banned, served.completions[0].is_checked) == ([], [], True)


@pytest.mark.long
async def test_a_conversation_stays_with_its_miner(serve, honest):
    served = await serve(honest, honest, checker=CheckerKind.LOCAL)
    system = {"role": "system", "content": "Be brief, and be kind."}
    served.job.banned.add(served.world.miners[0].address)
    await served.ask(messages=[system, *MESSAGES])
    served.job.banned.clear()
    turn = [{"role": "assistant", "content": "Yes"}, *MESSAGES]
    for rest, miner in [(MESSAGES + turn, 1), (turn * 3, 0), (MESSAGES + turn * 2, 1)]:
        assert (await served.ask(messages=[system, *rest])).usage.noria["miners"] == [served.names[miner]]


def test_the_longest_recent_beginning_draws_a_few_prompts(monkeypatch):
    monkeypatch.setattr(gateway, "CONVERSATIONS_MAX", 3)
    known = gateway.Conversations()
    for length in (10, 30, 20, 40):
        known.remember(range(length), length)
    assert [known.take(range(40)) for _ in range(9)] == [*[30] * 4, *[20] * 4, None]
