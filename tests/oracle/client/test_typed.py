"""Exact results in the commands, in `Source` and in a contract. The test plays the reporters."""

import asyncio
import io
import json
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from eth_abi.abi import decode, encode

from noria import Source
from noria.bindings.access import CallReverted
from noria.bindings.market.calls import call_data
from noria.node.explorer import letters
from noria.oracle.client.explanation import MemberView, diagnose
from noria.oracle.client.source import SourceWarning
from noria.oracle.hub.calls import answer_call
from noria.oracle.hub.views import read_open_requests
from noria.oracle.observation import Observation, Report, build_report, text_value
from noria.oracle.observer import observe
from noria.oracle.observer_sandbox import FunctionSandbox
from noria.oracle.sources.file import read_source
from noria.primitives.hexes import format_data, parse_data
from tests.childchain.parent import LocalParent
from tests.cli.command import assert_one_line_error, noria_here
from tests.client.runtime import python_runtime
from tests.contracts.compiler import compiled
from tests.oracle.chain import oracle_chain
from tests.oracle.https import HttpsServer
from tests.portal.farm import HUB, Farm

pytestmark = pytest.mark.long
STATE = ["bool", "int256", "string"]
MATCH = {"status": "FT", "winner": 133604, "name": "Köln", "odds": 1.5}
ANSWER = encode(STATE, [True, 133604, "Köln"])
SHOWN = '(true, 133604, "Köln")'


def outcome(pages):
    match = pages[0].json()
    return match["status"] == "FT", match["winner"], match["name"]


@pytest.fixture(autouse=True)
def runtime(monkeypatch):
    python_runtime()


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with HttpsServer(tmp_path) as site:
        site.pages["/match"] = MATCH
        for name, value in site.environment.items():
            monkeypatch.setenv(name, value)
        yield site


def test_new_writes_an_exact_source_that_refuses_two_winners(site, capsys):
    def oracle(*words):
        return noria_here(capsys, "oracle", *words)

    site.pages |= {"/b": {"winner": "133604"}, "/c": MATCH}
    urls = [f"https://api.test/{page}" for page in ("match", "b", "c")]
    made = oracle("new", *urls, "--path", "$.winner", "--returns", "int256", "--title", "Winner")
    assert made.returncode == 0, made
    assert made.stdout.startswith("Winner: 133604, exact int256, 3 of 3 pages\n")
    assert "Next: noria oracle publish match.json" in made.stdout
    assert json.loads(Path("match.json").read_text())["get"][1] == {"url": urls[1], "path": "$.winner"}
    tried = json.loads(oracle("try", "match.json", "--json").stdout)
    assert (tried["returns"], tried["value"]) == ("int256", "133604")
    assert tried["data"] == format_data(encode(["int256"], [133604]))

    site.pages["/c"] = {"winner": 133604.5}
    assert "page 3 does not count: 133604.5 is no int256" in oracle("try", "match.json").stderr
    site.pages["/b"] = {"winner": 133610}
    assert_one_line_error(
        oracle("try", "match.json", "--force"), 1, "the pages disagree", "page 2 has 133610"
    )

    odds = ("new", urls[0], "--path", "$.odds", "-o", "odds.json", "--returns")
    assert_one_line_error(oracle(*odds, "int256"), 1, "$.odds: 1.5 is no int256")
    for wrong in (["bool[]"], ["bool", "--text"], ["int256", "--decimals", "2"]):
        assert_one_line_error(oracle(*odds, *wrong), 2, "--returns takes")


def test_new_asks_until_a_value_has_the_type(site, capsys, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.StringIO("$.odds\n2\nWinner\n"))
    made = noria_here(capsys, "oracle", "new", "https://api.test/match", "--returns", "int256")
    assert made.returncode == 0, made
    assert "$.odds: 1.5 is no int256" in made.stderr
    assert "Winner: 133604, exact int256, 1 of 1 page" in made.stdout
    assert json.loads(Path("match.json").read_text())["returns"] == "int256"


def test_source_returns_python_values_and_warns_of_a_changing_one(site):
    source = Source("https://api.test/match", function=outcome, returns=STATE)
    assert source.try_here() == (True, 133604, "Köln")
    source.save("match.json")
    assert Source.load("match.json").name == source.name
    winners = iter([0, 1])
    site.pages["/match"] = lambda request: {"winner": next(winners)}
    with pytest.warns(SourceWarning, match=r"changed between two tries \(0, then 1\)"):
        assert Source("https://api.test/match", path="$.winner", returns="int256").try_here() == 0


async def test_the_commands_show_the_values_or_else_the_bytes(world):
    world.site.pages["/match"] = MATCH
    file = world.folder / "match.json"
    Source("https://api.test/match", function=outcome, returns=STATE).save(file)
    source = read_source(file)
    chain = world.chain

    async def answer(request, report, text):
        await chain.transact(chain.signers[0], answer_call(request.id, report, text))

    asking = asyncio.create_task(world.run("ask", file, "--json"))
    request = await world.first_request(asking)
    await answer(request, await world.report(source, request.question, request.time), ANSWER)
    asked = await asking
    assert f"outcome: {SHOWN}, exact (bool, int256, string), 1 of 1 page" in asked.stderr
    assert json.loads(asked.stdout) == {
        "id": 1,
        "returns": STATE,
        "value": [True, "133604", "Köln"],
        "data": format_data(ANSWER),
    }
    assert f"reproduced: its record gives {SHOWN}" in await world.succeed("verify", "1")
    assert f"was answered with {SHOWN}" in await world.succeed("explain", "1")

    lied = await chain.ask(source.name)
    await answer(lied, chain.report(lied.question, lied.time, text_value(b"\x1b")), b"\x1b")
    assert "was answered with 0x1b" in await world.succeed("explain", "2")
    feed = await world.run("feed", file, "--panel", "--fund", "1 NOR")
    assert_one_line_error(feed, 2, "an exact (bool, int256, string)")

    texts = [ANSWER, encode(STATE, [False, 0, ""])]
    views = [MemberView("m", str(text_value(text)), format_data(text)) for text in texts]
    assert diagnose(source, views, 2, 500)[1:] == [f"m  {SHOWN}", 'm  (false, 0, "")']


async def test_two_of_four_reporters_cannot_turn_an_exact_0_into_a_1(world):
    """Attack: a minority shifts an id or a flag by one unit.

    An exact result is a text, on which a quorum must agree in every byte. Its pages are counted, and never
    averaged.
    """
    chain = world.chain
    source = Source("https://api.test/match", path="$.goals", returns="int256").document
    await chain.publish(source.terms, source.data)
    request = await chain.ask(source.name)
    zero, one = (encode(["int256"], [goals]) for goals in (0, 1))

    async def post(texts, answer):
        signed = [
            Observation(request.question, request.time, text_value(text)).sign(chain.genesis_root, key)
            for text, key in zip(texts, chain.signers, strict=False)
        ]
        signed.sort(key=lambda each: each.value)
        signers = [each.signer(chain.genesis_root, request.question, request.time) for each in signed]
        positions = tuple(map(chain.panel.signers.index, signers))
        report = Report(request.time, chain.panel.number, positions, tuple(signed))
        return await chain.transact(chain.signers[0], answer_call(request.id, report, answer))

    with pytest.raises(CallReverted):
        await post([zero, one, one], one)
    [answered] = await post([zero, zero, zero], zero)
    assert answered.answer == zero


async def test_a_contract_on_a_child_decodes_a_tuple_from_a_panel_of_four(site, tmp_path):
    source = Source("https://api.test/match?city={city}", function=outcome, returns=STATE).document
    text = Path(__file__).with_name("bet.vy").read_text()
    async with oracle_chain(tmp_path / "main", hub=HUB) as chain, AsyncExitStack() as stack:
        sandbox = stack.enter_context(FunctionSandbox())
        fetcher = await stack.enter_async_context(site.fetcher())
        farm = Farm(LocalParent(chain.chain), tmp_path, stack)
        farm.is_silent = True
        await chain.publish(source.terms, source.data)
        child = await farm.child()
        bet = await child.create(parse_data(compiled(Path("bet.vy"), text)["bytecode"]))
        asked = await child.ask(source=source, client=bet)
        for _ in range(30):
            if requests := await read_open_requests(chain.access):
                break
            await farm.round()
        [request] = requests

        signed = {}
        for key in chain.signers:
            reading = await observe(source, b"city=Leeds", request.time, fetcher.fetch, sandbox)
            observation = Observation(request.question, request.time, reading.value, reading.record_id)
            signed[key.address] = observation.sign(chain.genesis_root, key)
        assert len(chain.panel.signers) == 4
        report = build_report(request.time, chain.panel.number, chain.panel.signers, signed)
        await chain.transact(chain.signers[0], answer_call(request.id, report, reading.text))
        await farm.until(asked.id)

        getters = ("is_over()", "winner()", "name()")
        stored = [await child.access.call(bet, call_data(getter)) for getter in getters]
        assert [decode([kind], data)[0] for kind, data in zip(STATE, stored, strict=True)] == [
            True,
            133604,
            "Köln",
        ]
        assert (await letters.one(asked.id, {0: chain.access, 1: child.access}))["result"] == SHOWN
        assert (await letters.source(chain.access, source.name))["returns"] == "(bool, int256, string)"
