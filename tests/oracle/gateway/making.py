"""A mock of a keyed API, and a gateway in front of it."""

import asyncio
import json
import threading
from contextlib import asynccontextmanager
from urllib.request import ProxyHandler, build_opener

from noria.account.providers.rpc_access import RpcAccess
from noria.operate.servers.oracle_gateway import OracleGateway
from noria.oracle.client.account import OracleAccount
from noria.oracle.gateway.function import GatewayFunction
from tests.oracle.https import PATIENCE, Reply

KEY = "k3y-0f-th3-0wn3r"
URL = "https://data.test/delay"
FEE = "0.005 NOR"
FEE_WEI = 5 * 10**15


class Flights:
    """An API on `server` that demands the key. Its n-th call gives n minutes, once `released` is set."""

    def __init__(self, server):
        self.url = server.url("/flights")
        self.calls = []
        self.released = threading.Event()
        self.released.set()
        server.pages["/flights"] = self._answer

    def _answer(self, request):
        if request.query.get("access_key") != KEY:
            return Reply("no key", 401)
        self.calls.append(request.query["flight"])
        minutes = len(self.calls)
        self.released.wait(PATIENCE)
        return {"minutes": minutes}

    def delay(self, flight: str) -> tuple[bool, int]:
        url = f"{self.url}?access_key={KEY}&flight={flight}"
        with build_opener(ProxyHandler({})).open(url, timeout=PATIENCE) as response:
            minutes = json.load(response)["minutes"]
        if flight == "RAISE":
            raise LookupError(f"no such flight at {url}")
        return True, minutes


@asynccontextmanager
async def running_gateway(node_url, key, function, calls_per_hour=600, log=None):
    """Yield a gateway whose `log` lists its lines."""
    log = [] if log is None else log
    async with RpcAccess(node_url) as access:
        with GatewayFunction(function) as wrapped:
            source = wrapped.signature.source(URL, key.address, FEE)
            account = OracleAccount(access, key, log.append)
            async with OracleGateway(account, wrapped, source, calls_per_hour=calls_per_hour) as gateway:
                gateway.log = log
                yield gateway


async def http_get(port, target, *headers, method="GET"):
    """Return the status, the head in lower case, and the content."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        lines = [f"{method} {target} HTTP/1.1", "host: data.test", "connection: close", *headers, "", ""]
        writer.write("\r\n".join(lines).encode())
        head, _, content = (await reader.read()).partition(b"\r\n\r\n")
    finally:
        writer.close()
    return int(head.split()[1]), head.decode().lower(), content
