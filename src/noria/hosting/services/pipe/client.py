"""The gateway's side of a pipe."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Final, TypeAlias

from noria.hosting.messages import FIRST_BATCH_BYTES, MalformedAppMessage, decode
from noria.hosting.services.messages import Batch, Pull, Push
from noria.hosting.services.pipe.channel import PipeChannel
from noria.hosting.services.pipe.frames import BATCH_BYTES, SMALL_BATCH_BYTES, PipeViolation
from noria.hosting.services.pipe.multiplexer import Multiplexer
from noria.hosting.services.pipe.pacer import Pacer
from noria.network.errors import (
    OverBudget,
    ProtocolUnsupported,
    RequestRefused,
    TransportClosed,
    TransportError,
)
from noria.network.pacing import BatchPace
from noria.primitives.backoff import Backoff
from noria.primitives.concurrency.background import BackgroundTasks, loop_time

Call: TypeAlias = Callable[[Push | Pull], Awaitable[bytes]]

ANSWER_SECONDS: Final = 30.0
RETRY_SECONDS: Final = 15.0
"""How long a call is repeated after its first failure."""
IDLE_SECONDS: Final = 10.0
_FAREWELL_SECONDS: Final = 0.5


class PipeClient:
    """The gateway's end of a pipe. It opens channels to one service, and makes calls only while in use.

    Parameters
    ----------
    call
        Sends one call to the host, and returns the encoded answer or raises `TransportError`.
    pacer
        Shared by all pipes to that host.
    """

    def __init__(self, call: Call, pacer: Pacer | None = None) -> None:
        self._call = call
        self._pacer = pacer or Pacer()
        self._tasks = BackgroundTasks("pipe")
        self._session: _PipeSession | None = None

    @property
    def is_broken(self) -> bool:
        """Whether the pipe is lost or closed. Then every channel fails, also a new one."""
        return self._session is not None and bool(self._session.problem)

    def open(self, opening: bytes) -> PipeChannel:
        """Begin a channel without waiting, so its first bytes go with its opening. `read` raises refusals."""
        session = self._current()
        channel = session.channels.open(opening)
        if session.problem:
            channel.detach(session.problem)
        session.used_at = loop_time()
        return channel

    async def close(self) -> None:
        """Break all channels, and try to tell the host."""
        session = self._current()
        was_open = not session.problem
        session.fail("the gateway has closed its connection to the host")
        await self._tasks.stop()
        if was_open:
            await session.say_farewell()

    def _current(self) -> _PipeSession:
        if self._session is None or self._session.is_retired:
            self._session = _PipeSession(self._call, self._pacer, self._tasks)
        return self._session


class _PipeSession:
    """A pipe from the greeting until it is idle or lost.

    No frame leaves before the host has named the session. A host that has forgotten the pipe names another,
    so it cannot take a repeated first batch for a new one.
    """

    def __init__(self, call: Call, pacer: Pacer, tasks: BackgroundTasks) -> None:
        self.channels = Multiplexer()
        self.problem = ""
        self.is_retired = False
        self.used_at = loop_time()
        self._call = call
        self._pacer = pacer
        self._tasks = tasks
        self._id = secrets.token_bytes(16)
        self._name = b""
        self._is_pushing = False
        self._loops = [tasks.spawn(self._guard(self._push_all))]

    def fail(self, problem: str) -> None:
        self.problem = self.problem or problem
        self.channels.break_all(self.problem)
        for task in self._loops:
            task.cancel()

    async def say_farewell(self) -> None:
        if not self._name:
            return
        with suppress(TransportError, TimeoutError):
            async with asyncio.timeout(_FAREWELL_SECONDS), self._pacer.push():
                await self._call(Push(self._id, 0, b"", self._name, is_farewell=True))

    @property
    def _is_idle(self) -> bool:
        return self.channels.is_empty and not self._is_pushing

    async def _guard(self, loop: Callable[[], Coroutine[None, None, None]]) -> None:
        problem = "the connection to the host has ended"
        try:
            await loop()
        except TransportError as error:
            problem = f"the connection to the host is lost: {error}"
        except TimeoutError:
            problem = "the host has not answered in time"
        except (PipeViolation, MalformedAppMessage) as error:
            problem = f"the host has broken the rules of the pipe: {error}"
        finally:
            if not self.problem:
                # An idle session has lost nothing, so the next channel simply starts a new one.
                self.is_retired = self._is_idle
                self.fail(problem)

    async def _push_all(self) -> None:
        self._name = (await self._repeat(partial(self._push, 0, b""))).session
        if not self._name:
            raise PipeViolation("it has named no session")
        self._loops.append(self._tasks.spawn(self._guard(self._pull_all)))
        pace = BatchPace(FIRST_BATCH_BYTES, BATCH_BYTES)
        number = 1
        while True:
            await self.channels.has_frames.wait()
            if frames := self.channels.take(max(pace.size_bytes, SMALL_BATCH_BYTES)):
                self._is_pushing = True
                began = loop_time()
                await self._repeat(partial(self._push, number, frames))
                pace.record(len(frames), loop_time() - began)
                self._is_pushing = False
                number += 1

    async def _pull_all(self) -> None:
        number = 1
        while not self._is_idle or loop_time() < self.used_at + IDLE_SECONDS:
            batch = await self._repeat(partial(self._pull, number))
            if not self._is_idle:
                self.used_at = loop_time()
            if batch.frames:
                self.channels.receive(batch.frames)
                number += 1

    async def _push(self, number: int, frames: bytes, _: bool) -> bytes:
        async with self._pacer.push():
            return await self._call(Push(self._id, number, frames, self._name))

    async def _pull(self, number: int, is_repeat: bool) -> bytes:
        async with self._pacer.pull() as hold_milliseconds:
            # A held repeat would use up the time for repeats.
            return await self._call(Pull(self._id, number, self._name, 0 if is_repeat else hold_milliseconds))

    async def _repeat(self, attempt: Callable[[bool], Awaitable[bytes]]) -> Batch:
        """Repeat a call until it has an answer. An idle pipe gives up at once, as it has nothing to lose."""
        backoff = Backoff(0.02, 1.0)
        deadline = None
        while True:
            try:
                async with asyncio.timeout_at(deadline or loop_time() + ANSWER_SECONDS):
                    return decode(await attempt(deadline is not None), Batch)
            except (TransportError, TimeoutError) as error:
                deadline = deadline or loop_time() + RETRY_SECONDS
                pause = backoff.next_pause()
                if _is_final(error) or self._is_idle or loop_time() + pause >= deadline:
                    raise
            await asyncio.sleep(pause)


def _is_final(error: Exception) -> bool:
    is_refusal = isinstance(error, RequestRefused | ProtocolUnsupported | TransportClosed)
    return is_refusal and not isinstance(error, OverBudget)
