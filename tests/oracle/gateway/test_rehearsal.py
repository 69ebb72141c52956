"""A gateway beside ``noria dev --oracle``, through JSON-RPC, HTTP and the sandbox."""

import asyncio
import errno
import json
import os
import signal
import sys

import pytest

from noria.account.providers.rpc_access import RpcAccess
from noria.node.dev.oracle import StandInConfig
from noria.operate.servers.oracle_gateway import GatewayStuck
from noria.oracle import rehearsal
from noria.oracle.client.explanation import GATEWAY_NOTE, explain_request
from noria.oracle.gateway import results, waiting_room
from noria.oracle.hub.views import read_credit
from tests.cli.command import assert_one_line_error, noria_here
from tests.network.settings import eventually
from tests.node.dev.oracle_developer import CLIENT, DAY, client_code
from tests.oracle.gateway.making import FEE_WEI, KEY, URL, http_get, running_gateway
from tests.oracle.gateway.rehearsal_node import development_node, minutes
from tests.oracle.https import HttpsServer

pytestmark = pytest.mark.long
FAILED = (b"", b"the function failed")


@pytest.fixture
async def dev():
    async with development_node() as running:
        yield running


async def test_each_request_gets_a_new_value_however_the_chain_jumps_or_goes_back(dev, api):
    async with running_gateway(dev.node_url, dev.owner, api.delay) as gateway:
        source = gateway.source
        time = dev.chain.head.timestamp + DAY
        blocks = []
        for count in (1, 2):
            snapshot = await dev("evm_snapshot")
            await dev("evm_setNextBlockTimestamp", time)
            assert await dev.request(source) == minutes(count)
            blocks.append(await dev("eth_getBlockByNumber", hex(dev.chain.head.number - 1), False))
            await dev("evm_revert", snapshot)
        assert blocks[0]["hash"] == blocks[1]["hash"]
        await dev("evm_setTime", time - 300 * DAY)
        assert await dev.request(source) == minutes(3)
        assert (await http_get(gateway.port, "/health"))[0] == 200

        await dev("anvil_reset")
        await http_get(gateway.port, "/delay?flight=LH400&time=1")  # It waits until the gateway has noticed.
        await dev("anvil_setCode", CLIENT, client_code())
        assert await dev.request(source) == minutes(4)
        assert len(api.calls) == 4


async def test_the_stand_in_waits_for_a_slow_api_as_a_panel_does(dev, api, monkeypatch):
    for module in (waiting_room, rehearsal):
        monkeypatch.setattr(module, "WAIT_SECONDS", 0.2)
    async with running_gateway(dev.node_url, dev.owner, api.delay) as gateway:
        fetch = gateway.app.fetch

        async def release_after_a_vain_fetch(*arguments):
            result = await fetch(*arguments)
            api.released.set()
            return result

        gateway.app.fetch = release_after_a_vain_fetch
        api.released.clear()
        assert await dev.request(gateway.source) == minutes(1)
        assert api.calls == ["LH400"]


async def test_a_request_survives_a_restart_but_does_not_wait_for_a_gateway_that_was_down(
    dev, api, monkeypatch
):
    api.released.clear()
    async with running_gateway(dev.node_url, dev.owner, api.delay) as gateway:
        asking = asyncio.create_task(dev.request(gateway.source))
        await eventually(lambda: api.calls and len(gateway.app.room))
        await http_get(gateway.port, "/delay?flight=X&time=1")  # It waits until the node has heard the port.
    api.released.set()
    async with running_gateway(dev.node_url, dev.owner, api.delay):
        assert await asking == minutes(2)
    monkeypatch.setattr(rehearsal, "TRY_DELAYS_SECONDS", (DAY,))
    await dev("evm_mine")
    assert await dev.request(gateway.source) == (b"", b"too few pages gave a value")


async def test_an_exception_that_quotes_the_key_returns_the_fee_and_shows_the_key_nowhere(dev, api):
    """Attack: a stranger provokes an error that quotes a gateway's key.

    A failure gives an empty 404. The log omits the exception's message.
    """
    async with (
        running_gateway(dev.node_url, dev.owner, api.delay) as gateway,
        RpcAccess(dev.node_url) as node,
    ):
        assert await dev.request(gateway.source, b"flight=RAISE") == FAILED
        assert GATEWAY_NOTE in await explain_request(node, 1)
        assert await dev.request(gateway.source, b"flight=LH400&seat=1") != minutes(2)
        assert await read_credit(node, dev.owner.address) == 0
        assert await dev.request(gateway.source) == minutes(2)
        assert await read_credit(node, dev.owner.address) == FEE_WEI
        blocks = [await dev("eth_getBlockByNumber", hex(n), True) for n in range(dev.chain.head.number + 1)]
        public = json.dumps(blocks) + str(await http_get(gateway.port, "/health")) + str(gateway.log)
        assert gateway.source.data.hex() in public
        assert KEY not in public
        assert KEY.encode().hex() not in public
        assert any("making.py, line" in line and "LookupError" in line for line in gateway.log)


async def test_the_command_serves_ask_and_stops_at_a_signal(dev, tmp_path, capsys):
    (tmp_path / "settings.py").write_text("FACTOR = 2")
    (tmp_path / "firm.py").write_text(
        "import settings\nprint('loading')\n\n"
        "async def double(n: int) -> list[int]:\n    print('called')\n    return [n, settings.FACTOR * n]\n"
    )
    (tmp_path / "key").write_text(dev.owner.secret.hex())
    paying = ("--private-key-file", str(tmp_path / "key"), "--node", dev.node_url)
    options = ("--url", URL, "--fee", "0.02 NOR", "--calls-per-hour", "5", "--port", "0", *paying)
    command = (sys.executable, "-m", "noria.cli.main", "oracle", "gateway", f"{tmp_path}/firm.py:double")
    process = await asyncio.create_subprocess_exec(*command, *options, stdout=-1, stderr=-1)

    async def ask(*words):
        return await asyncio.to_thread(noria_here, capsys, "oracle", "ask", name, *words, *paying)

    try:
        name = (await process.stdout.readline()).decode().strip()
        assert name.startswith("0x"), await process.stderr.read()
        assert_one_line_error(await ask("--arg", "n=many"), 2, "n must be a decimal integer")
        asked = await ask("--arg", "n=-21")
        assert asked.stdout == "[-21, -42]\n", asked
    finally:
        if process.returncode is None:
            process.send_signal(signal.SIGTERM)
        output, log = await process.communicate()
    assert (process.returncode, output) == (0, b"")
    assert log.count(b"called\n") == 1
    assert b"warning: message relayers skip" in log
    assert b"Traceback" not in log


async def test_the_command_and_a_function_that_prints_work_without_their_log(dev, tmp_path, capsys):
    (tmp_path / "firm.py").write_text("def same(n: int) -> int:\n    print('called')\n    return n\n")
    (tmp_path / "key").write_text(dev.owner.secret.hex())
    paying = ("--private-key-file", str(tmp_path / "key"), "--node", dev.node_url)
    options = ("--url", URL, "--fee", "0.02 NOR", "--calls-per-hour", "5", "--port", "0", *paying)
    command = (sys.executable, "-m", "noria.cli.main", "oracle", "gateway", f"{tmp_path}/firm.py:same")
    reader, log = os.pipe()
    os.close(reader)
    process = await asyncio.create_subprocess_exec(*command, *options, stdout=-1, stderr=log)
    os.close(log)
    try:
        name = (await process.stdout.readline()).decode().strip()
        asked = await asyncio.to_thread(noria_here, capsys, "oracle", "ask", name, "--arg", "n=7", *paying)
        assert asked.stdout == "7\n", asked
    finally:
        if process.returncode is None:
            process.send_signal(signal.SIGTERM)
        await process.communicate()
    assert process.returncode == 0


async def test_a_response_is_a_result_or_an_empty_404_and_no_fetch_causes_a_call(dev, api):
    async with running_gateway(dev.node_url, dev.owner, api.delay) as gateway:
        await dev.request(gateway.source)
        time = int(
            (await dev("eth_getBlockByNumber", hex(dev.chain.head.number - 1), False))["timestamp"], 16
        )
        paid = f"/delay?flight=LH400&time={time}"
        responses = [await http_get(gateway.port, paid), await http_get(gateway.port, paid, method="POST")]
        for target in ("/", paid.replace("delay", "other"), paid + "&x=1", paid + "9" * 5_000, "/delay?%ff"):
            responses.append(await http_get(gateway.port, target, "x-forwarded-for: nonsense"))
        for batch in range(10):
            unpaid = (f"/delay?flight=X{n}&time={time + batch}" for n in range(100))
            responses += await asyncio.gather(*(http_get(gateway.port, target) for target in unpaid))
        found = [(status, content) for status, _, content in responses]
        assert found == [(200, minutes(1)[0].hex().encode())] + [(404, b"")] * 1_006
        assert all("cache-control: no-store" in head and "date: " in head for _, head, _ in responses)
        assert api.calls == ["LH400"]


async def test_a_page_that_is_no_gateways_gives_an_error(api, tmp_path):
    with HttpsServer(tmp_path / "site", ["data.test"]) as site:
        async with (
            development_node(StandInConfig(site.settings())) as dev,
            running_gateway(dev.node_url, dev.owner, api.delay) as gateway,
        ):
            for page in (b"", b"<html>", b"cafe"):
                site.pages["/delay"] = page
                assert await dev.request(gateway.source) == FAILED
            site.pages["/delay"] = b"00" * 1_024
            longest = b"flight=" + b"%2B" * 339
            assert await dev.request(gateway.source, longest) == (bytes(1_024), b"")


async def test_a_log_on_a_full_disk_costs_no_answer(dev, api):
    class FullLog(list):
        def append(self, line):
            if line.startswith("request"):
                raise OSError(errno.ENOSPC, "No space left on device")

    async with running_gateway(dev.node_url, dev.owner, api.delay, log=FullLog()) as gateway:
        assert await dev.request(gateway.source) == minutes(1)
        assert await dev.request(gateway.source, b"flight=LH400&seat=1") != minutes(2)
        assert await dev.request(gateway.source) == minutes(2)


async def test_a_gateway_whose_calls_all_hang_says_so_and_ends(dev, api, monkeypatch):
    monkeypatch.setattr(results, "CALL_SECONDS", -0.9)
    monkeypatch.setattr(results, "CALLS_AT_ONCE", 1)
    monkeypatch.setattr(rehearsal, "TRY_DELAYS_SECONDS", (0,))
    api.released.clear()
    async with running_gateway(dev.node_url, dev.owner, api.delay) as gateway:
        asking = asyncio.create_task(dev.request(gateway.source))
        with pytest.raises(GatewayStuck, match="give each of its network calls a time limit"):
            await gateway.wait()
        status, _, content = await http_get(gateway.port, "/health")
        assert (status, json.loads(content)["problems"]) == (503, ["a call of the function hangs"])
    assert await asking in (FAILED, (b"", b"too few pages gave a value"))
