"""The example for an oracle gateway's proxy, with real nginx between the stand-in and the gateway."""

import asyncio

import httpx
import pytest

from noria.node.dev.oracle import StandInConfig
from noria.oracle.fetching.settings import FetchSettings
from noria.oracle.request_names import RequestName
from tests.deploy.manifests import ROOT
from tests.deploy.nginx_server import nginx
from tests.deploy.nginx_site import NEEDS_NGINX, write_certificate
from tests.network.settings import eventually
from tests.oracle.gateway.conftest import api  # noqa: F401
from tests.oracle.gateway.making import running_gateway
from tests.oracle.gateway.rehearsal_node import development_node, minutes

pytestmark = [pytest.mark.long, NEEDS_NGINX]
EXAMPLE = (ROOT / "deploy/nginx/oracle-gateway.conf").read_text()


async def test_the_proxy_passes_results_hides_the_health_check_and_never_asks_for_a_pause(api, tmp_path):  # noqa: F811
    certificate = write_certificate(tmp_path, ["data.test"])
    fetching = FetchSettings(hosts={"data.test": "127.0.0.1:1"}, roots=certificate)
    async with (
        development_node(StandInConfig(fetching)) as dev,
        running_gateway(dev.node_url, dev.owner, api.delay) as gateway,
    ):
        site = EXAMPLE.replace("/etc/letsencrypt/live/data.example.com", str(tmp_path))
        site = site.replace("addresses 256;", "addresses 32;")  # A smaller flood then reaches the limit.
        async with (
            nginx(tmp_path, gateway.port, site.replace(":8650", f":{gateway.port}")) as port,
            httpx.AsyncClient(base_url=f"https://127.0.0.1:{port}", verify=False, trust_env=False) as http,
        ):
            fetching.hosts["data.test"] = ("127.0.0.1", port)
            seen = set()
            fetch = gateway.app.fetch
            gateway.app.fetch = lambda query, *more: seen.add(more) or fetch(query, *more)
            assert await dev.request(gateway.source) == minutes(1)
            [(client, header)] = seen
            assert client == "127.0.0.1"
            assert RequestName.parse(header)
            assert (await http.get("/health")).status_code == 404

            held = asyncio.Event()
            gateway.app.fetch = lambda *_: hold(held)
            flood = [asyncio.create_task(http.get("/delay?flight=X&time=1")) for _ in range(40)]
            await eventually(lambda: sum(each.done() for each in flood) >= 8)
            held.set()
            responses = await asyncio.gather(*flood)
            assert sorted(each.status_code for each in responses) == [404] * 32 + [503] * 8
            assert not any("retry-after" in each.headers for each in responses)
            assert all("date" in each.headers for each in responses)


async def hold(event):
    await event.wait()
