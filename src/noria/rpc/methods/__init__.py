"""The RPC methods, grouped by namespace."""

from __future__ import annotations

from noria.rpc.methods import debug, dev, eth, eth_filters, eth_state, explorer, identity, net_web3, noria
from noria.rpc.registry import Registry


def registry_for(*, development: bool, consensus: bool = False) -> Registry:
    """Return the methods of a node.

    ``development`` adds unlocked accounts, mining and snapshots; ``consensus`` adds the ``noria_*`` methods.
    """
    registry = Registry()
    for module in (eth, eth_state, eth_filters, net_web3, debug):
        registry.include(module.registry)
    if development:
        registry.include(dev.registry)
    registry.include(noria.registry if consensus else identity.registry)
    if consensus:
        registry.include(explorer.registry)
    return registry
