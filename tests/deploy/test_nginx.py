"""The example for nginx, with real nginx in front of a full node."""

import asyncio
import json
import ssl
import time
from contextlib import asynccontextmanager

import httpx
import pytest
from structlog.testing import capture_logs
from websockets.asyncio.client import connect

from noria.account.providers.node_errors import NodeUnreachable
from noria.account.providers.rpc_access import RpcAccess
from noria.node.config import NodeConfig
from noria.node.full import FullNode
from noria.node.view import NodeView
from noria.rpc import Backend, RpcServer
from noria.rpc.config import node_rpc_config
from tests.deploy.nginx_server import nginx
from tests.deploy.nginx_site import EXAMPLE, NEEDS_NGINX, write_certificate
from tests.node.monitored import specified

pytestmark = [pytest.mark.long, NEEDS_NGINX]
FILTER = {"jsonrpc": "2.0", "id": 1, "method": "eth_newBlockFilter"}


@pytest.fixture
def tls(tmp_path, monkeypatch):
    """Write a certificate for localhost, and return a context that trusts it. So do Noria's clients."""
    certificate = write_certificate(tmp_path, ["localhost"])
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    return ssl.create_default_context(cafile=certificate)


@asynccontextmanager
async def public_node(folder, **settings):
    miner = specified(folder / "node", int(time.time()))
    config = NodeConfig(
        data_dir=miner.data_dir,
        spec=miner.spec,
        programs=miner.programs,
        listen=miner.listen,
        rpc_port=0,
        rpc_public=True,
        **settings,
    )
    async with FullNode(config, "noria/0") as node:
        backend = Backend(node.execution, node.version, consensus=NodeView(node))
        async with RpcServer(backend, node_rpc_config(config)) as server:
            yield server


async def install_filters(port, tls, source, count=1, claimed="203.0.113.9"):
    """Send from another loopback address with a forged header, and return how many filters were granted."""
    reader, writer = await asyncio.open_connection(
        "127.0.0.1", port, ssl=tls, server_hostname=tls and "localhost", local_addr=(source, 0)
    )
    body = json.dumps([FILTER] * count)
    head = "POST / HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\nconnection: close\r\n"
    writer.write(f"{head}x-forwarded-for: {claimed}\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())
    answer = await reader.read()
    writer.close()
    return answer.count(b'"result"')


async def test_the_example_serves_a_thousand_clients_and_hides_the_metrics(tmp_path, tls):
    (tmp_path / "network.json").write_text('{"serial": 1}')
    async with (
        public_node(tmp_path, rpc_proxy=("127.0.0.1",)) as server,
        nginx(tmp_path, server.port) as port,
        httpx.AsyncClient(verify=tls, trust_env=False, timeout=60) as http,
    ):
        url = f"https://localhost:{port}"
        sources = [f"127.1.{number // 250}.{1 + number % 250}" for number in range(1_000)]
        for first in range(0, len(sources), 100):
            granted = await asyncio.gather(
                *(install_filters(port, tls, each) for each in sources[first:][:100])
            )
            assert granted == [1] * 100
        # The first client has one filter. Another name gains it nothing, through the proxy or past it.
        assert await install_filters(port, tls, sources[0], 20, "203.0.113.10") == 15
        assert await install_filters(server.port, None, sources[0], 1, "203.0.113.11") == 0

        for path in ("/metrics", "/%6detrics", "/metrics?a", "//metrics", "/metrics/"):
            assert (await http.get(url + path)).status_code == 404
        assert "noria_disk_free_bytes" in (await http.get(f"{server.http_url}/metrics")).text
        assert (await http.get(f"{url}/network.json")).json() == {"serial": 1}
        assert "<html" in (await http.get(url, headers={"accept": "text/html"})).text
        async with connect(f"wss://localhost:{port}", ssl=tls, origin=url, proxy=None) as page:
            await page.send(json.dumps(FILTER | {"method": "noria_server"}))
            assert json.loads(await page.recv())["result"]["own"] is False
        async with RpcAccess(url) as access:
            assert await access.raw_header(0)


async def test_a_bare_proxy_and_a_forgotten_setting_are_safe_and_loud(tmp_path, tls):
    bare = (
        EXAMPLE[: EXAMPLE.index("proxy_http_version")].replace("http://noria", "http://127.0.0.1:8545") + "}}"
    )
    async with (
        public_node(tmp_path) as server,
        nginx(tmp_path, server.port, bare) as port,
        httpx.AsyncClient(verify=tls, trust_env=False, timeout=60) as http,
    ):
        url = f"https://localhost:{port}"
        with capture_logs() as logs:
            assert (await http.post(url, json=[FILTER] * 20)).text.count("127.0.0.1 may have 16") == 4
        assert "rpc_proxy_not_trusted" in [each["event"] for each in logs]
        assert "error" in (await http.post(url, json=FILTER | {"method": "noria_machine"})).json()
        assert "error" not in (await http.post(server.http_url, json=[FILTER] * 20)).text
        with pytest.raises(NodeUnreachable, match=r"reverse proxy .* Upgrade and Connection"):
            await RpcAccess(url).start()
        await server.stop()
        with pytest.raises(NodeUnreachable, match="reverse proxy answered HTTP 502"):
            await RpcAccess(url).start()
