"""The verbs of the oracle's scenarios. Nodes and commands are real processes, and pages come over TLS.

Any block that is not final can be replaced, and any round can be missed. So each verb waits for its outcome.
"""

import asyncio
import json
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccessError
from noria.bindings.market.calls import call_data
from noria.node.devnet.layout import Network, NodeEntry, has_network, load_network
from noria.node.devnet.processes import stop_nodes
from noria.node.devnet.settings import change_settings
from noria.oracle.hub import views
from noria.oracle.hub.state import FeedState, Seat
from noria.primitives.hexes import format_data, parse_data
from tests.childchain.scenarios.language import World
from tests.childchain.scenarios.main_chain import ask
from tests.childchain.scenarios.processes import Process, until
from tests.childchain.scenarios.worlds import empty_world
from tests.node.networks import make_quick_network
from tests.oracle.chain import read_round
from tests.oracle.https import HttpsServer

LIMIT_SECONDS = 600
EVERY_SECONDS = 4
DOLLAR = 10**8


async def eventually(what: str, check: Callable[[], Awaitable[Any]]) -> Any:
    """Poll until a check returns a true value. A revert or a busy node counts as false."""

    async def attempt() -> Any:
        with suppress(ChainAccessError):
            return await check()

    print(f"{time.strftime('%X')} waiting until {what}")
    return await until(what, attempt, LIMIT_SECONDS)


async def ended(process: Process) -> Process:
    async def has_ended() -> bool:
        return not process.is_running

    await eventually(f"`noria {' '.join(process.popen.args[3:5])}` ends", has_ended)
    return process


async def output(process: Process) -> str:
    return await (await ended(process)).output()


async def read(access: RpcAccess, contract: bytes, signature: str, *arguments: object) -> int:
    return int.from_bytes(await access.call(contract, call_data(signature, *arguments)), signed=True)


def quote(site: HttpsServer, dollars: int) -> None:
    site.pages["/ticker"] = lambda request: {"pair": request.query["pair"], "last": f"{dollars}.00"}


class Reporters:
    """A local network whose miners report, and a user of its first node.

    The user and honest reporters reach `site`. A liar is an ordinary node that reaches `forgery` instead.
    """

    network: Network
    access: RpcAccess
    feed: bytes

    def __init__(self, world: World) -> None:
        self.world, self.folder = world, world.folder / "network"
        self.host, self.user = world.actor("host", funded=False), world.actor("user")
        self.site = world.stack.enter_context(HttpsServer(world.folder))
        self.forgery = world.stack.enter_context(HttpsServer(world.folder))

    # ------------------------------------------------------------ the reporters

    async def manage(self, *words: Any) -> None:
        await output(self.host.noria("network", *words, "--dir", self.folder))

    async def start(self, *options: Any) -> None:
        """Create the network, or restart its stopped nodes."""
        await self.manage("up", "--timeout", f"{LIMIT_SECONDS}s", *options)
        self.network = load_network(self.folder)

    async def corrupt(self, *liars: NodeEntry) -> None:
        change_settings(replace(self.network, nodes=liars), {"oracle_hosts": [_mapping(self.forgery)]})
        await asyncio.to_thread(stop_nodes, self.network, liars)
        await self.start()

    async def drawn(self) -> None:
        """Wait until every panel that can still report consists of all nodes."""

        async def is_complete() -> bool:
            panels = await views.read_valid_panels(self.access)
            return {len(panel.signers) for panel in panels} == {len(self.network.nodes)}

        await eventually("all nodes are in the panel", is_complete)

    async def seat(self, node: NodeEntry) -> Seat:
        miner = parse_data(node.address)
        return await eventually(f"{node.name} has a bond", lambda: views.read_seat(self.access, miner))

    async def signs(self, node: NodeEntry, dollars: int) -> int:
        """Wait until a reporter signs this price, and return the time of that round."""
        question = format_data((await self.state()).question)

        async def round_time() -> int | None:
            newest = int(time.time()) // EVERY_SECONDS * EVERY_SECONDS
            for moment in (newest, newest - 2 * EVERY_SECONDS):
                for each in await ask(self.access, "noria_observations", question, moment):
                    if (each["miner"].lower(), each["value"]) == (
                        node.address.lower(),
                        str(dollars * DOLLAR),
                    ):
                        return moment
            return None

        return await eventually(f"{node.name} signs {dollars}", round_time)

    # ------------------------------------------------------------ the user

    @property
    def fetching(self) -> tuple[Any, ...]:
        return "--arg", "pair=ETH-USD", "--host", _mapping(self.site), "--root", self.site.roots

    def command(self, *words: Any) -> Process:
        return self.user.noria("oracle", *words, "--node", self.world.main.url)

    async def pay(self, *words: Any) -> str:
        """Run a command that sends transactions. Repeat it if a replaced block makes it fail."""
        for _ in range(3):
            process = await ended(self.command(*words, "--private-key-file", self.user.key_file))
            if process.popen.returncode == 0:
                break
            await self.finalised()
        return await process.output()

    async def write_source(self) -> None:
        options = ("--path", "$.last", "--title", "Ether in US dollars", "--output", "price.json")
        url = self.site.url("/ticker?pair={pair}")
        await output(self.user.noria("oracle", "new", url, *options, *self.fetching))

    async def open_feed(self) -> None:
        terms = ("--panel", "--fund", "50 NOR", "--every", f"{EVERY_SECONDS}s")
        self.feed = parse_data(await self.pay("feed", "price.json", *terms, *self.fetching))

    async def state(self) -> FeedState:
        return await eventually("the feed exists", lambda: views.read_feed(self.access, self.feed))

    async def shows(self, dollars: int) -> None:
        async def is_shown() -> bool:
            return await read(self.access, self.feed, "latestAnswer()") == dollars * DOLLAR

        await eventually(f"the feed shows {dollars}", is_shown)

    async def history(self) -> set[float]:
        """Return every price that the feed has shown."""
        numbers = range(1, await read(self.access, self.feed, "latestRound()") + 1)
        rounds = [await read_round(self.access, self.feed, number) for number in numbers]
        return {each.value / DOLLAR for each in rounds if each}

    async def finalised(self) -> None:
        number = (await self.access.head()).number

        async def is_final() -> bool:
            return (
                int((await ask(self.access, "eth_getBlockByNumber", "finalized", False))["number"], 16)
                >= number
            )

        await eventually(f"block {number} is final", is_final)

    async def verify(self, subject: object) -> dict[str, Any]:
        """Return the result of `noria oracle verify`. Repeat it while a record does not arrive in time."""

        async def result() -> dict[str, Any] | None:
            process = await ended(self.command("verify", subject, "--json"))
            found = json.loads(process.out.read_text() or "{}")
            assert found.get("verdict") != "false", found
            return json.loads(await process.output()) if found.get("verdict") == "reproduced" else None

        return await eventually(f"{subject} is verified", result)


@asynccontextmanager
async def scenario(
    folder: Path, nodes: int, *options: str, is_quick: bool = False, source: Path | None = None
) -> AsyncIterator[Reporters]:
    """Yield a new network, and a source whose page says 3,000 dollars. The panel is not drawn yet.

    A quick network has terms of half the length, and its first node must keep running. With `source`, the
    nodes run the Noria in that folder.
    """
    async with empty_world(folder) as world:
        reporters = Reporters(world)
        reporters.host.source = source
        world.stack.callback(_stop, reporters.folder)
        quote(reporters.site, 3000)
        await reporters.write_source()
        reporting = (
            "--oracle",
            "--oracle-host",
            _mapping(reporters.site),
            "--oracle-roots",
            reporters.site.roots,
        )
        if is_quick:
            await asyncio.to_thread(make_quick_network, reporters.folder, nodes)
        await reporters.start("--nodes", nodes, "--units", 1, *reporting, *options)
        await world.join(reporters.network.nodes[0].rpc_url)
        reporters.access = world.main.access
        yield reporters
    assert [log for log in reporters.folder.glob("*.log") if "Traceback" in log.read_text()] == []


def _mapping(site: HttpsServer) -> str:
    return site.environment["NORIA_ORACLE_HOSTS"]


def _stop(folder: Path) -> None:
    if has_network(folder):
        network = load_network(folder)
        stop_nodes(network, network.nodes)
