"""The names of development methods, and their access to the node."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from noria.execution.dev.chain import DevChain
from noria.rpc.context import Context, DevState
from noria.rpc.errors import server_error
from noria.rpc.params import Schema
from noria.rpc.registry import Handler, Registry

NOTHING: Final[Schema] = {"type": "null"}
_PREFIXES: Final = ("anvil", "hardhat", "evm")


def control(registry: Registry, name: str, result: Schema = NOTHING) -> Callable[[Handler], Handler]:
    """Register a method as ``anvil_…``, ``hardhat_…`` and ``evm_…``, because each tool has its own habit."""
    prefix, _, action = name.partition("_")
    return registry.method(name, result, also=[f"{other}_{action}" for other in _PREFIXES if other != prefix])


def dev_state(context: Context) -> DevState:
    """Return the state of the development methods."""
    if context.node.dev is None:
        raise server_error("not a development node")
    return context.node.dev


def dev_chain(context: Context) -> DevChain:
    """Return the development chain."""
    if context.node.dev_chain is None:
        raise server_error("not a development node")
    return context.node.dev_chain


async def restore_panel(context: Context) -> None:
    """Give a replaced state the stand-in's panel and sources again, if the node has one."""
    if stand_in := context.node.stand_in:
        await stand_in.prepare()
