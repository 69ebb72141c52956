"""A transport in memory, which can leave out the polls that would only repeat themselves."""

import asyncio
from types import SimpleNamespace

from msgspec import msgpack

from noria.market.messages import Collect, Native, decode_request
from noria.network.errors import DialFailed, PeerNotConnected, Refusal, RequestRefused
from noria.network.transport import Request

LATENCY_SECONDS = 0.002
SETTLE_SECONDS = 5.0
"""Held polls are repeated this long after a miner's last event, when its short timers have run out."""


def _news(answer: bytes) -> bytes:
    """Return an answer without the parts of its forecast that always differ, and that decide nothing."""
    if b"forecast" not in answer:
        return answer
    fields = msgpack.decode(answer)
    forecast = fields["queue"]["forecast"]
    del forecast["clock"], forecast["others"]
    for wait in forecast["waits"]:
        del wait["bound"]
    if not any(forecast.values()):
        del fields["queue"]["forecast"]
    return msgpack.encode(fields)


class Port:
    """A machine's end of the network.

    If it `holds_polls`, a poll whose request and answer both equal the previous ones stays `held`. The miner
    gets it again whenever something happens there, and the client gets the first answer that differs.
    """

    def __init__(self, *, holds_polls: bool) -> None:
        self.held: dict[int, object] = {}
        self.holds_polls = holds_polls
        self._requests: dict[int, bytes] = {}
        self._answers: dict[int, bytes] = {}
        self._stirred = asyncio.Event()
        self._settling: asyncio.TimerHandle | None = None
        self._open: dict[asyncio.Timeout, None] = {}

    def serve(self, protocol: str, handler) -> None:
        self._handler = handler

    def peers(self) -> list:
        return []

    def stir(self) -> None:
        """Note that the miner's answers may have changed."""
        self._wake_polls()
        if self._settling is not None:
            self._settling.cancel()
        self._settling = asyncio.get_running_loop().call_later(SETTLE_SECONDS, self._wake_polls)

    def _wake_polls(self) -> None:
        self._stirred.set()
        self._stirred.clear()

    def cut(self) -> None:
        """Fail the open requests."""
        while self._open:
            self._open.popitem()[0].reschedule(0)
        self._requests.clear()

    async def ask(self, request: Request) -> bytes:
        try:
            async with asyncio.timeout(None) as line:
                self._open[line] = None
                await asyncio.sleep(LATENCY_SECONDS)
                message = decode_request(request.data) if self.holds_polls else None
                if isinstance(message, Collect):
                    return await self._poll(message.job, request)
                # A request for an offer changes nothing at the miner.
                if not isinstance(message, Native):
                    self.stir()
                return await self._handler(request)
        except Refusal as refusal:
            raise RequestRefused(str(refusal)) from None
        except TimeoutError:
            raise PeerNotConnected("the peer is gone") from None
        finally:
            self._open.pop(line, None)

    async def _poll(self, job: int, request: Request) -> bytes:
        is_repeated = self._requests.get(job) == request.data
        if job in self.held or not is_repeated:
            self.stir()
        self._requests[job] = request.data
        self.held[job] = request
        try:
            answer = await self._handler(request)
            while is_repeated and _news(answer) == self._answers.get(job) and self.held.get(job) is request:
                await self._stirred.wait()
                if self.held.get(job) is request:
                    answer = await self._handler(request)
            self._answers[job] = _news(answer)
            return answer
        finally:
            if self.held.get(job) is request:
                del self.held[job]


class UserTransport:
    """A job's end of the network. A machine's name is its peer id."""

    def __init__(self, peer_id: str, machines: dict) -> None:
        self.peer_id = peer_id
        self._machines = machines

    def peers(self) -> list:
        names = [name for name, each in self._machines.items() if each.is_up.is_set()]
        return [SimpleNamespace(peer=name, agent="simulated") for name in names]

    async def dial(self, address: str) -> str:
        raise DialFailed(f"{address}: no route to host")

    async def request(self, peer: str, protocol: str, data: bytes, *, timeout_seconds=None) -> bytes:
        machine = self._machines[peer]
        if not machine.is_up.is_set():
            raise PeerNotConnected("the peer is gone")
        return await machine.port.ask(Request(protocol, self.peer_id, data))
