"""Close lingering jobs early for a command that runs no event loop."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager, suppress

from noria.account.providers.local_network import NoNode
from noria.account.providers.network_access import open_requester_access
from noria.bindings.access import ChainAccessError
from noria.market.requester.lifecycle.unlocking import lingered_jobs, unlocking
from noria.primitives.keys import PrivateKey


@contextmanager
def unlocking_at(node: str, key: PrivateKey, needed: float) -> Iterator[None]:
    """Enter `unlocking` on a connection of its own, if `node` answers as a Noria node.

    The body runs outside the event loop, where Ctrl-C still stops a payment before it is sent.
    """
    if not lingered_jobs(key.address):
        yield
        return
    stack = AsyncExitStack()

    async def enter() -> None:
        with suppress(NoNode, ChainAccessError):
            access = await open_requester_access(node, lambda _: None)
            stack.push_async_callback(access.close)
            await stack.enter_async_context(unlocking(access, access.facts.parameters, key, needed))

    with asyncio.Runner() as runner:
        try:
            runner.run(enter())
            yield
        finally:
            runner.run(stack.aclose())


def close_lingering_at(node: str, key: PrivateKey) -> None:
    """Close all lingering jobs of an account on the chain of `node`, and wait for their refunds."""
    with unlocking_at(node, key, math.inf):
        return
