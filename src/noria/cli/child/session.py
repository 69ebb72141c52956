"""Runs a command's operation in a session, and prints its result."""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import Awaitable, Callable
from typing import TypeVar

import typer

from noria.childchain.client.claims import Claim
from noria.childchain.client.names import find_child
from noria.childchain.client.progress import print_step
from noria.childchain.client.session import Session, open_replica
from noria.childchain.client.tokens import Token, Transfer
from noria.childchain.messages import Message
from noria.cli.shared.node_access import connected
from noria.node.logs import configure_logging
from noria.primitives.keys import PrivateKey
from noria.primitives.text import one_line

_T = TypeVar("_T")


def run_session(
    reference: str,
    parent: str | None,
    key: PrivateKey,
    operation: Callable[[Session], Awaitable[_T]],
    interrupted: str,
) -> _T:
    """Run an operation. After Ctrl-C, `interrupted` tells the user how to continue."""
    ask = _ask if sys.stdin.isatty() and sys.stderr.isatty() else None

    async def run() -> _T:
        async with connected(parent, pays=True, child=reference) as access:
            child = find_child(access.genesis_root, reference)
            async with open_replica(access, child, print_step) as replica:
                return await operation(Session(replica, child, key, print_step, ask=ask))

    configure_logging("warning")
    try:
        return asyncio.run(run())
    except KeyboardInterrupt:
        typer.echo(f"interrupted: {interrupted}", err=True)
        raise


def _ask(question: str) -> bool:
    # The event loop's handler would only cancel a task, and leave the question open.
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        return typer.confirm(one_line(f"warning: {question}"), err=True)
    finally:
        signal.signal(signal.SIGINT, handler)


def message_fields(message: Message) -> dict[str, object]:
    """Describe a withdrawal for `show`."""
    return {
        "index": message.index,
        "chain": message.chain,
        "recipient": message.to,
        "wei": str(message.value),
    }


def token_fields(token: Token, amount: int) -> dict[str, object]:
    """Describe an amount of a token for `show`. `units` counts its smallest unit."""
    return {
        "token": token.address,
        "child_token": token.child_address,
        "symbol": token.symbol,
        "decimals": token.decimals,
        "units": str(amount),
    }


def transfer_fields(transfer: Transfer) -> dict[str, object]:
    """Describe a token transfer for `show`."""
    fields = {"id": transfer.id, "chain": transfer.target, "recipient": transfer.recipient}
    return fields | token_fields(transfer.token, transfer.amount)


def claim_fields(claim: Claim) -> dict[str, object]:
    """Describe a claim for `show`."""
    return message_fields(claim.message) | {"transaction": claim.transaction}
