"""The host's side of the pipes to one service.

Anybody may open a pipe. It is a *stranger's* until `serve` reads or writes one of its channels, which `serve`
must do only after it has checked the ticket. Strangers share a small allowance, and displace only each other.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from noria.hosting.messages import FIRST_BATCH_BYTES, encode
from noria.hosting.services.messages import Batch, Pull, Push
from noria.hosting.services.pipe.buffers import PipeBufferPool
from noria.hosting.services.pipe.channel import ChannelBroken, ChannelRefused, PipeChannel
from noria.hosting.services.pipe.frames import BATCH_BYTES, SMALL_BATCH_BYTES, PipeViolation
from noria.hosting.services.pipe.multiplexer import CHANNELS_MAX, Multiplexer
from noria.network.config import MEBIBYTE
from noria.network.errors import Refusal
from noria.network.pacing import BatchPace
from noria.primitives.concurrency.background import BackgroundTasks, loop_time

PIPES_MAX: Final = 256
PEER_PIPES_MAX: Final = 4
STRANGER_CHANNELS_MAX: Final = CHANNELS_MAX
SERVER_CHANNELS_MAX: Final = 2_048
RESERVED_CHANNELS: Final = 8
"""What a pipe may have even if others have filled the server."""
SERVER_POOL_BYTES: Final = 64 * MEBIBYTE
SILENCE_SECONDS: Final = 60.0
"""After this time without a call, a pipe is forgotten. A gateway gives up sooner."""
DRAIN_SECONDS: Final = 30.0
"""How long `serve` may go on after the gateway has ended and closed its channel."""
_GATE_SECONDS: Final = 0.1
_NOTHING: Final = encode(Batch(b""))


@dataclass(slots=True, eq=False)
class _AcceptedPipe:
    """The host's state of one gateway's pipe: its channels, their tasks, and the numbers of its batches."""

    peer: str
    id: bytes
    channels: Multiplexer
    session: bytes = field(default_factory=lambda: secrets.token_bytes(16))
    heard_at: float = field(default_factory=loop_time)
    watch: asyncio.Task[None] | None = None
    serving: dict[PipeChannel, asyncio.Task[None]] = field(default_factory=dict)
    draining: dict[PipeChannel, asyncio.TimerHandle] = field(default_factory=dict)
    problem: str = ""
    pushed: int = 0
    """The number of the gateway's latest batch."""
    pulled: int = 0
    """The number of the host's latest batch, which stays in `answer` until the next is asked for."""
    answer: bytes = _NOTHING
    answer_has_bytes: bool = False
    answered_at: float = 0
    borrowed: int = 0
    pace: BatchPace = field(default_factory=lambda: BatchPace(FIRST_BATCH_BYTES, BATCH_BYTES))
    """Keeps each batch well within the gateway's time limit, also if several pipes share a slow line."""

    @property
    def is_stranger(self) -> bool:
        return not self.channels.is_used

    @property
    def load(self) -> int:
        return len(self.channels.held)

    def drop_answer(self) -> None:
        self.channels.pool.give_back(self.borrowed)
        self.borrowed = 0
        self.answer = _NOTHING
        self.answer_has_bytes = False

    def next_answer(self, *, with_bytes: bool) -> bytes | None:
        """Make the next batch, if there are frames for one."""
        if not self.is_stranger:
            self.borrowed = self.channels.pool.borrow(max(0, self.pace.size_bytes - SMALL_BATCH_BYTES))
        frames = self.channels.take(SMALL_BATCH_BYTES + self.borrowed, with_bytes=with_bytes)
        needed = max(0, len(frames) - SMALL_BATCH_BYTES)
        self.channels.pool.give_back(self.borrowed - needed)
        self.borrowed = needed
        if not frames:
            return None
        self.pulled += 1
        self.answered_at = loop_time()
        self.answer = encode(Batch(frames))
        self.answer_has_bytes = with_bytes
        return self.answer


class PipeServer:
    """The host's end of all pipes to one service. It answers the gateways' `Push` and `Pull` calls.

    Parameters
    ----------
    serve
        Runs as a task for each channel, with the peer and the opening. It may raise `ChannelRefused` before
        its first write. It is cancelled if the gateway aborts the channel or the pipe is lost. The channel
        is closed after it.
    gate
        Returns when bytes may move; they then leave without another wait. It may be cancelled. Refusals
        and other frames without bytes do not need it.
    """

    def __init__(
        self, serve: Callable[[str, bytes, PipeChannel], Awaitable[None]], gate: Callable[[], Awaitable[None]]
    ) -> None:
        self._serve = serve
        self._gate = gate
        self._pool = PipeBufferPool(SERVER_POOL_BYTES)
        self._pipes: dict[tuple[str, bytes], _AcceptedPipe] = {}
        self._tasks = BackgroundTasks("pipe")
        self._is_closed = False

    def __len__(self) -> int:
        """Return the number of pipes."""
        return len(self._pipes)

    async def answer(self, peer: str, body: Push | Pull) -> bytes:
        """Return the encoded answer to a peer's call, or raise `Refusal`."""
        if self._is_closed:
            raise Refusal("this host no longer runs the service")
        pipe = self._pipes.get((peer, body.pipe))
        if isinstance(body, Push) and not body.session and body.number == 0 and not body.frames:
            return encode(Batch(b"", (pipe or self._greet(peer, body.pipe)).session))
        if pipe is None or pipe.session != body.session:
            raise Refusal("the host does not know this pipe: it has restarted, or forgotten it")
        pipe.heard_at = loop_time()
        try:
            if isinstance(body, Pull):
                return await self._pull(pipe, body)
            self._push(pipe, body)
        except PipeViolation as violation:
            self._forget(pipe, f"the gateway has broken the rules of the pipe: {violation}")
        if pipe.problem and not (isinstance(body, Push) and body.is_farewell):
            raise Refusal(pipe.problem)
        return _NOTHING

    async def close(self) -> None:
        """Break all channels, and wait for their tasks."""
        self._is_closed = True
        for pipe in tuple(self._pipes.values()):
            self._forget(pipe, "this host no longer runs the service")
        await self._tasks.wait()

    # ------------------------------------------------------------ pipes

    def _greet(self, peer: str, pipe_id: bytes) -> _AcceptedPipe:
        """Accept a new pipe. At a limit, it replaces the pipe whose loss does the least harm."""
        own = [pipe for pipe in self._pipes.values() if pipe.peer == peer]
        if len(own) >= PEER_PIPES_MAX:
            oldest = min(own, key=lambda pipe: (pipe.load > 0, pipe.heard_at))
            self._forget(oldest, "the gateway has opened too many pipes")
        elif len(self._pipes) >= PIPES_MAX:
            spare = [pipe for pipe in self._pipes.values() if pipe.is_stranger or not pipe.load]
            if not spare:
                raise Refusal("the service has too many gateways; try again later")
            oldest = min(spare, key=lambda pipe: (not pipe.is_stranger, pipe.heard_at))
            self._forget(oldest, "the service has too many gateways; try again later")
        pipe = _AcceptedPipe(peer, pipe_id, Multiplexer(self._pool))
        pipe.watch = self._tasks.spawn(self._watch(pipe))
        self._pipes[peer, pipe_id] = pipe
        return pipe

    async def _watch(self, pipe: _AcceptedPipe) -> None:
        while (seconds := pipe.heard_at + SILENCE_SECONDS - loop_time()) > 0:
            await asyncio.sleep(max(seconds, 0.001))
        self._forget(pipe, "the gateway has been silent for too long")

    def _forget(self, pipe: _AcceptedPipe, problem: str) -> None:
        if pipe.problem:
            return
        pipe.problem = problem
        del self._pipes[pipe.peer, pipe.id]
        pipe.channels.break_all(problem)
        pipe.drop_answer()
        for channel in tuple(pipe.channels.held):
            channel.close()
        for task in pipe.serving.values():
            task.cancel()
        if pipe.watch is not None:
            pipe.watch.cancel()
        pipe.channels.has_frames.set()

    # ------------------------------------------------------------ pushes

    def _push(self, pipe: _AcceptedPipe, push: Push) -> None:
        if push.is_farewell:
            self._forget(pipe, "the gateway has closed the pipe")
            return
        # The gateway repeats a batch whose answer it has lost.
        if push.number <= pipe.pushed:
            return
        if push.number > pipe.pushed + 1:
            raise PipeViolation(f"it has sent batch {push.number} after batch {pipe.pushed}")
        pipe.pushed = push.number
        for channel, opening in pipe.channels.receive(push.frames, self._room(pipe)):
            task = self._tasks.spawn(self._run(pipe.peer, opening, channel))
            task.add_done_callback(partial(_release, pipe, channel))
            pipe.serving[channel] = task
        _stop_abandoned(pipe)
        if pipe.is_stranger:
            self._limit_strangers()

    def _room(self, pipe: _AcceptedPipe) -> int:
        """Return how many more channels a pipe may have."""
        room = CHANNELS_MAX - sum(each.load for each in self._pipes.values() if each.peer == pipe.peer)
        # Other strangers' channels do not count here, so they cannot take the room of admitted visitors.
        accepted = sum(each.load for each in self._pipes.values() if each is pipe or not each.is_stranger)
        return max(min(room, SERVER_CHANNELS_MAX - accepted), RESERVED_CHANNELS - pipe.load)

    def _limit_strangers(self) -> None:
        """Forget the largest pipes of strangers until their channels together are within the limit."""
        strangers = [pipe for pipe in self._pipes.values() if pipe.is_stranger]
        strangers.sort(key=lambda pipe: pipe.load)
        excess = sum(pipe.load for pipe in strangers) - STRANGER_CHANNELS_MAX
        while excess > 0:
            largest = strangers.pop()
            excess -= largest.load
            self._forget(largest, "too many connections wait for the service; try again later")

    async def _run(self, peer: str, opening: bytes, channel: PipeChannel) -> None:
        try:
            with suppress(ChannelBroken):
                await self._serve(peer, opening, channel)
        except ChannelRefused as refusal:
            channel.refuse(refusal)
        finally:
            channel.close()

    # ------------------------------------------------------------ pulls

    async def _pull(self, pipe: _AcceptedPipe, pull: Pull) -> bytes:
        """Return the batch with the pull's number, or an empty one if it cannot leave in time."""
        if pull.number > pipe.pulled + 1:
            raise PipeViolation(f"it has asked for batch {pull.number} after batch {pipe.pulled}")
        # Asking for the next batch acknowledges the last one, which was kept for a repeat.
        if pull.number > pipe.pulled:
            pipe.pace.record(len(pipe.answer), loop_time() - pipe.answered_at)
            pipe.drop_answer()
        deadline = loop_time() + pull.hold_milliseconds / 1_000
        while True:
            if pull.number > pipe.pulled and not pipe.problem:
                with suppress(TimeoutError):
                    async with asyncio.timeout_at(deadline):
                        await pipe.channels.has_frames.wait()
            has_bytes = pipe.channels.has_bytes if pull.number > pipe.pulled else pipe.answer_has_bytes
            may_move = has_bytes and await self._passes_gate()
            # Nothing waits from here to the answer. A repeat of this call may have made the batch.
            if pipe.problem:
                raise Refusal(pipe.problem)
            if pull.number < pipe.pulled:
                return _NOTHING
            if pull.number == pipe.pulled:
                if may_move or not pipe.answer_has_bytes:
                    return pipe.answer
            elif answer := pipe.next_answer(with_bytes=may_move):
                return answer
            if loop_time() >= deadline:
                return _NOTHING

    async def _passes_gate(self) -> bool:
        try:
            async with asyncio.timeout(_GATE_SECONDS):
                await self._gate()
        except TimeoutError:
            return False
        return True


def _stop_abandoned(pipe: _AcceptedPipe) -> None:
    """Cancel the tasks whose channels the gateway has closed. A complete request gets time to be read."""
    loop = asyncio.get_running_loop()
    for channel, task in pipe.serving.items():
        # A channel also detaches after the host has closed it, but then its task is over and needs no timer.
        # Each push comes here, and a second timer would replace the one that `_release` has to cancel.
        if channel.is_detached and not channel.is_closed and channel not in pipe.draining:
            pipe.draining[channel] = loop.call_later(DRAIN_SECONDS if channel.has_ended else 0, task.cancel)


def _release(pipe: _AcceptedPipe, channel: PipeChannel, _: asyncio.Task[None]) -> None:
    # A task that is cancelled before its first step runs none of its own code.
    channel.close()
    del pipe.serving[channel]
    if (timer := pipe.draining.pop(channel, None)) is not None:
        timer.cancel()
