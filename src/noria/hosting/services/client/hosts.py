"""What an owner or a member asks of a service's hosts."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final, TypeVar

from msgspec.structs import replace

from noria.bindings.access import ChainAccessError
from noria.bindings.members import non_members
from noria.hosting.client.first_version import Say, warn_of_other_releases
from noria.hosting.client.lease import LeaseError, find_app
from noria.hosting.client.owner import ANSWER_SECONDS, PATIENCE_SECONDS, PAUSE_SECONDS, HostsFailed
from noria.hosting.hub.views import App
from noria.hosting.links import HostNotReached, Links
from noria.hosting.messages import MalformedAppMessage, caller_digest, decode
from noria.hosting.protocol import CALL_SECONDS
from noria.hosting.services import messages as wire
from noria.hosting.services.messages import ServiceStatus
from noria.hosting.state import STATE_BYTES_MAX
from noria.network.errors import RequestRefused, TransportError
from noria.network.pacing import SLOW_LINE_BYTES_PER_SECOND
from noria.primitives.keys import PrivateKey
from noria.primitives.text import mask_unprintable
from noria.primitives.types import Address

FAULTS: Final = (TransportError, MalformedAppMessage, TimeoutError)
SILENCE_SECONDS: Final = 60.0
"""How long a command waits for a host that has stopped answering."""
COPY_SECONDS: Final = 660.0
"""How long a copy may show no progress. The leader gives up sooner, also after waiting for an earlier one."""
COPY_SECONDS_MAX: Final = 4 * STATE_BYTES_MAX / SLOW_LINE_BYTES_PER_SECOND
"""In this time, a slow line carries two of the largest copies to both followers."""
_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class ServiceState:
    """A service at one moment: its record on the chain, and what each of its hosts says about it.

    `answers` are untrusted. `faults` says for each other host why it gave no answer.
    """

    app: App
    answers: dict[Address, ServiceStatus]
    faults: dict[Address, str]

    @property
    def leader(self) -> Address | None:
        """The host that should run the server."""
        return next(iter(self.app.term.members), None)

    @property
    def running(self) -> ServiceStatus | None:
        """The leader's answer."""
        return self.answers.get(self.leader) if self.leader else None

    @property
    def problem(self) -> str:
        """What the leader does instead of serving."""
        if status := self.running:
            return status.reason or f"its phase is {status.phase}"
        return (
            f"the running host gives no answer: {self.faults.get(self.leader or Address(b''), 'none leads')}"
        )

    @property
    def stopped_until(self) -> int:
        """The Unix time at which the owner's stop ends, or 0. A dropped host may show an old one."""
        members = [self.leader] if self.running else self.app.term.members
        return max((each.stopped_until for host, each in self.answers.items() if host in members), default=0)

    @property
    def copy_blocking_reason(self) -> str:
        """Why no copy can be confirmed now, or nothing."""
        if self.running is None:
            return self.problem
        return "only one host answers, and a copy needs two" if len(self.answers) == 1 else ""


def describe(fault: Exception) -> str:
    """Return one of the `FAULTS` in words."""
    return str(fault) or "it does not answer"


class ServiceHosts:
    """The client of the services' protocol. It calls miners about the service `name`, as `key`'s account."""

    def __init__(self, links: Links, key: PrivateKey, name: str) -> None:
        self.access = links.access
        self.name = name
        self._links = wire.service_links(links)
        self._caller = key.sign(caller_digest(links.access.genesis_root, links.transport.peer_id))

    async def ask(
        self, host: Address, body: wire.ServiceBody, kind: type[_T], seconds: float = ANSWER_SECONDS
    ) -> _T:
        """Send a call once, or raise one of the `FAULTS`."""
        async with asyncio.timeout(seconds):
            return decode(await self._links.call(host, wire.ServiceCall(self.name, body, self._caller)), kind)

    async def ask_all(
        self, hosts: Iterable[Address], body: wire.ServiceBody, kind: type[_T]
    ) -> tuple[dict[Address, _T], dict[Address, str]]:
        """Return the answers, and the faults of the miners that give none."""
        answers = {}
        faults = {}

        async def ask(host: Address) -> None:
            try:
                answers[host] = await self.ask(host, body, kind)
            except FAULTS as error:
                faults[host] = describe(error)

        await asyncio.gather(*map(ask, hosts))
        return answers, faults

    async def standing(self, *, with_former: bool = False) -> ServiceState:
        """Ask the hosts, and if wished all miners that may have been one."""
        app = await find_app(self.access, self.name)
        hosts = {*app.hosts, *(app.allowed if with_former else ())}
        return ServiceState(app, *await self.ask_all(hosts, wire.GetService(), ServiceStatus))

    def warn_of_releases(self, miners: Iterable[Address], report: Say) -> None:
        """Do what `warn_of_other_releases` describes."""
        warn_of_other_releases(self._links, miners, report)

    async def expelled(self, app: App) -> list[Address]:
        """Return the hosts that are no longer members."""
        return await non_members(self.access, app.hosts)

    async def take_copy(
        self, stop_seconds: int = 0, session: bytes = b"", report: Say = lambda line: None
    ) -> str:
        """Have the leader obey a `TakeCopy`. Return why it has not, or nothing.

        A lost answer does not tell whether the order has arrived. The host knows the order's id, so asking
        again starts nothing twice. Each attempt reads the chain, because another host may have taken over.
        """
        order = wire.TakeCopy(secrets.token_bytes(16), stop_seconds, session)
        began = heard = moved_at = time.monotonic()
        note = ""
        while time.monotonic() < min(moved_at + COPY_SECONDS, began + COPY_SECONDS_MAX):
            try:
                if not (members := (await find_app(self.access, self.name)).term.members):
                    return "no host leads"
                answer = await self.ask(members[0], order, wire.Copied)
            except (*FAULTS, ChainAccessError, LeaseError) as error:
                if time.monotonic() > heard + PATIENCE_SECONDS:
                    return describe(error)
                await asyncio.sleep(PAUSE_SECONDS)
                continue
            if answer.is_done or answer.problem:
                return answer.problem
            heard = time.monotonic()
            if answer.note and answer.note != note:
                note = answer.note
                moved_at = heard
                report(mask_unprintable(note[:300]))
            await asyncio.sleep(PAUSE_SECONDS / 10)
        return "the copy takes too long"

    async def execute(
        self, words: Sequence[str], show: Callable[[int, bytes], None], report: Say
    ) -> wire.Progress:
        """Run a command in the server's jail at most once, and pass on its output. Return its end.

        A cancellation or a failure of `show` stops the command.
        Raises `HostsFailed`, whose message says whether it may have run.
        """
        leader, run = await self._jail()
        order = wire.Exec(run, secrets.token_bytes(16), tuple(words))
        try:
            return await self._follow(leader, order, show, report)
        except (asyncio.CancelledError, OSError):
            await self.ask_all([leader], replace(order, stops=True), wire.Progress)
            raise

    async def _follow(
        self, leader: Address, order: wire.Exec, show: Callable[[int, bytes], None], report: Say
    ) -> wire.Progress:
        told = ""
        offset = 0
        may_have_run = False
        heard = time.monotonic()
        while True:
            try:
                progress = await self.ask(leader, replace(order, offset=offset), wire.Progress, CALL_SECONDS)
            except FAULTS as error:
                # Only a refusal or a failed dial proves that this call has started nothing. The host knows
                # the order's id, so asking again starts nothing twice.
                may_have_run |= not isinstance(error, RequestRefused | HostNotReached)
                if isinstance(error, RequestRefused) or time.monotonic() > heard + SILENCE_SECONDS:
                    result = "may have run, so check what it has done" if may_have_run else "has not run"
                    raise HostsFailed(f"the command {result}: {describe(error):.500}") from error
                await asyncio.sleep(PAUSE_SECONDS)
                continue
            may_have_run = True
            heard = time.monotonic()
            offset += len(progress.output)
            for stream, data in progress.output:
                show(stream, data)
            if progress.exit_code is not None:
                return progress
            if progress.problem and progress.problem != told:
                report(f"the command waits ({progress.problem:.300}). Ctrl-C ends it")
            told = progress.problem
            await asyncio.sleep(PAUSE_SECONDS / 10)

    async def _jail(self) -> tuple[Address, bytes]:
        """Wait until the leader has a jail. Return the leader and the jail's id, or raise `HostsFailed`."""
        deadline = time.monotonic() + SILENCE_SECONDS
        while True:
            standing = await self.standing()
            status = standing.running
            if standing.leader and status and len(status.run) == 16:
                return standing.leader, status.run
            # No jail follows soon in these states, so waiting would only delay the refusal.
            is_held = (
                standing.app.is_frozen or standing.stopped_until or (status and status.phase == "paused")
            )
            if is_held or time.monotonic() > deadline:
                raise HostsFailed(f"the command has not run: {standing.problem:.500}")
            await asyncio.sleep(PAUSE_SECONDS)
