"""`noria web`: the journal's methods, the forwarded reads and the guards."""

import base64
import itertools
import os
import sqlite3
from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace
from urllib.parse import urlsplit

import httpx
import msgspec
import pytest
from websockets.asyncio.client import connect
from websockets.exceptions import InvalidStatus

from noria.account.jobs.store import explain_job
from noria.bindings.market.job_on_chain import JobOnChain
from noria.bindings.market.values import JobState
from noria.execution.dev.chain import DevChain
from noria.market.requester.call_table import ListedCall, write_calls
from noria.market.requester.journal import JobJournal
from noria.market.requester.status import AssignmentView, JobView
from noria.market.requester.unit_listing import UnitListing
from noria.operate.web import jobs, upstream
from noria.operate.web import server as web_server
from noria.operate.web.forwarding import FORWARDED, NO_NODE
from noria.rpc import Backend, DevAccounts, RpcConfig, RpcServer
from noria.rpc.http.server import CannotListen
from noria.rpc.methods import registry_for
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Status
from tests.market.requester.journal_entries import create, signed
from tests.pages.journals import result_of, writer_for
from tests.rpc.conftest import RpcFailure, Ws

PNG = b"\x89PNG\r\n\x1a\n and the rest"


@pytest.fixture(autouse=True)
def path(tmp_path, monkeypatch):
    monkeypatch.setenv("NORIA_JOBS", str(tmp_path / "jobs.sqlite"))
    monkeypatch.setattr(upstream, "RETRY_SECONDS", 0)
    return tmp_path / "jobs.sqlite"


@pytest.fixture
def journal(path):
    with closing(JobJournal(path)) as opened:
        yield opened


@pytest.fixture
async def node(engine, spec):
    async with (
        DevChain(engine, spec) as chain,
        RpcServer(Backend(chain, "test", DevAccounts({})), RpcConfig(port=0)) as server,
    ):
        server.chain = chain
        yield server


@pytest.fixture
async def url(node):
    async with web_server.serving(0, node.http_url) as found:
        yield found


def opened(url, origin=None):
    return connect(url.replace("http", "ws"), origin=origin or f"http://{urlsplit(url).netloc}", proxy=None)


@pytest.fixture
async def web(url):
    async with opened(url) as socket:
        yield Ws(socket)


def unit(index, **changes):
    made = signed(index)
    return replace(made, receipt=replace(made.receipt, **changes))


async def test_only_the_listed_reads_reach_the_node(web):
    assert (await web("eth_getBlockByNumber", "0x0", False))["number"] == "0x0"
    with pytest.raises(RpcFailure, match="invalid argument 0"):
        await web("eth_getBalance", "nobody", "latest")
    assert not [name for name in FORWARDED if "send" in name or "sign" in name or name.startswith("evm")]
    for name in set(registry_for(development=True).methods) - {*FORWARDED, "noria_server"}:
        if "subscribe" not in name:
            with pytest.raises(RpcFailure, match="does not exist"):
                await web(name)
    for kind in ("logs", "finality"):
        with pytest.raises(RpcFailure, match="subscription in eth"):
            await web("eth_subscribe", kind)


async def test_other_local_pages_are_refused(url):
    with pytest.raises(InvalidStatus, match="403"):
        await opened(url, "http://127.0.0.1:3000")


@pytest.mark.parametrize(
    "start", ["/", "/{other}/", "/{short}/", "/{key}0/", "/{key}%2f", "/x/{key}/", "/%c3%a4/", "/?{key}/"]
)
async def test_nothing_is_served_without_this_servers_key(url, node, journal, start):
    create(journal, "a marked title")
    key = urlsplit(url).path.strip("/")
    async with web_server.serving(0, node.http_url) as other:
        keys = {"key": key, "short": key[:-1], "other": urlsplit(other).path.strip("/")}
    wrong = f"http://{urlsplit(url).netloc}{start.format(**keys)}"
    call = {"jsonrpc": "2.0", "id": 1, "method": "jobs_list"}
    # All requests share a connection, which the first one must not unlock.
    async with httpx.AsyncClient(trust_env=False, timeout=60, headers={"accept": "text/html"}) as http:
        assert "a marked title" in (await http.post(url, json=call)).text
        answers = [await http.post(wrong, json=call) for _ in range(2)]
        answers += [await http.get(wrong + name) for name in ("", "main.js", "health", "metrics")]
        assert {(each.status_code, each.text) for each in answers} == {(403, web_server.NO_KEY)}
        page = await http.get(url)
    assert (page.headers["referrer-policy"], page.headers.get("set-cookie")) == ("no-referrer", None)
    with pytest.raises(InvalidStatus, match="403"):
        await opened(wrong)


async def test_a_taken_port_fails_only_if_it_was_named(url, node, monkeypatch):
    monkeypatch.setattr(web_server, "PORT", urlsplit(url).port)
    async with web_server.serving(None, node.http_url) as other:
        assert urlsplit(other).port != web_server.PORT
    with pytest.raises(CannotListen, match="taken"):
        await web_server.serving(web_server.PORT, node.http_url).__aenter__()


async def test_heads_arrive_until_the_node_stops_and_jobs_stay_readable(web, url, node, journal):
    names = [await web("eth_subscribe", "newHeads") for _ in range(upstream.SUBSCRIPTIONS_MAX)]
    with pytest.raises(RpcFailure, match="too many"):
        await web("eth_subscribe", "newHeads")
    assert [await web("eth_unsubscribe", names[1]) for _ in range(2)] == [True, False]
    await node.chain.mine()
    assert (await web.next(names[0]))["number"] == "0x1"
    await node.stop()
    await web.socket.wait_closed()
    assert web.socket.close_code == 1013
    job = create(journal)
    view = JobView("running", "", "1", "1", 1, 1, 7)
    journal.update(job, number=7, state="running", view=msgspec.json.encode(view))
    journal.release(job)
    async with opened(url) as socket:
        shown = await Ws(socket)("jobs_show", job)
        assert shown["state"] == "left"
        assert shown["explanation"]["shown_summary"].startswith("Job 7 is no longer running")
        for call in (("eth_subscribe", "newHeads"), ("eth_blockNumber",)):
            with pytest.raises(RpcFailure) as failure:
                await Ws(socket)(*call)
            assert failure.value.code == NO_NODE
        for explanation in (shown["explanation"], await Ws(socket)("jobs_explain", job)):
            assert "on chain is unknown" in explanation["reasons"][0]["message"]


@pytest.mark.parametrize(("block", "words"), [(14, "can be paid until block 14"), (15, "refund is due")])
def test_a_closing_job_says_whether_its_refund_is_due(journal, block, words):
    job = create(journal)
    journal.set_state(job, "closing", 7)
    journal.release(job)
    found = JobOnChain(SimpleNamespace(state=JobState.CLOSING, closing_block=10), [], block, 4)
    [stored] = journal.jobs(limit=1)
    assert words in explain_job(stored, found).reasons[0].message


async def test_a_missing_journal_is_not_created_and_a_newer_one_is_named(web, path):
    assert await web("jobs_list") == {"next": None, "jobs": []}
    assert not path.exists()
    with closing(sqlite3.connect(path)) as newer:
        newer.execute("pragma user_version = 99")
    with pytest.raises(RpcFailure, match="has version 99"):
        await web("jobs_list")


async def test_jobs_with_one_number_stay_apart_and_keep_their_keys_secret(web, journal):
    places = tuple(
        AssignmentView(k, "0x", "1", "1", "ready", done=n, units_per_second=2) for k, n in enumerate((10, 30))
    )
    view = JobView(
        "running",
        "0x",
        "9",
        "1",
        2,
        2,
        7,
        spent=str(2**70),
        units=100,
        done=10,
        fuel=2**60 + 1,
        assignments=places,
    )
    for title in "abc":
        journal.update(create(journal, title), number=7, state="running", view=msgspec.json.encode(view))
    first = await web("jobs_list", None, 2)
    rest = await web("jobs_list", first["next"], 2)
    assert ([job["title"] for job in first["jobs"] + rest["jobs"]], rest["next"]) == (["c", "b", "a"], None)
    assert [job["is_latest"] for job in first["jobs"]] == [True, False]
    assert ((await web("jobs_find", 7))["id"], await web("jobs_find", 2)) == (3, None)
    shown = await web("jobs_show", 2)
    assert (shown["title"], shown["is_latest"], shown["fuel"]) == ("b", False, str(2**60 + 1))
    assert (shown["expected_wei"], shown["seconds_left"]) == (str(5 * 2**70), 40)
    assert journal.jobs()[0].session_key.hex() not in str([first, shown])
    assert [await web("jobs_show", job) for job in (0, 4, 2**64 - 1)] == [None] * 3


async def test_calls_are_paged_with_the_running_and_failed_ones_first(web, journal):
    job, other = create(journal), create(journal)
    states = {3: "failed", 5: "running", 7: "failed"}
    log = "10%\r\x1b[34;20m100%\x1b[0m"
    rows = [ListedCall(n, "line", n, n, f"fit {n}", states.get(n, "done"), log=log) for n in range(201)]
    write_calls(journal.path, job, rows)
    found, cursor = [], None
    for count in (1, 2, 2, 10**9):
        page = await web("jobs_calls", job, cursor, None, count)
        found, cursor = found + page["calls"], page["next"]
    order = [5, 3, 7, 0, 1, 2, 4, 6, *range(8, 201)]
    assert ([row["name"] for row in found], cursor) == ([f"line {n}" for n in order], None)
    assert page["counts"] == {"running": 1, "failed": 2, "done": 198}
    assert len((await web("jobs_calls", job, 0, None, 10**9))["calls"]) == 200
    assert (await web("jobs_calls", job, 0, "7"))["calls"] == [found[2]]
    assert await web("jobs_call", job, found[2]["key"]) == found[2] | {"log": "100%"}
    assert await web("jobs_call", other, found[2]["key"]) is None
    assert (await web("jobs_calls", job, 2**64 - 1))["calls"] == (await web("jobs_calls", 9))["calls"] == []
    with pytest.raises(RpcFailure, match="names no call"):
        await web("jobs_call", job, "9" * 30)


async def test_a_jobs_summary_has_its_most_frequent_failure_first(web, journal):
    writer = writer_for(journal, clock=itertools.count().__next__)
    kinds = {3: "KeyError", 5: "ValueError", 6: "ValueError"}
    for n in range(8):
        writer.keep(result_of(n, f"line {n} \udcff" + "x" * 300 * (n == 5), kinds.get(n), miners=2))
    writer.keep(replace(result_of(8, "short"), status=Status.OUT_OF_FUEL, is_counted=False))
    writer.write(lambda: JobView("running", "", "1", "1", 2, 2), force=True)
    summary = (await web("jobs_show", writer.row))["summary"]
    assert (sum(summary["done"]), [sum(lane["results"]) for lane in summary["lanes"]]) == (8, [9, 8])
    most, other = summary["failures"]
    assert (most["kind"], most["units"], most["message"]) == ("ValueError", 2, "bad 5")
    assert (most["place"], len(most["label"]), other["label"]) == ("fit.py, line 7", 201, "line 3 ?")


async def test_a_failure_has_the_real_names_of_the_users_files(web, journal):
    writer = writer_for(journal)
    writer.restore = lambda text: text.replace("fit.py", "/home/ada/fit.py")
    writer.keep(result_of(0, raised="KeyError"))
    writer.write(lambda: JobView("running", "", "1", "1", 1, 1), force=True)
    [failure] = (await web("jobs_show", writer.row))["summary"]["failures"]
    assert failure["place"] == "/home/ada/fit.py, line 7"
    assert '"/home/ada/fit.py"' in (await web("jobs_call", writer.row, "0"))["log"]


async def test_a_confidential_job_stores_no_input(web, journal):
    writer = writer_for(journal, custody=object())
    writer.keep(replace(result_of(0, "fit('a secret')"), status=Status.FAILED))
    writer.write(lambda: JobView("running", "", "1", "1", 1, 1), force=True)
    assert "secret" not in (await web("jobs_calls", writer.row))["calls"][0]["input"]
    assert not any(b"a secret" in file.read_bytes() for file in journal.path.parent.glob("jobs.sqlite*"))


async def test_a_job_of_an_earlier_release_has_receipts_but_no_summary(web, journal):
    journal.add_receipts(job := create(journal), [(unit(0), b"")])
    assert (await web("jobs_show", job))["summary"] is None
    assert len((await web("jobs_calls", job))["calls"]) == 1


async def test_only_an_image_that_matches_its_receipt_is_sent(web, journal, tmp_path):
    job, file, made = create(journal), tmp_path / "out", unit(0, output_id=blob_id(PNG))
    journal.add_receipts(job, [(made, b"")])
    unit_id = f"0x{made.receipt.unit_id.hex()}"
    assert await web("jobs_output", job, unit_id) is None
    with closing(UnitListing(journal, job)) as listing:
        listing.note_output(made.receipt.unit_id, file)
    for make, words in (
        (lambda: None, "No such file"),
        (lambda: os.mkfifo(file), "not a regular file"),
        (lambda: file.write_text("<svg/>"), "not a PNG"),
        (lambda: file.write_bytes(PNG + b"!"), "has changed"),
        (lambda: file.write_bytes(PNG + bytes(jobs.IMAGE_BYTES_MAX)), "8 MiB"),
    ):
        make()
        found = await web("jobs_output", job, unit_id)
        assert (found["base64"], words in found["problem"]) == (None, True), found
        file.unlink(missing_ok=True)
    file.write_bytes(PNG)
    found = await web("jobs_output", job, unit_id)
    assert (found["type"], base64.b64decode(found["base64"])) == ("image/png", PNG)


async def test_the_page_gets_the_progress_without_retries(web, journal):
    view = JobView(
        "running", "", "1", "1", 1, 1, 7, units=37, done=35, retried=7, is_native=True, held_back=2
    )
    row = create(journal)
    journal.update(row, number=7, state="running", view=msgspec.json.encode(view))
    job = await web("jobs_show", row)
    assert job["shown"] == {"state": "waiting", "units": 30, "done": 28, "retried": 7}
    assert job["explanation"]["shown_summary"].startswith("Job 7 is waiting: 28 of 30 units done")
