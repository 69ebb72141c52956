"""The reads that `noria web` passes to the node. A method that is not named here never reaches it."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any, Final

from msgspec import Raw

from noria.account.providers.node_errors import CallFailed, NodeUnreachable
from noria.account.providers.saved_network import SavedNetworkError, load_network
from noria.bindings.access import ChainAccessError
from noria.operate.version import client_version
from noria.operate.web.upstream import Visitor
from noria.rpc.errors import METHOD_NOT_FOUND, RpcError, server_error
from noria.rpc.params import BOOLEAN, TEXT, JsonArg, TextArg, an_object
from noria.rpc.registry import Registry

FORWARDED: Final = (
    "debug_traceTransaction", "eth_blockNumber", "eth_chainId", "eth_getBalance", "eth_getBlockByHash",
    "eth_getBlockByNumber", "eth_getBlockReceipts", "eth_getCode", "eth_getTransactionByHash",
    "eth_getTransactionCount", "eth_getTransactionReceipt", "noria_account", "noria_child", "noria_children",
    "noria_earnings", "noria_earningsByDay", "noria_enclaves", "noria_events", "noria_feed", "noria_feeds",
    "noria_finality", "noria_getBlock", "noria_getCertificate", "noria_getChild", "noria_job", "noria_jobs",
    "noria_machine", "noria_market", "noria_miner", "noria_minerTerms", "noria_miners", "noria_overview",
    "noria_parameters", "noria_peers", "noria_status", "noria_transactionEvents",
    "noria_abi", "noria_transactions", "web3_sha3", "noria_inbox", "noria_letter", "noria_letters",
    "noria_source", "noria_app", "noria_apps",
)  # fmt: skip
SUBSCRIPTIONS: Final = ("newHeads", "finality")
NO_NODE: Final = 4900
"""The code of the error if no node answers. EIP-1193 calls it "disconnected"."""
_OMITTED: Final = b"null"

registry: Final = Registry()


def _rpc_error(error: ChainAccessError) -> RpcError:
    if isinstance(error, CallFailed):
        return RpcError(error.code, error.reason)
    return RpcError(NO_NODE, str(error)) if isinstance(error, NodeUnreachable) else server_error(str(error))


def _forward(name: str) -> None:
    async def ask(visitor: Visitor, first: JsonArg = _OMITTED, second: JsonArg = _OMITTED) -> Any:
        """Return the node's answer."""
        arguments = [first, second]
        while arguments and arguments[-1] == _OMITTED:
            arguments.pop()
        try:
            async with visitor.upstream.connected() as access:
                return await access.ask(name, *map(Raw, arguments), kind=Raw)
        except ChainAccessError as error:
            return _rpc_error(error)

    async def ask_together(visitor: Visitor, calls: Sequence[tuple[Any, ...]]) -> Sequence[Any]:
        return await asyncio.gather(*(ask(visitor, *arguments) for arguments in calls))

    registry.method(name, {}, batch=ask_together)(ask)


for _name in FORWARDED:
    _forward(_name)


@registry.method("noria_server", an_object("Server"))
def server(visitor: Visitor) -> dict[str, Any]:
    """Return the kind of this server, the node that it uses, and whether that is somebody else's."""
    url = visitor.upstream.url
    borrowed = _is_borrowed(url)
    return {"kind": "web", "version": client_version(), "own": False, "node": url, "borrowed": borrowed}


def _is_borrowed(url: str | None) -> bool:
    """Return whether a node came with the saved network, and is not the user's own member."""
    try:
        saved = load_network()
    except SavedNetworkError:
        return False  # The user has named the node, or the page would have none.
    if saved is None or url not in saved.rpc_urls:
        return False
    return saved.own_sponsor is None or url not in saved.own_sponsor.urls


@registry.method("eth_subscribe", TEXT)
async def subscribe(visitor: Visitor, kind: TextArg) -> str:
    """Subscribe to the node's newHeads or finality."""
    if kind not in SUBSCRIPTIONS:
        raise RpcError(METHOD_NOT_FOUND, f'no "{kind[:64]}" subscription in eth namespace')
    try:
        return await visitor.subscribe(kind)
    except ChainAccessError as error:
        raise _rpc_error(error) from error
    except TimeoutError:
        raise RpcError(NO_NODE, "the node did not answer in time") from None


@registry.method("eth_unsubscribe", BOOLEAN)
async def unsubscribe(visitor: Visitor, identifier: TextArg) -> bool:
    """End a subscription of this connection."""
    return await visitor.unsubscribe(identifier)
