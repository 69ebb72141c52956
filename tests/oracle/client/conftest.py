import pytest

from noria.account.providers.rpc_access import RpcAccess
from tests.oracle.chain import oracle_chain
from tests.oracle.client.world import World
from tests.oracle.https import HttpsServer


@pytest.fixture
async def world(tmp_path, capsys, monkeypatch):
    with HttpsServer(tmp_path) as site:
        site.pages["/price"] = {"last": "3000.12"}
        async with oracle_chain(tmp_path / "chain") as chain:
            world = World(chain, site, tmp_path, capsys)
            async with world.server() as server, RpcAccess(server.http_url) as world.access:
                for name, value in {**site.environment, "NORIA_NODE": server.http_url}.items():
                    monkeypatch.setenv(name, value)
                yield world
