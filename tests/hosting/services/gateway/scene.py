"""A real gateway in front of pipe servers, which lead to a server on loopback. Only the chain is made up."""

import asyncio
import socket
import time
from contextlib import AsyncExitStack, asynccontextmanager
from types import SimpleNamespace

import uvicorn

from noria.hosting.gateway.settings import GatewaySettings
from noria.hosting.http_messages import HttpError, parse_response
from noria.hosting.links import HostNotReached
from noria.hosting.messages import decode
from noria.hosting.services.client.opening import make_link
from noria.hosting.services.gateway import services
from noria.hosting.services.gateway.services import ServiceGateway
from noria.hosting.services.host.proxy import pump
from noria.hosting.services.messages import Opening
from noria.hosting.services.pipe.channel import ChannelRefused
from noria.hosting.services.pipe.server import PipeServer
from noria.hosting.services.tickets import InvalidLoginTicket, TicketAudience, check_ticket
from noria.network.errors import Refusal, RequestRefused
from noria.operate.servers.gateway import listening
from noria.primitives.concurrency.background import stop_tasks
from noria.primitives.hashes import keccak256
from noria.primitives.keys import PrivateKey

OWNER, STRANGER = (PrivateKey(bytes([n]) * 32) for n in (1, 2))
FIRST, SECOND = b"a" * 20, b"b" * 20
GENESIS = b"g" * 32
PEER = "the-gateway"


async def _open():
    pass


async def _never():
    return False


class Scene:
    """Stands in for `Hosts` and `Links`. `dash` and `wiki` are services, and other names are sandboxed."""

    def __init__(self, server_port, *, is_public):
        self.server_port = server_port
        self.is_public = is_public
        self.access = SimpleNamespace(genesis_root=GENESIS)
        self.transport = SimpleNamespace(peer_id=PEER)
        self.named_leader = self.leader = FIRST
        self.members = {FIRST, SECOND, OWNER.address}
        self.dead = set()
        self.openings = []
        self.sandboxed = []
        self.sandbox_answer = b"HTTP/1.1 200 OK\r\nContent-Type: text/html\r\n\r\n<h1>sibling</h1>"
        self.servers = {}

    async def app(self, name):
        if name == "frozen":
            raise HttpError(402, "The application is frozen.")
        term = SimpleNamespace(members=(self.named_leader,))
        return SimpleNamespace(
            name=name, id=keccak256(name.encode()), owner=OWNER.address, lease=b"l", term=term
        )

    async def version(self, name):
        return SimpleNamespace(is_native=name in ("dash", "wiki"), is_static=False), []

    async def visit(self, request):
        self.sandboxed.append(request)
        return parse_response(self.sandbox_answer)

    async def is_member(self, _access, account):
        return account in self.members

    async def connect(self, host):
        if host in self.dead:
            raise HostNotReached("it is dead")

    async def call(self, host, call):
        async def serve(peer, opening, channel):
            await self._serve(host, call.name, peer, decode(opening, Opening), channel)

        await self.connect(host)
        if (host, call.name) not in self.servers:
            self.servers[host, call.name] = PipeServer(serve, _open)
        try:
            return await self.servers[host, call.name].answer(PEER, call.body)
        except Refusal as refusal:
            raise RequestRefused(str(refusal)) from None

    async def _serve(self, host, name, peer, opening, channel):
        self.openings.append((host, opening))
        if host != self.leader:
            raise ChannelRefused(421, "this host does not lead")
        if opening.is_probe or not self.is_public:
            audience = TicketAudience.of(GENESIS, await self.app(name), peer, opening.origin)
            try:
                account = check_ticket(opening.ticket, audience, time.time()).account
            except InvalidLoginTicket as error:
                raise ChannelRefused(401, str(error)) from None
            if account not in self.members:
                raise ChannelRefused(403, "only members may visit")
        if opening.is_probe:
            channel.end()
            return
        with socket.socket() as server:
            server.setblocking(False)
            await asyncio.get_running_loop().sock_connect(server, ("127.0.0.1", self.server_port))
            await pump(channel, server, _open, _never)

    async def close(self):
        for server in self.servers.values():
            await server.close()

    def origin(self, name="dash"):
        return f"http://{name}.localhost:{self.port}"

    async def link(self, name="dash", key=OWNER, origin=None):
        return await make_link(self.services, key, name, origin or self.origin(name))


@asynccontextmanager
async def running_uvicorn(app, **options):
    """Yield the port of a plain uvicorn."""
    options |= {
        "interface": "asgi3",
        "lifespan": "off",
        "log_config": None,
        "log_level": "critical",
        "date_header": False,
    }
    config = uvicorn.Config(app, ws="websockets-sansio", ws_max_size=1 << 28, proxy_headers=False, **options)
    config.load()
    server = uvicorn.Server(config)
    server.lifespan = config.lifespan_class(config)
    with socket.create_server(("127.0.0.1", 0), backlog=1024) as listener:
        await server.startup(sockets=[listener])
        try:
            yield listener.getsockname()[1]
        finally:
            server.servers[0].close()
            for connection in list(server.server_state.connections):
                connection.transport.abort()
            await stop_tasks(server.server_state.tasks)


@asynccontextmanager
async def running_script(handle):
    """Yield the port of a server that calls `handle(reader, writer)` after each request's head."""
    tasks = []

    async def serve(reader, writer):
        tasks.append(asyncio.current_task())
        try:
            await reader.readuntil(b"\r\n\r\n")
            await handle(reader, writer)
        except (OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            pass
        finally:
            writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        try:
            yield server.sockets[0].getsockname()[1]
        finally:
            await stop_tasks(tasks)


async def start_scene(stack: AsyncExitStack, monkeypatch, server, *, is_public=True, rate=0, **settings):
    scene = Scene(await stack.enter_async_context(server), is_public=is_public)
    monkeypatch.setattr(services, "is_member", scene.is_member)
    monkeypatch.setattr(services, "RETRY_SECONDS", 0.02)
    monkeypatch.setattr(services, "WATCH_SECONDS", 0.02)
    scene.services = ServiceGateway(scene, scene)
    settings = GatewaySettings(rate=rate, **settings)
    gateway = listening(scene, scene.services, settings, ("127.0.0.1", 0), falls_back=False)
    scene.port = await stack.enter_async_context(gateway)
    return scene


async def until(condition):
    async with asyncio.timeout(30):
        while not condition():
            await asyncio.sleep(0.01)
