"""A contract on a child asks a gateway, which follows a node that has no development methods."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from eth_abi.abi import decode

from noria.bindings.market.calls import call_data
from noria.oracle.fetching.fetcher import Fetcher
from noria.oracle.fetching.settings import FetchSettings
from noria.oracle.gateway import results
from noria.oracle.hub.calls import answer_call
from noria.oracle.hub.views import read_credit, read_open_requests
from noria.oracle.observation import Observation, build_report
from noria.oracle.observer import observe
from noria.oracle.observer_sandbox import FunctionSandbox
from noria.primitives.hexes import parse_data
from tests.childchain.parent import LocalParent
from tests.client.runtime import python_runtime
from tests.contracts.compiler import compiled
from tests.oracle.chain import oracle_chain
from tests.oracle.client.world import World
from tests.oracle.gateway.making import FEE_WEI, KEY, running_gateway
from tests.portal.farm import HUB, Farm

pytestmark = pytest.mark.long
BET = Path(__file__).parents[1] / "client" / "bet.vy"


async def test_a_contract_on_a_child_gets_a_tuple_for_one_call_and_the_owner_earns_the_fee(
    api, tmp_path, monkeypatch
):
    def status(city: str) -> tuple[bool, int, str]:
        return *api.delay(city), city

    python_runtime()
    monkeypatch.setattr(results, "AGE_SECONDS_MAX", 10**10)  # This chain's time is not the machine's.
    async with oracle_chain(tmp_path / "main", hub=HUB) as chain, AsyncExitStack() as stack:
        enter = stack.enter_async_context
        owner = chain.keys[9]
        node = await enter(World(chain, None, tmp_path, None).server(development=False))
        gateway = await enter(running_gateway(node.http_url, owner, status))
        sandbox = stack.enter_context(FunctionSandbox())
        fetcher = await enter(Fetcher(FetchSettings(trusted=True)))
        farm = Farm(LocalParent(chain.chain), tmp_path, stack)
        farm.is_silent = True
        child = await farm.child()
        bet = await child.create(parse_data(compiled(Path(BET.name), BET.read_text())["bytecode"]))
        asked = await child.ask(source=gateway.source, client=bet)
        for _ in range(30):
            if requests := await read_open_requests(chain.access):
                break
            await farm.round()
        [request] = requests

        def fetch(url, headers):
            return fetcher.fetch(url.replace("https://data.test", f"http://127.0.0.1:{gateway.port}"))

        readings = await asyncio.gather(
            *(observe(gateway.source, b"city=Leeds", request.time, fetch, sandbox) for _ in chain.signers)
        )
        signed = {
            key.address: Observation(request.question, request.time, each.value).sign(chain.genesis_root, key)
            for key, each in zip(chain.signers, readings, strict=True)
        }
        report = build_report(request.time, chain.panel.number, chain.panel.signers, signed)
        await chain.transact(chain.signers[0], answer_call(request.id, report, readings[0].text))
        await farm.until(asked.id)

        getters = {"is_over()": "bool", "winner()": "int256", "name()": "string"}
        stored = [
            decode([kind], await child.access.call(bet, call_data(f)))[0] for f, kind in getters.items()
        ]
        assert stored == [True, 1, "Leeds"]
        assert (len(signed), api.calls) == (4, ["Leeds"])
        assert await read_credit(chain.access, owner.address) == FEE_WEI
        assert not any(KEY.encode() in each.record for each in readings)
