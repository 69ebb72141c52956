"""Whether this host leads a service, and how it calls the service's other hosts."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, TypeVar

from noria.hosting.host.replica import Replica
from noria.hosting.hub.views import State
from noria.hosting.links import Links
from noria.hosting.messages import decode
from noria.hosting.services.messages import ServiceBody, ServiceCall
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address

ASK_SECONDS: Final = 10.0

_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class HostRole:
    """The role of this host among the three of one service, as its replica shows it at each moment.

    `links` carry `ServiceCall`. `caller` is this host's signature of `caller_digest`, which covers the
    chain's genesis root and the host's peer ID. It proves that calls from that peer speak for this account.
    """

    replica: Replica
    key: PrivateKey
    links: Links
    caller: bytes

    @property
    def is_deposed(self) -> bool:
        """Whether this host is known not to lead. A node that still syncs neither leads nor is deposed."""
        if self.replica.is_on_lost_branch:
            return True
        app = self.replica.app
        me = self.key.address
        return self.replica.record.term.members[:1] != (me,) or me not in app.hosts or app.state != State.OPEN

    @property
    def leads(self) -> bool:
        """Whether the service is this host's to run. Only the replica's `may_serve` excludes a rival."""
        replica = self.replica
        is_current = replica.is_seated and replica.record.term.lease == replica.app.lease
        return is_current and replica.is_service and not self.is_deposed

    @property
    def is_settled(self) -> bool:
        """Whether the newest head is confirmed. After a restart, the stored confirmation can be old."""
        record = self.replica.record
        return bool(record.entry and record.confirmed and record.entry.head == record.confirmed.head)

    @property
    def others(self) -> list[Address]:
        """The other hosts that must sign the next head."""
        record = self.replica.record
        head = record.entry.head if record.entry else None
        members = head.members if head and head.term == record.term.hash else record.term.members
        return [host for host in members if host != self.key.address]

    async def ask(self, host: Address, body: ServiceBody, kind: type[_T]) -> _T:
        """Call another host, or raise `TransportError` or `MalformedAppMessage`."""
        call = ServiceCall(self.replica.app.name, body, self.caller)
        return decode(await self.links.call(host, call, ASK_SECONDS), kind)
