"""Computations in the sandbox, and a reporter's limits on them."""

import asyncio
from contextlib import aclosing
from dataclasses import replace

import pytest
from eth_abi.abi import encode

from noria.inference.engine.program import model_program
from noria.inference.local_prompt import LocalPrompt
from noria.oracle import observer_sandbox
from noria.oracle.computations import reporting
from noria.oracle.computations.authoring import program_source
from noria.oracle.computations.reporting import Computations
from noria.oracle.computations.units import compute
from noria.oracle.extract import BAD_ARGUMENTS, BAD_RESULT, FUNCTION_FAILED, OUT_OF_FUEL
from noria.oracle.observer import observe
from noria.oracle.observer_sandbox import CannotObserve, Declined, FunctionSandbox
from noria.work.folders import compiled_folder
from noria.work.runtimes import pinned
from tests.oracle.computations.making import PRICE, function, module
from tests.work.modules import DRAW, ECHO, ENDLESS, FLOOD, TRAP, place

pytestmark = pytest.mark.slow


async def run(source, data, sandbox, time=0):
    return await observe(source, data, time, None, sandbox)


async def test_a_typed_function_answers_and_explains_its_errors(tmp_path, sandbox):
    source, kinds = function(tmp_path, "len = zip = None\n" + PRICE, "price"), ["int256", "string"]
    assert (await run(source, encode(kinds, [70, "wheat"]), sandbox)).text == encode(["int256"], [-10])
    for data, reason, words in (
        (encode(kinds, [1, "rye"]), FUNCTION_FAILED, "line 3, in price: KeyError: 'rye'"),
        (encode(kinds, [1, "wheat"])[:-1], BAD_ARGUMENTS, "not abi.encode(int256, string)"),
        (encode(kinds, [-(2**255), "wheat"]), BAD_RESULT, "too big"),
    ):
        reading = await run(source, data, sandbox)
        assert (reading.text, reading.error, words in reading.detail) == (None, reason.encode(), True)


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        ("return 'text'", BAD_RESULT),
        ("return range(10**30)", BAD_RESULT),
        ("return bytes(1025)", BAD_RESULT),
        ("return bytes(10**6)", BAD_RESULT),
        ("raise SystemExit(0)", FUNCTION_FAILED),
        ("os.write(1, b'forged'); os._exit(0)", BAD_RESULT),
        ("os._exit(3)", FUNCTION_FAILED),
        ("while True: pass", OUT_OF_FUEL),
    ],
)
async def test_a_misbehaving_function_gives_a_fixed_reason(tmp_path, sandbox, body, reason):
    source = function(tmp_path, f"import os\ndef f(data):\n {body}", fuel=2 * 10**8)
    assert (await run(source, b"", sandbox)).error == reason.encode()


async def test_the_clock_takes_none_of_a_published_fuel_limit(tmp_path, sandbox):
    computation = function(tmp_path, "def f(data): return b'no time'").computation
    needed = (await compute(computation, b"", 10**9, sandbox)).fuel
    result = await compute(computation, b"", needed, sandbox, 1_800_000_000)
    assert (result.value, result.fuel > needed) == (b"no time", True)


async def test_clocks_and_random_numbers_depend_only_on_the_request(tmp_path, sandbox):
    code = "import random, time\ndef f(data): return f'{time.time():.0f} {random.random()}'.encode()"
    for source in (module(tmp_path, DRAW), function(tmp_path, code)):
        first, second = [await run(source, b"\xff\0", sandbox, 1_800_000_000) for _ in range(2)]
        assert first == second
        assert len(first.text) >= 16
    assert first.text.split()[0] == b"1800000000"
    reporter = Computations(sandbox, [pinned("python").program_id], ())
    assert [(await reporter.observe(source, b"", time)).text[:2] for time in (1, 2)] == [b"1 ", b"2 "]


@pytest.mark.long
async def test_numpy_never_returns_a_doubtful_integer(tmp_path, sandbox, science):
    code = "import numpy as np\ndef f(n: int) -> int:\n return ({} * n * n)[0]"
    data = encode(["int256"], [10**5])
    exact = await run(function(tmp_path, code.format("np.array([2, 1]).argsort()")), data, sandbox)
    assert exact.text == encode(["int256"], [10**10])
    wrapped = await run(function(tmp_path, code.format("np.ones(1, np.int32)")), data, sandbox)
    assert (wrapped.error, "overflow" in wrapped.detail) == (BAD_RESULT.encode(), True)


async def test_a_module_gets_binary_input_and_leaves_no_compiled_code(tmp_path, sandbox, monkeypatch):
    monkeypatch.setenv("NORIA_CACHE", str(tmp_path))
    data = bytes(range(256)) * 4
    assert (await run(module(tmp_path, ECHO), data, sandbox)).text == data
    for code, reason in (
        (TRAP, FUNCTION_FAILED),
        (ECHO[:-3], FUNCTION_FAILED),
        (model_program(bytes(32), 1, bytes(32), 1), FUNCTION_FAILED),
        (ENDLESS, OUT_OF_FUEL),
        (FLOOD, OUT_OF_FUEL),
    ):
        assert (await run(module(tmp_path, code, fuel=10**6), data, sandbox)).error == reason.encode()
    assert not compiled_folder().exists()


@pytest.mark.parametrize(("limit", "words"), [("COMPILE_SECONDS", "processor"), ("COMPILE_BYTES", "memory")])
async def test_compiling_has_limits(tmp_path, sandbox, monkeypatch, limit, words):
    monkeypatch.setattr(observer_sandbox, limit, -1)
    monkeypatch.setattr("noria.oracle.computations.metering.POLL_SECONDS", 0)
    with pytest.raises(Declined, match=words):
        await run(module(tmp_path, ECHO), b"", sandbox)


async def test_a_model_answers_as_a_local_prompt_does(sandbox, tiny_model):
    source = program_source(tiny_model.program_id, {"system": "Be brief.", "max_tokens": 5}, is_model=True)
    local = LocalPrompt("tiny", [("system", "Be brief."), ("user", "Rain?")], max_tokens=5, temperature=0)
    expected = local.conclude(
        await sandbox.run(local.unit.input, local.unit.fuel_limit, tiny_model.program_id)
    )
    assert (await run(source, b"Rain?", sandbox)).text == expected.encode() != b""
    for data in (b"\xff", b"\x01" * 1024):
        assert (await run(source, data, sandbox)).error == BAD_ARGUMENTS.encode()
    poor = replace(source, terms=replace(source.terms, fuel=1000))
    assert (await run(poor, b"Rain?", sandbox)).error == OUT_OF_FUEL.encode()


def reporter(pinned=(), listed=(), **options):
    computations = Computations(FunctionSandbox(is_timed=True, **options), pinned, listed)
    computations.aclose = computations.close
    return aclosing(computations)


async def test_a_reporter_runs_only_the_programs_of_its_chain(tmp_path, tiny_model):
    echo, science = place(tmp_path, ECHO), pinned("python-science").program_id
    model = program_source(tiny_model.program_id, {}, is_model=True)
    async with reporter([echo.id], programs={echo.id: echo.path}) as own:
        assert (await own.observe(program_source(echo.id, {}, is_model=False), b"\xff")).text == b"\xff"
        assert await own.lacking() is None
        with pytest.raises(Declined, match="does not list"):
            await own.observe(model, b"a")
    async with reporter(listed=[tiny_model.program_id], models=tmp_path) as own:
        assert f"noria model install 0x{tiny_model.program_id.hex()}" in await own.lacking()
        with pytest.raises(CannotObserve, match="not installed"):
            await own.observe(model, b"a")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("NORIA_CACHE", str(tmp_path))
        async with reporter(listed=[science]) as own:
            assert "noria runtime install python-science" in await own.lacking()


async def test_tries_share_one_run_even_if_its_time_ran_out(tmp_path, monkeypatch):
    limits = []
    monkeypatch.setattr(observer_sandbox, "allowed_seconds", lambda fuel: limits.append(fuel) or 0.02)
    endless, echo = module(tmp_path, ENDLESS, fuel=2 * 10**10), module(tmp_path, ECHO, fuel=10**6)
    async with reporter() as own:
        abandoned = asyncio.create_task(own.observe(endless, b""))
        await asyncio.sleep(0)
        abandoned.cancel()
        monkeypatch.setattr(reporting, "RUNS_MAX", 1)
        with pytest.raises(Declined, match="too many"):
            await own.observe(echo, b"a")
        for _ in range(2):
            with pytest.raises(Declined, match="processor time"):
                await own.observe(endless, b"")
        assert limits == [2 * 10**10]
        monkeypatch.setattr(observer_sandbox, "allowed_seconds", lambda fuel: 60)
        assert (await own.observe(echo, b"a")).text == b"a"
