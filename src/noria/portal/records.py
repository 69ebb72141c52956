"""What a child's node keeps of its requests and letters when it has skipped or pruned their logs.

A `Letter` is the contracts' name for a cross-chain message.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Protocol, runtime_checkable

from noria.bindings.access import ChainAccess
from noria.bindings.execution_access import ExecutionAccess
from noria.bindings.portal.events import Asked, Written
from noria.bindings.portal.letters import Letter
from noria.childchain.messages import Message
from noria.childchain.replica.chain import Replica
from noria.execution.chain import ExecutionChain
from noria.primitives.hexes import format_data
from noria.primitives.types import Hash32


@dataclass(frozen=True, slots=True)
class PortalRecord:
    """What is needed to complete the request or the letter with one id.

    Attributes
    ----------
    request
        The request, while it is open.
    letter
        The encoded letter that the child has sent, or that ended a request and whose callback has failed.
    message, block
        The message that carries a sent letter, and the last block of a batch whose outbox holds it.
    """

    request: Asked | None = None
    letter: bytes | None = None
    message: Message | None = None
    block: int = 0

    @property
    def event(self) -> Asked | Written | None:
        """The event that the child has once logged."""
        if self.letter is None or (letter := Letter.decode(self.letter)) is None:
            return self.request
        return Written(letter.id, letter.hash, letter.target, letter)


class ReplicaAccess(ExecutionAccess):
    """Reads a child on this machine, and has the `replica` that keeps its records."""

    def __init__(self, execution: ExecutionChain, replica: Replica) -> None:
        super().__init__(execution)
        self.replica = replica


@runtime_checkable
class _RemoteChild(Protocol):
    async def ask(self, method: str, *params: object, kind: Any) -> Any: ...


def lacks_logs(replica: Replica) -> bool:
    """Return whether a replica has skipped or pruned any block."""
    return replica.start_batch > 0 or replica.engine.first_block > 1


def stored_record(replica: Replica, id: Hash32) -> PortalRecord | None:
    """Return the record of an id. A replica that has all logs gives none, because those say more."""
    if not lacks_logs(replica):
        return None
    for message, letter in replica.sent_letters(id):
        batch = replica.message_batch(message.index)
        block = replica.safe.number if batch is None else batch.last
        return PortalRecord(letter=letter.encode(), message=message, block=block)
    if failed := replica.portal.failed_letters(replica.safe.hash, id):
        return PortalRecord(letter=failed[0].encode())
    if requests := replica.portal.open_requests(replica.safe.hash, id):
        return PortalRecord(request=requests[0])
    return None


async def read_record(child: ChainAccess, id: Hash32) -> PortalRecord | None:
    """Return the record of an id from a child on this machine or on another."""
    if isinstance(child, ReplicaAccess):
        return stored_record(child.replica, id)
    if not isinstance(child, _RemoteChild):
        return None
    found: PortalRecord | None = await child.ask(
        "noria_portalRecord", format_data(id), kind=PortalRecord | None
    )
    return found
