"""Runs an oracle command's operation on a node, and gives its account money on a development chain."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, TypeVar

import typer

from noria.cli.errors import one_line
from noria.cli.node_access import connected

if TYPE_CHECKING:
    from noria.client.rpc_access import RpcAccess

_T = TypeVar("_T")


def run_on_node(node: str | None, operation: Callable[[RpcAccess], Awaitable[_T]]) -> _T:
    """Connect, run an operation and disconnect."""

    async def run() -> _T:
        async with connected(node) as access:
            return await operation(access)

    return asyncio.run(run())


def note(message: str) -> None:
    """Print progress on standard error, so that standard output holds only the result."""
    typer.echo(one_line(message), err=True)
