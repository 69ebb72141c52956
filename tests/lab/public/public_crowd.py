"""Many strangers, each with an address of its own. The lab's router runs this program, which prints JSON.

python -m tests.lab.public.public_crowd newcomers|filters|faucet NETWORK_FILE
"""

import asyncio
import json
import secrets
import ssl
import sys
from pathlib import Path
from urllib.parse import urlsplit

from noria.network.joining.network_file import NetworkFile, parse_network_file
from noria.network.names import resolve
from noria.node.logs import configure_logging
from noria.primitives.system.limits import allow_open_files
from noria.primitives.types import NOR
from tests.network.crowd import PeerCrowd

ADDRESSES = "10.78.0.0/16"
NEWCOMERS = 200
RECONNECTING = 16
CLIENTS = 1_000
WALLETS = 60
TLS = ssl.create_default_context()


def address(block: int, number: int = 0) -> str:
    """Return one of `ADDRESSES`. A block has a thousand."""
    return f"10.78.{4 * block + number // 250}.{1 + number % 250}"


async def post(url: str, source: str, calls: list[tuple], claimed: str = "203.0.113.9") -> list[dict]:
    """Send a batch from an address, with a header that claims another one."""
    host = urlsplit(url).hostname
    batch = [{"jsonrpc": "2.0", "id": 1, "method": method, "params": params} for method, *params in calls]
    body = json.dumps(batch)
    reader, writer = await asyncio.open_connection(host, 443, ssl=TLS, local_addr=(source, 0))
    head = f"POST / HTTP/1.0\r\nhost: {host}\r\ncontent-type: application/json\r\nx-forwarded-for: {claimed}"
    writer.write(f"{head}\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())
    answer = await reader.read()
    writer.close()
    return json.loads(answer.partition(b"\r\n\r\n")[2])


async def newcomers(file: NetworkFile) -> dict:
    """Arrive at the first seed one a second, while one address keeps reconnecting."""
    [seed] = await resolve(file.seeds[0])
    async with (
        PeerCrowd(seed, file.genesis_root, file.spec.parameters) as crowd,
        asyncio.TaskGroup() as group,
    ):
        flood = [group.create_task(crowd.keep_reconnecting(address(0))) for _ in range(RECONNECTING)]
        arrivals = []
        for number in range(NEWCOMERS):
            await asyncio.sleep(1)
            arrivals.append(group.create_task(crowd.newcomer(address(1, number))))
        seconds = await asyncio.gather(*arrivals)
        for task in flood:
            task.cancel()
    return {"seconds": seconds, "connections": crowd.reconnections}


async def filters(file: NetworkFile) -> dict:
    """Install one filter for each client. The first client then asks for more under another name."""

    async def install(number: int, count: int = 1, claimed: str = "203.0.113.9") -> int:
        calls = [("eth_newBlockFilter",)] * count
        return sum(
            "result" in each for each in await post(file.rpc_urls[0], address(2, number), calls, claimed)
        )

    granted = []
    for first in range(0, CLIENTS, 50):
        granted += await asyncio.gather(*map(install, range(first, first + 50)))
    return {"granted": sum(granted), "further": await install(0, 20, "203.0.113.10")}


async def faucet(file: NetworkFile) -> dict:
    """Ask the first faucet for wallets from one address and from many, and all faucets for bonds."""

    async def ask(url: str, source: str, purpose: str) -> dict:
        receiver, request = f"0x{secrets.token_hex(20)}", f"0x{secrets.token_hex(32)}"
        call = ("noria_faucet", receiver, str(10**6 * NOR), purpose, request)
        while True:
            [answer] = await post(url, source, [call], claimed=f"203.0.113.{secrets.randbelow(250)}")
            if answer["result"]["status"] not in ("busy", "pending"):
                return {"receiver": receiver, **answer["result"]}
            await asyncio.sleep(1)

    first = file.rpc_urls[0]
    requests = {
        "one": [ask(first, address(3), "wallet") for _ in range(20)],
        "many": [ask(first, address(4, number), "wallet") for number in range(WALLETS)],
        "bonds": [ask(url, address(5, number), "bond") for url in file.rpc_urls for number in range(5)],
    }
    answers = await asyncio.gather(*(asyncio.gather(*each) for each in requests.values()))
    return dict(zip(requests, answers, strict=True))


if __name__ == "__main__":
    configure_logging("error")
    allow_open_files(8_192)
    act = {"newcomers": newcomers, "filters": filters, "faucet": faucet}[sys.argv[1]]
    print(json.dumps(asyncio.run(act(parse_network_file(Path(sys.argv[2]).read_bytes(), None)))))
