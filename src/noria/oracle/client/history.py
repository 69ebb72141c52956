"""Finds the hub's past events, and the transactions that caused them."""

from __future__ import annotations

from typing import Final, TypeVar

import msgspec

from noria.account.providers.node_errors import CallFailed
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccess, EventLog
from noria.bindings.logs import pages
from noria.execution.system_contracts import ORACLE_HUB
from noria.oracle.client.errors import NotVerifiable
from noria.oracle.hub.events import Answered, Asked, Reported, decode_event, topic_of
from noria.oracle.hub.views import read_request_count
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.types import Hash32

PRUNED: Final = 4444
"""The RPC error code with which a node says that it has deleted the requested blocks."""
TOO_OLD: Final = "is older than the blocks that this node keeps: name an archive node with --node"

_E = TypeVar("_E", Asked, Answered, Reported)


class _TransactionInput(msgspec.Struct):
    """The call data in an answer to ``eth_getTransactionByHash``."""

    input: str


async def find_event(
    access: ChainAccess, kind: type[_E], *indexed: int, oldest: int = 0
) -> tuple[_E, EventLog] | None:
    """Search from the head back to block `oldest` for the event with these indexed values."""
    topics = [[topic_of(kind)], *([Hash32(value.to_bytes(32))] for value in indexed)]
    try:
        async for page in pages(access, ORACLE_HUB, topics, oldest):
            for log in page:
                if isinstance(event := decode_event(log), kind):
                    return event, log
    except CallFailed as error:
        if error.code != PRUNED:
            raise
    return None


async def find_request(access: ChainAccess, number: int) -> tuple[Asked, EventLog]:
    """Return the event that made a request, or raise `NotVerifiable`."""
    count = await read_request_count(access)
    if not 1 <= number <= count:
        known = f"the requests are 1 to {count}" if count else "this chain has had none"
        raise NotVerifiable(f"there is no request {number}: {known}")
    if (found := await find_event(access, Asked, number)) is None:
        raise NotVerifiable(f"request {number} {TOO_OLD}")
    return found


async def transaction_input(access: RpcAccess, log: EventLog) -> bytes:
    """Return the call data of the transaction that emitted a log."""
    name = format_data(log.transaction)
    if (found := await access.ask("eth_getTransactionByHash", name, kind=_TransactionInput | None)) is None:
        raise NotVerifiable(f"transaction {name} {TOO_OLD}")
    return parse_data(found.input)
