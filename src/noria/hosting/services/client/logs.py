"""Turns the hosts' logs into lines, and follows them as they grow."""

from __future__ import annotations

import asyncio
import re
from collections import Counter, OrderedDict
from collections.abc import AsyncIterator, Iterable
from typing import Final

from noria.hosting.client.hosted_app import HostedApp
from noria.hosting.client.owner import PAUSE_SECONDS, HostsFailed, Owner
from noria.hosting.hub.views import State
from noria.hosting.messages import Logs
from noria.market.requester.machine_names import machine_name
from noria.primitives.concurrency.background import loop_time
from noria.primitives.types import Address

SILENCE_SECONDS: Final = 300
"""How long following outlasts the silence of all hosts, as during a restore."""
REMEMBERED_MAX: Final = 50_000
_COLOUR: Final = re.compile(rb"\x1b\[[0-9;]*m")


def lines_of(logs: Iterable[Logs]) -> list[tuple[int, bytes]]:
    """Return whole lines without colours, by the Unix time of their start. An entry may end within one."""
    lines: list[tuple[int, bytes]] = []
    for log in logs:
        is_open = False
        for _, time, text in log.entries:
            for line in re.findall(rb"[^\n]*\n|[^\n]+", text):
                began, start = lines.pop() if is_open else (time, b"")
                lines.append((began, start + line))
                is_open = not line.endswith(b"\n")
    plain = ((time, _COLOUR.sub(b"", line).rstrip(b"\r\n") + b"\n") for time, line in lines)
    return sorted(plain, key=lambda line: line[0])


class LogFollower:
    """Follows the logs of an application of either kind, also through takeovers and new draws.

    All hosts of a sandboxed application log a write, but their answers bring it at different times. A line
    therefore appears as often as the host with the most copies of it has logged it.
    """

    def __init__(self, hosted: HostedApp) -> None:
        self._hosted = hosted
        self._ends: dict[bytes, int] = {}
        """The last entry's number in each log. A lease and a host together name a log."""
        self._copies = OrderedDict[int, Counter[bytes]]()
        """For the hashes of the latest lines, how often each log has had the line."""
        self._silent: set[Address] = set()
        self._heard_at = loop_time()

    async def lines(self) -> AsyncIterator[tuple[int, bytes]]:
        """Yield the last lines and then the new ones, with their Unix times, until the application closes."""
        while True:
            app = await self._hosted.lease.read()
            owner = self._hosted.owner(app)
            pages = await asyncio.gather(*(self._new_lines(owner, host) for host in app.hosts))
            for line in sorted((line for page in pages for line in page), key=lambda line: line[0]):
                yield line
            if app.state != State.OPEN:
                return
            if loop_time() > self._heard_at + SILENCE_SECONDS:
                raise HostsFailed(f"no host gives its log: see `noria app status {app.name}`")
            await asyncio.sleep(PAUSE_SECONDS)

    async def _new_lines(self, owner: Owner, host: Address) -> list[tuple[int, bytes]]:
        log = owner.app.lease + host
        try:
            page = await owner.log_after(host, self._ends.get(log, 0))
        except HostsFailed as error:
            if host not in self._silent:
                self._hosted.report(f"warning: the log of {machine_name(host)} is missing: {error}")
            self._silent.add(host)
            return []
        self._silent.discard(host)
        self._heard_at = loop_time()
        if page.entries:
            self._ends[log] = page.entries[-1][0]
        return [line for line in lines_of([page]) if self._is_new(line, log)]

    def _is_new(self, line: tuple[int, bytes], log: bytes) -> bool:
        copies = self._copies.setdefault(hash(line), Counter())
        shown = max(copies.values(), default=0)
        copies[log] += 1
        if len(self._copies) > REMEMBERED_MAX:
            self._copies.popitem(last=False)
        return copies[log] > shown
