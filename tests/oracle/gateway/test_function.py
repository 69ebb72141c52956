"""The owner's function: its signature, its source, and what happens if it misbehaves."""

import asyncio
import json
import sys
import threading
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.oracle.gateway import function as function_module
from noria.oracle.gateway import results as results_module
from noria.oracle.gateway.app import OracleGatewayApp
from noria.oracle.gateway.function import FunctionFailed, GatewayFunction
from noria.oracle.gateway.results import CALLS_AT_ONCE, HOUR_SECONDS, KEEP_SECONDS, PaidResults
from noria.oracle.gateway.signature import GatewaySignature
from noria.oracle.hub.state import Request
from noria.oracle.request_names import REQUEST_HEADER, RequestName, page_headers
from noria.oracle.sources.document import InvalidArguments, InvalidSource
from tests.cli.command import assert_one_line_error, noria_here
from tests.network.settings import eventually
from tests.oracle.gateway.making import FEE, KEY, URL
from tests.oracle.gateway.slow_api import OWNER, SlowApi
from tests.oracle.panel.network import WORD, virtual


def seats(flight: str, row: int) -> tuple[bool, list[int]]:
    """The key is k3y-0f-th3-0wn3r."""
    return True, [row]


SIGNATURE = GatewaySignature.of_function(seats)
SOURCE = SIGNATURE.source(URL, OWNER, FEE)


def defined(text):
    scope = {}
    exec(f"def f{text}: ...", scope)
    return scope["f"]


def request(number, time=1_000):
    return Request(number, OWNER, number.to_bytes(32), time, time, 0, 0)


def test_the_source_holds_only_names_and_types_and_keeps_its_name():
    assert SOURCE.pages[0].url == URL + "?flight={flight}&row={row}&time={time}"
    assert KEY.encode() not in SOURCE.data
    assert GatewaySignature.of_source(SOURCE) == SIGNATURE
    assert SOURCE.name.hex() == "18d963903c4aa1e12aae3103e5ef3fc86bee09925bc6b5f550da79d1c66e6fd6"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("(time: int) -> int", "cannot be named time"),
        ("(date: str) -> int", "cannot be named date"),
        ("(_pages: str) -> int", "cannot be named _pages"),
        ("(x) -> int", "annotate x as str or int"),
        ("(x: bool) -> int", "annotate x as str or int"),
        ("(base: str = 'https://api.test') -> int", "remove the default of base"),
        ("(**more: str) -> int", "remove the \\*"),
        ("(x: 'Missing') -> int", "cannot be read"),
        ("()", "annotate the result"),
        ("() -> float", "Scale a float"),
        ("() -> tuple[int, ...]", "annotate the result"),
        ("() -> list[tuple[int, int]]", "annotate the result"),
    ],
)
def test_a_signature_that_cannot_be_served_is_refused(text, message):
    with pytest.raises(InvalidSource, match=message):
        GatewaySignature.of_function(defined(text))


@pytest.mark.parametrize(
    "url", [f"{URL}?key={KEY}", "http://data.test/x", "https://data.test:8443/", URL + "/{x}"]
)
def test_a_url_that_reporters_refuse_or_that_has_a_query_is_refused(url):
    with pytest.raises(InvalidSource) as refusal:
        SIGNATURE.source(url, OWNER, FEE)
    assert KEY not in str(refusal.value)


@pytest.mark.parametrize("row", ["", "1.0", "+1", " 1", "1_0", "٣", "1\n", str(2**255)])
def test_an_integer_has_only_decimal_digits(row):
    with pytest.raises(InvalidArguments, match="row must be a decimal integer"):
        SIGNATURE.values({"flight": "", "row": row})


@given(st.binary(max_size=40) | st.text(max_size=20).map(lambda text: f"row=1&flight={text}".encode()))
def test_a_strangers_arguments_are_refused_or_reach_the_gateway_unchanged(args):
    app = OracleGatewayApp(SOURCE, None, None)
    assert app._parse(args) is None or b"time" in args
    try:
        texts = SIGNATURE.check_request(SOURCE, args, 77)
    except InvalidArguments:
        return
    [url] = SOURCE.urls(args, 77)
    assert app._parse(url.partition("?")[2].encode()) == (texts, 77)


class Unprintable(Exception):
    def __str__(self):
        raise RuntimeError(KEY)


def misbehave(how: str) -> str:
    if how in ("exit", "interrupt", "stop", "cancel", "unprintable"):
        kinds = {"exit": SystemExit, "interrupt": KeyboardInterrupt, "stop": StopIteration}
        raise (kinds | {"cancel": asyncio.CancelledError, "unprintable": Unprintable})[how](KEY)
    return {"type": KEY.encode(), "size": KEY * 100, "surrogate": KEY + "\ud800"}.get(how, how)


async def misbehave_later(how: str) -> str:
    await asyncio.sleep(0)
    return misbehave(how)


@pytest.mark.parametrize("function", [misbehave, misbehave_later])
async def test_a_failure_names_no_value_and_leaves_the_function_usable(function):
    with GatewayFunction(function) as wrapped:
        for how in ("exit", "interrupt", "stop", "cancel", "unprintable", "type", "size", "surrogate"):
            with pytest.raises(FunctionFailed) as failure:
                await wrapped.call({"how": how})
            assert KEY not in str(failure.value)
        assert wrapped.signature.result.decode(await wrapped.call({"how": "fine"})) == "fine"
    with GatewayFunction(function, shows_messages=True) as wrapped:
        with pytest.raises(FunctionFailed, match=rf"test_function.py, line \d+: SystemExit: {KEY}"):
            await wrapped.call({"how": "exit"})
        with pytest.raises(FunctionFailed, match="Unprintable"):
            await wrapped.call({"how": "unprintable"})


async def test_coroutines_share_a_loop_of_their_own_and_are_cancelled_in_time(monkeypatch):
    monkeypatch.setattr(function_module, "CALL_SECONDS", 0.01)
    loops = set()

    async def forever() -> bool:
        loops.add(asyncio.get_running_loop())
        return await asyncio.Future()

    with GatewayFunction(forever) as wrapped:
        for _ in range(2):
            with pytest.raises(FunctionFailed, match="TimeoutError"):
                await wrapped.call({})
    assert len(loops - {asyncio.get_running_loop()}) == len(loops) == 1


async def test_hung_calls_keep_their_turns_until_the_gateway_is_stuck(monkeypatch):
    monkeypatch.setattr(results_module, "CALL_SECONDS", -0.9)
    released = threading.Event()

    def hang(n: int) -> bool:
        return released.wait(60)

    with GatewayFunction(hang) as wrapped:
        results = PaidResults(wrapped, 100, lambda line: None)
        for n in range(CALLS_AT_ONCE + 2):
            results.add(request(n), {"n": str(n)}, 55 if n > CALLS_AT_ONCE else 0)
        await asyncio.wait_for(results.stuck.wait(), 60)
        assert (results.calls, results.hung) == (CALLS_AT_ONCE, CALLS_AT_ONCE)
        released.set()
        await eventually(lambda: all(results.find({"n": str(n)}, 1_000).ended.is_set() for n in range(10)))
        assert (results.calls, results.hung) == (CALLS_AT_ONCE + 1, 0)


@virtual
async def test_equal_requests_of_a_block_share_a_call_and_results_and_the_limit_expire():
    log = []
    results = PaidResults(SlowApi(), 2, log.append)
    for number in (1, 2):
        results.add(request(number), {}, 0)
    await asyncio.sleep(KEEP_SECONDS - 1)
    assert (results.calls, results.calls_left()) == (1, 1)
    assert results.find({}, 1_060).result
    await asyncio.sleep(2)
    assert results.find({}, 1_060) is None
    assert "nobody fetched its result" in log[-1]
    assert results.unfetched == 1
    await asyncio.sleep(HOUR_SECONDS - KEEP_SECONDS)
    assert results.calls_left() == 2


@virtual
async def test_a_name_gets_only_the_result_that_its_own_request_paid_for():
    results = PaidResults(SlowApi(), 9, lambda line: None)
    app = OracleGatewayApp(SOURCE, SimpleNamespace(has_reached=lambda _: True), results)
    for paid in (request(1), request(2), request(3, 1_010)):
        results.add(paid, {"flight": "A", "row": "1"}, 0)
    await asyncio.sleep(1)

    def fetch(number, asked=1_000, query=b"flight=A&row=1&time=1010"):
        return app.fetch(query, "", str(RequestName(request(number).question, asked)))

    assert [each[-1] for each in (await fetch(1), await fetch(2), await fetch(3, 1_010))] == [1, 1, 2]
    assert await fetch(4) is None
    assert await fetch(1, asked=1_010) is None
    assert await fetch(1, asked="soon") is None
    assert await fetch(1, query=b"flight=B&row=1&time=1010") is None
    assert await fetch(1, query=b"flight=A&row=1&time=1011") is None
    assert results.calls == 2
    await asyncio.sleep(KEEP_SECONDS)
    assert await fetch(2) is None


def test_only_a_gateway_is_told_the_request():
    name = RequestName(b"\xab" * 32, 1_000)
    assert page_headers(SOURCE, SOURCE.pages[0], name) == {REQUEST_HEADER: "ab" * 32 + "-1000"}
    assert page_headers(WORD, WORD.pages[0], name) == {}


@pytest.mark.slow
def test_try_calls_the_function_without_a_node_and_explains_mistakes(tmp_path, capsys, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))

    def run(code, *words, reference="firm.py:f"):
        (tmp_path / "firm.py").write_text(code)
        return noria_here(capsys, "oracle", "try", reference, "--gateway", *words)

    good = "def f(n: int) -> tuple[bool, int]:\n    print('hello')\n    return True, 6 // n"
    assert json.loads(run(good, "--arg", "n=2", "--json").stdout)["value"] == [True, "3"]
    assert_one_line_error(run(good), 2, "give exactly these arguments: n")
    assert_one_line_error(run(good, reference="firm.py"), 2, "write FILE.py:NAME")
    assert_one_line_error(run(good, reference="firm.py:g"), 2, "defines no function g")
    assert_one_line_error(run("import absent_module"), 1, "line 1: ModuleNotFoundError: No module named")
    assert_one_line_error(run("def f(:"), 1, "SyntaxError")
    assert_one_line_error(exited := run(f"raise SystemExit({KEY!r})"), 1, "firm.py, line 1: SystemExit")
    assert KEY not in exited.stderr


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("os.environ['ABSENT_KEY']", "KeyError: the environment variable ABSENT_KEY is not set"),
        ("os.environ[key]", "KeyError: the environment variable that this line reads is not set"),
        ("{}['ABSENT_KEY']", "KeyError (its message may quote a key"),
        ("db.execute('select 1')", "ProgrammingError: each call runs in a thread of its own"),
        (
            "httpx.Response(401, request=httpx.Request('GET', 'http://api.test/' + key)).raise_for_status()",
            "HTTPStatusError: the server answered with status 401",
        ),
        ("raise HTTPError(key, 429, key, {}, None)", "HTTPError: the server answered with status 429"),
        ("raise type('Odd', (Exception,), {'status': key})", "Odd (its message"),
        ("raise type('Odd', (Exception,), {'response': property(lambda _: {}[key])})", "Odd (its message"),
    ],
)
async def test_a_failure_names_the_neighbours_line_and_a_cause_without_the_key(
    tmp_path, monkeypatch, line, cause
):
    monkeypatch.setattr(sys, "path", list(sys.path))
    (tmp_path / "firm.py").write_text("import firm_api\ndef f(key: str) -> int:\n    firm_api.call(key)")
    (tmp_path / "firm_api.py").write_text(
        "import os, sqlite3, httpx\nfrom urllib.error import HTTPError\ndb = sqlite3.connect(':memory:')\n"
        f"def call(key):\n    {line}"
    )
    with GatewayFunction.load(f"{tmp_path}/firm.py:f") as wrapped, pytest.raises(FunctionFailed) as failure:
        await wrapped.call({"key": KEY})
    sys.modules.pop("firm_api").db.close()
    assert str(failure.value).startswith(f"firm.py, line 3, then firm_api.py, line 5: {cause}")
    assert KEY not in str(failure.value)
