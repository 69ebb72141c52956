"""Requests, and the checks of what the panel reported."""

import asyncio
import itertools
import json
from types import SimpleNamespace

import pytest

from noria.account.providers.node_errors import CallFailed
from noria.oracle.client import reports
from noria.oracle.client.explanation import MemberView, diagnose
from noria.oracle.client.history import PRUNED, find_event
from noria.oracle.client.verification import verify_report
from noria.oracle.evidence import verify_evidence
from noria.oracle.extract import FUNCTION_FAILED
from noria.oracle.hub.calls import answer_call, report_call
from noria.oracle.hub.events import Asked
from noria.oracle.observation import Observation, build_report, error_value, text_value
from noria.oracle.observer import observe
from noria.oracle.observer_sandbox import FunctionSandbox
from noria.oracle.request_names import RequestName
from noria.oracle.sources.document import build_source
from noria.oracle.terms import FeedDefinition, FeedTerms
from noria.primitives.addresses import checksum_address
from noria.primitives.times import format_time
from noria.primitives.types import NOR
from tests.cli.command import assert_one_line_error
from tests.client.runtime import python_runtime
from tests.enclave.enclaves import simulated_enclave
from tests.oracle.client.world import PAGE
from tests.oracle.gateway.slow_api import OWNER, SIGNATURE
from tests.work.modules import ECHO, place


async def post_round(world, **faults):
    chain, source = world.chain, world.source()[1]
    feed = FeedDefinition(
        await chain.publish(source.terms, source.data), b"", FeedTerms(10, 10, 0, 99, 500, 2)
    )
    await chain.open(feed, NOR)
    await chain.advance(20)
    report = await world.report(source, feed.question, chain.now() // 10 * 10, **faults)
    await chain.transact(chain.signers[0], report_call(feed.address, report))
    return feed, report


async def test_verify_names_a_reporter_whose_record_gives_another_value(world):
    await post_round(world)
    await post_round(world, lie=7)
    outcome = await world.run("verify", "Copper")
    assert_one_line_error(outcome, 1, checksum_address(world.chain.miners[0].address))
    assert outcome.stderr.count("0x") == 1
    assert "it signed 3,000.19, but its record gives 3,000.12" in outcome.stdout
    assert "does not give its value" in await world.succeed("list", "Copper")
    honest = await world.succeed("verify", "Copper", "--round", "1")
    for words in ("all 3 records", PAGE, "0 of 3 observations", "a forged one passes"):
        assert words in honest
    await post_round(world, record_time=1)
    assert "belongs to the time 1" in (await world.run("verify", "Copper")).stdout
    assert_one_line_error(await world.run("verify", "Copper", "--round", "4"), 1, "the latest is 3")


@pytest.mark.long
async def test_missing_or_swapped_records_accuse_nobody_and_verify_nothing(world, monkeypatch):
    prices = itertools.count(3000)
    world.site.pages["/price"] = lambda _: {"last": next(prices)}
    feed, report = await post_round(world)
    first, second, _ = world.records
    world.records[first] = world.records[second]
    found = json.loads(await world.succeed("verify", "Copper", "--json"))
    assert found["verdict"] == "partly reproduced"
    assert [each["outcome"] for each in found["observations"]] == ["gone", "reproduced", "reproduced"]
    world.records.clear()
    assert_one_line_error(await world.run("verify", "Copper"), 1, "no reporter supplies")

    decoy = await world.report(world.source()[1], feed.question, report.time)
    monkeypatch.setattr(reports, "report_in_call", lambda *_: decoy)
    assert_one_line_error(await world.run("verify", "Copper"), 1, "does not show the report")


@pytest.mark.long
async def test_a_text_is_asked_for_escaped_and_verified(world):
    world.site.pages["/price"] = {"last": "high\x1b[2J"}
    file, source = world.source(returns="text")
    assert_one_line_error(await world.run("ask", file, "--max-price", "1 wei"), 1, "--max-price")
    asking = asyncio.create_task(world.succeed("ask", "0x" + source.name.hex()))
    request = await world.first_request(asking)
    report = await world.report(source, request.question, request.time)
    await world.chain.transact(world.chain.signers[0], answer_call(1, report, b"high\x1b[2J"))
    assert await asking == r'"high\u001b[2J"'
    assert "all 3 records" in await world.succeed("verify", "1")
    explained = await world.succeed("explain", "1")
    assert "was answered" in explained
    assert json.loads(await world.succeed("explain", "1", "--json")) == {"lines": explained.splitlines()}
    for unknown in ("0", "2"):
        assert_one_line_error(await world.run("verify", unknown), 1, "1 to 1")


@pytest.mark.long
async def test_the_error_of_a_function_is_run_again(world):
    python_runtime()
    fields = {"title": "T", "returns": "text", "function": "f", "get": [{"url": PAGE}]}
    chain, source = world.chain, build_source(fields, "def f(pages): return pages[0].json()['none']")
    request = await chain.ask(await chain.publish(source.terms, source.data))
    await chain.advance(60)
    report = await world.report(source, request.question, request.time + 60)
    await chain.transact(chain.signers[0], answer_call(1, report, FUNCTION_FAILED.encode()))
    assert (await world.succeed("verify", "1")).count("reproduced: its record gives the error") == 3


@pytest.mark.long
async def test_a_gateways_evidence_counts_with_the_requests_name_or_none_but_with_no_other(
    world, monkeypatch
):
    python_runtime()
    monkeypatch.setattr("noria.oracle.evidence.DATE_SECONDS", 2**32)  # The chain has a clock of its own.
    chain, source, args = world.chain, SIGNATURE.source(PAGE, OWNER, "0 NOR"), b"flight=LH400"
    miner, module = chain.miners[0], place(world.folder, ECHO).path
    shared = {"simulated": True, "miner": miner.address}  # All members use one simulated enclave.
    verify = "noria.oracle.client.verification.verify_evidence"
    monkeypatch.setattr(verify, lambda pages, **more: verify_evidence(pages, **more | shared))
    world.site.pages["/price"] = b"00" * 64
    request = await chain.ask(await chain.publish(source.terms, source.data), args)
    await chain.advance(10)
    time, observed = request.time + 10, {}
    names = [RequestName(request.question, request.time), None, RequestName(request.question, time)]
    with FunctionSandbox() as sandbox:
        async with (
            world.site.fetcher() as fetcher,
            simulated_enclave(
                world.folder, miner, world.access.genesis_root, module=module
            ) as fetcher.enclave,
        ):
            for key, name in zip(chain.signers, names, strict=False):
                reading = await observe(source, args, time, fetcher.fetch, sandbox, request=name)
                world.records[reading.record_id] = reading.record
                observation = Observation(request.question, time, reading.value, reading.record_id)
                observed[key.address] = observation.sign(chain.genesis_root, key)
        report = build_report(time, chain.panel.number, chain.panel.signers, observed)
        await chain.transact(chain.signers[0], answer_call(1, report, reading.text))
        verified = await verify_report(world.access, await reports.answer_report(world.access, 1), sandbox)
    counted = {each.signer: each.claims is not None for each in verified.observations}
    assert [counted[signer] for signer in observed] == [True, True, False]


@pytest.mark.long
async def test_a_request_without_agreement_expires_and_is_explained(world):
    asking = asyncio.create_task(world.run("ask", world.source(returns="text")[0]))
    request = await world.first_request(asking)
    world.views[request.question, request.time] = [
        {"miner": "0x01", "value": str(text_value(text)), "text": "0x" + text.hex()}
        for text in (b"at 12:01", b"at 12:01", b"at 12:02", b"at 12:13")
    ]
    await world.chain.mine(70)
    await world.chain.advance(200)
    assert_one_line_error(await asking, 1, "has expired", "explain 1")
    expected = "try 1: 4 reporters gave 3 different answers; the first difference is at byte 6: is it a time?"
    assert expected in await world.succeed("explain", "1")
    assert_one_line_error(await world.run("verify", "1"), 1, "has no answer")

    async def pruned(addresses, topics, first, last):
        if first < oldest:
            raise CallFailed("eth_getLogs", PRUNED, "pruned", None)
        return await world.access.logs(addresses, topics, first, last)

    for oldest in (request.block, request.block + 1):
        found = await find_event(SimpleNamespace(head=world.access.head, logs=pruned), Asked, 1)
        assert (found is not None) == (oldest == request.block)


@pytest.mark.slow
async def test_a_new_feed_is_explained_by_its_first_round(world):
    chain, source = world.chain, world.source()[1]
    name = await chain.publish(source.terms, source.data)
    await chain.advance(3700 - chain.now() % 3600)
    feed = FeedDefinition(name, b"", FeedTerms(3600, 3600, 0, 7200, 500, 2))
    await chain.open(feed, NOR)
    first = (chain.now() // 3600 + 1) * 3600
    assert f"is at {format_time(first)}, in 5" in await world.succeed("explain", "Copper")
    await chain.advance(first - chain.now())
    assert "still fetching" in await world.succeed("explain", "Copper")
    await chain.advance(20)
    assert "s ago: 0 of 0 reporters" in await world.succeed("explain", "Copper")
    world.views[feed.question, first] = [{"miner": "0x01", "problem": "private"}] * 4
    assert f"private until {format_time(first + 30)}" in await world.succeed("explain", "Copper")
    await chain.advance(10)
    assert "0 of 4 reporters have a value" in await world.succeed("explain", "Copper")


def test_a_round_of_numbers_is_diagnosed():
    source = build_source(
        {"title": "T", "returns": "number", "decimals": 0, "get": [{"url": PAGE, "path": "$"}]}
    )
    others = [MemberView("a", problem="down\n"), MemberView("b", str(error_value(b"no")), "0x6e6f")]

    def lines(*values):
        return diagnose(source, others + [MemberView("c", str(value)) for value in values], 3, 500)

    assert "agree" in lines(100, 7, 101, 102)[0]
    assert "from 7 to 101, and no 3 are within 5 %" in lines(100, 7, 101)[0]
    assert "1 of 3 reporters have a value" in lines(5)[0]
    assert lines(5)[1:] == ["a  nothing: down", 'b  the error "no"', "c  5"]
