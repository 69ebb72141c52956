"""The example's contract asks the example's website."""

import asyncio
import subprocess
import sys

import pytest

from examples.oracle.run import HERE, ask, connect, selector
from noria import Wallet
from noria.oracle.client.account import OracleAccount
from noria.oracle.fetching.fetcher import Fetcher
from noria.oracle.fetching.settings import FetchSettings
from noria.oracle.hub.calls import answer_call
from noria.oracle.hub.views import read_credit
from noria.oracle.observer import observe
from noria.oracle.observer_sandbox import FunctionSandbox
from noria.oracle.sources.file import read_source
from noria.oracle.terms import FeedDefinition, FeedTerms
from noria.primitives.addresses import parse_address
from noria.primitives.types import ZERO_HASH
from tests.cli.command import LIMIT_SECONDS
from tests.contracts.compiler import compiled

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("name", ["Lender", "Thermometer", "ZeroWhenStale"])
def test_the_compiled_code_is_current(name):
    source = HERE / f"{name}.vy"
    assert compiled(source, source.read_text())["bytecode"] == (HERE / f"{name}.hex").read_text().strip()


@pytest.mark.long
async def test_the_callback_stores_the_temperature(world, tmp_path, capsys):
    chain, command = world.chain, [sys.executable, HERE / "website.py", "--port", "0"]
    website = await asyncio.create_subprocess_exec(*command, cwd=tmp_path, stdout=subprocess.PIPE)
    try:
        name, address = (await website.stdout.readline()).decode().strip().split("=")
        settings = FetchSettings(hosts={name: address}, roots=tmp_path / "weather.pem")
        async with Fetcher(settings, timeout_seconds=LIMIT_SECONDS) as fetcher:
            source = read_source(HERE / "weather.json")
            reading = await observe(source, b"city=Oslo", 1, fetcher.fetch, FunctionSandbox())
    finally:
        website.kill()
        await website.communicate()
    await OracleAccount(world.access, world.key, print).publish(source)
    asking = asyncio.create_task(asyncio.to_thread(lambda: ask(connect(Wallet(world.key)), "Oslo")))
    request = await world.first_request(asking)
    report = chain.report(request.question, request.time, reading.value)
    await chain.transact(chain.signers[0], answer_call(1, report))
    await asking
    assert "has stored -3.5 °C for Oslo" in capsys.readouterr().out
    assert await read_credit(world.access, request.requester) == 0


async def test_the_adapter_answers_zero_where_the_feed_reverts(world):
    chain, client = world.chain, await asyncio.to_thread(connect, Wallet(world.key))
    feed = FeedDefinition(ZERO_HASH, b"Copper", FeedTerms(10, 100, 50, 200, decimals=2), (world.key.address,))
    await chain.open(feed)
    adapter = parse_address(await asyncio.to_thread(client.deploy, "ZeroWhenStale", bytes(12) + feed.address))

    async def read(name="latestAnswer"):
        return int.from_bytes(await world.access.call(adapter, selector(f"{name}()")))

    assert (await read(), await read("decimals")) == (0, 2)
    await chain.post(feed, 2400, [world.key])
    assert await read() == 2400
    await chain.advance(201)
    assert await read() == 0
