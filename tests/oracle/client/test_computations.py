"""The commands for computations, on a chain whose reporters the test plays."""

import asyncio
import json

import pytest
from eth_abi.abi import encode

from noria.cli.oracle.loading import load_source
from noria.execution.spec.forks import APPLICATIONS, FORKS_AT_GENESIS
from noria.oracle.client.account import OracleAccount
from noria.oracle.client.errors import OracleError
from noria.oracle.hub.calls import answer_call
from noria.oracle.hub.views import read_price
from noria.oracle.observation import Observation, build_report, text_value
from noria.oracle.observer import observe_computation
from noria.oracle.observer_sandbox import FunctionSandbox
from noria.oracle.terms import TRY_DELAYS_SECONDS
from noria.portal.costs import request_cost
from tests.cli.command import assert_one_line_error, noria_here
from tests.client.runtime import python_runtime
from tests.oracle.chain import oracle_chain
from tests.oracle.computations.making import PRICE, function

pytestmark = pytest.mark.slow
TYPED = ("--arg", "mm=70", "--arg", "crop=wheat")
ANSWER = encode(["int256"], [-10])


@pytest.fixture
def price(tmp_path):
    python_runtime()
    (tmp_path / "damage.py").write_text(PRICE)
    return f"{tmp_path}/damage.py:price"


async def test_try_prints_only_the_bytes_of_the_callback(world, price):
    async def attempt(*words):
        return await asyncio.to_thread(noria_here, world.capsys, "oracle", "try", *words)

    whole = ("--input", "0x" + encode(["int256", "string"], [70, "wheat"]).hex())
    for words, answer in (
        ((price, *whole), ANSWER),
        ((price, *TYPED), ANSWER),
        ((world.source()[0], "--input", "0x"), (300_012).to_bytes(32)),
    ):
        assert (await attempt(*words, "--hex")).stdout == f"0x{answer.hex()}\n"
    for words, code, problem in (
        ((price,), 2, "int256 mm, string crop"),
        ((price, "--arg", "mm=1.5", "--arg", "crop=wheat"), 2, "mm must have the type int256"),
        ((price, "--input", "0x1"), 2, "--input"),
        ((price, "--input", "a" * 1025), 2, "1,024"),
        ((price, "--input", "0xff", "--hex"), 1, "not abi.encode"),
        ((price, *TYPED, "--fuel", "1000"), 1, "out of fuel"),
        ((world.source()[0], "--fuel", "5"), 2, "for computations"),
    ):
        assert_one_line_error(outcome := await attempt(*words), code, problem)
        assert outcome.stdout == ""


@pytest.mark.long
async def test_publish_prints_one_name_and_a_budget_and_refuses_code_that_cannot_load(world, price):
    name = load_source(price).name
    assert await world.succeed("publish", price, *TYPED) == f"0x{name.hex()}"
    found = json.loads(await world.succeed("publish", price, "--json"))
    assert found["source"] == f"0x{name.hex()}"
    least = await read_price(world.access, name, 383_174, (await world.access.head()).base_fee)
    assert least < int(found["budget"]["main"])
    assert 2 <= int(found["budget"]["child"]) / await request_cost(world.access, name, 200_000) <= 2.2
    assert "on a child" in (await world.run("publish", world.source()[0])).stderr
    for fee, is_skipped in (("0.01 NOR", False), ("0.011 NOR", True)):
        told = (await world.run("publish", price, "--fee", fee, "--owner", "0x" + "11" * 20)).stderr
        assert ("on a child;" in told, "message relayers skip" in told) == (True, is_skipped)
    (world.folder / "damage.py").write_text("import ctypes\n" + PRICE)
    assert_one_line_error(await world.run("publish", price), 1, "line 1", "ctypes")


@pytest.mark.long
async def test_verify_needs_no_records_and_exposes_a_lying_panel(world, price):
    chain, source = world.chain, load_source(price)
    asking = asyncio.create_task(world.succeed("ask", price, *TYPED))
    honest = await world.first_request(asking)

    async def answer(request, text):
        report = chain.report(request.question, request.time, text_value(text))
        await chain.transact(chain.signers[0], answer_call(request.id, report, text))

    await answer(honest, ANSWER)
    assert await asking == "-10"
    assert "a new run gives -10" in await world.succeed("verify", "1")
    assert 'with 70, "wheat" was answered with -10' in await world.succeed("explain", "1")
    await answer(await chain.ask(source.name, encode(["int256", "string"], [70, "wheat"])), b"\xff\x1b")
    assert_one_line_error(outcome := await world.run("verify", "2"), 1, "these reporters")
    assert "it signed 0xff1b, but a new run gives -10" in outcome.stdout


async def test_verify_gives_a_function_the_time_that_its_reporters_gave_it(world, tmp_path):
    python_runtime()
    chain = world.chain
    source = function(tmp_path, "import time\ndef f(data): return b'%d' % time.time()")
    await chain.publish(source.terms, source.data)
    for is_older in (False, True):
        request = await chain.ask(source.name, b"")
        with FunctionSandbox() as sandbox:
            reading = await observe_computation(source, b"", sandbox, None if is_older else request.time)
        second_try = request.time + TRY_DELAYS_SECONDS[1]
        await chain.advance(TRY_DELAYS_SECONDS[1])
        observation = Observation(request.question, second_try, reading.value, reading.record_id)
        signed = {key.address: observation.sign(chain.genesis_root, key) for key in chain.signers[:3]}
        report = build_report(second_try, chain.panel.number, chain.panel.signers, signed)
        await chain.transact(chain.signers[0], answer_call(request.id, report, reading.text))
        said = await world.succeed("verify", str(request.id))
        assert (str(request.time) in said, "older reporters" in said) == (not is_older, is_older)


async def test_a_chain_without_the_fork_is_named(tmp_path):
    forks = FORKS_AT_GENESIS[: list(dict(FORKS_AT_GENESIS)).index(APPLICATIONS)]
    async with oracle_chain(tmp_path / "chain", 0, forks=forks) as chain:
        with pytest.raises(OracleError, match="the fork `applications`"):
            await OracleAccount(chain.access, chain.keys[0], print).publish(
                function(tmp_path, PRICE, "price")
            )
