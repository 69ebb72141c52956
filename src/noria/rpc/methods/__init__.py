"""The RPC methods, grouped by namespace.

Each file has a `Registry`, and registers plain functions in it. `registry_for` combines the registries that
fit a node, and `public_methods` removes those that a public server must not offer.

A method's first parameter is the client's `Context`, whose ``node`` gives the chain and the worker threads.
Its other parameters have the types of `noria.rpc.params`, which decode and check the arguments. The first
line of its docstring is published as its summary in ``rpc_discover``. It refuses a call with an `RpcError`.

- Every node has the ``eth`` files, ``net_web3.py``, ``debug.py``, ``txpool.py``, ``accounts.py`` and
  ``portal.py``.
- A full node adds ``noria.py``, ``explorer.py`` and ``faucet.py``. Other nodes have ``identity.py`` instead.
- A development node adds ``dev/``.
- ``child.py`` replaces the methods that differ on a child chain, and ``group.py`` answers invitations.

Methods are called on the node's event loop, and must pass slow work to ``context.node.workers``. A method may
return a result or a coroutine. Frequent methods return their result at once where they can, because a
coroutine needs a task and a timer.
"""

from __future__ import annotations

from typing import Final

from noria.rpc.fork_history import route_history
from noria.rpc.methods import (
    accounts,
    debug,
    dev,
    eth,
    eth_fill,
    eth_filters,
    eth_node,
    eth_send,
    eth_simulate,
    eth_state,
    explorer,
    faucet,
    identity,
    net_web3,
    noria,
    portal,
    txpool,
)
from noria.rpc.registry import Registry

_NOT_PUBLIC: Final = (
    # One call can replay a whole block.
    "debug_traceBlockByHash",
    "debug_traceBlockByNumber",
    "debug_traceCall",
    "debug_traceTransaction",
    "trace_block",
    "trace_transaction",
    # One call can list the whole mempool.
    *txpool.registry.methods,
    # Nobody gets the owner's methods, because a proxy on the same machine can look just like the owner.
    "noria_earningsByDay",
    "noria_machine",
)


def public_methods(registry: Registry) -> Registry:
    """Return the methods that a public server offers."""
    return Registry({method.name: method for method in registry if method.name not in _NOT_PUBLIC})


def registry_for(*, development: bool, consensus: bool = False) -> Registry:
    """Return the methods of a node.

    ``development`` adds the methods that control a chain; ``consensus`` adds the ``noria_*`` methods.
    """
    registry = Registry()
    for module in (
        eth,
        eth_fill,
        eth_filters,
        eth_node,
        eth_send,
        eth_simulate,
        eth_state,
        net_web3,
        debug,
        txpool,
        accounts,
        portal,
    ):
        registry.include(module.registry)
    if development:
        registry.include(dev.registry)
        route_history(registry)
    else:
        # Libraries ask for the accounts when they connect. The list is empty.
        registry.methods["eth_accounts"] = dev.registry.methods["eth_accounts"]
    registry.include(noria.registry if consensus else identity.registry)
    if consensus:
        registry.include(explorer.registry)
        registry.include(faucet.registry)
    return registry
