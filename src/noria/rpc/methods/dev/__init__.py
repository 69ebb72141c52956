"""The methods that only a development node has, with the results that anvil gives."""

from __future__ import annotations

from typing import Final

from noria.rpc.methods.dev import accounts, editing, mining, node_info, oracle, rewinding
from noria.rpc.registry import Registry

registry: Final = Registry()

for _module in (accounts, editing, mining, node_info, oracle, rewinding):
    registry.include(_module.registry)
