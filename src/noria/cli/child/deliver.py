"""``noria child deliver``: does the message relayer's work for one request or letter."""

from __future__ import annotations

import asyncio
from typing import Annotated

import typer

from noria.bindings.portal.letters import MAIN
from noria.childchain.client.names import known_children
from noria.childchain.client.progress import print_step
from noria.childchain.client.session import Session
from noria.cli.child.session import run_session
from noria.cli.shared.child_options import ParentOption
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import connected
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.output import note, show
from noria.portal.client import delivery
from noria.portal.status import Status
from noria.portal.tracking import locate
from noria.primitives.errors import BadArgument, OperationError, bad_argument
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.types import HASH_BYTES, Hash32

EXAMPLES = examples("noria child deliver 0x… --child farm", "noria child deliver 0x… --child farm --force")


@with_groups
def deliver(
    *,
    text: Annotated[
        str, typer.Argument(help="The id of a request, message or token transfer.", metavar="ID")
    ],
    chain: Annotated[
        str | None,
        typer.Option(
            "--child",
            "--chain",
            help="The child that it concerns.",
            metavar="CHILD",
            show_default="found by the id",
        ),
    ] = None,
    gas: Annotated[
        int | None,
        typer.Option(
            min=21_000, max=2**24, help="Gas for a token, or to repeat a callback.", show_default="estimated"
        ),
    ] = None,
    force: Annotated[
        bool, typer.Option("--force", help="Do not rely on the operator or its message relayer.")
    ] = False,
    wait: Annotated[bool, typer.Option(help="Wait for the panel, the operator and the window.")] = True,
    yes: Annotated[
        bool, typer.Option("--yes", help="Pay a high price, resend an answer or give up tokens unasked.")
    ] = False,
    take: Annotated[
        str | None,
        typer.Option(help="Take so many of your stuck tokens, and give up the rest.", metavar="AMOUNT"),
    ] = None,
    parent: ParentOption = None,
    keys: KeyOptions,
    json_output: JsonOption = False,
) -> None:
    """Carry one request or letter to its end, in place of the message relayer.

    Your account pays each step and earns what a relayer would. The command also repeats a failed callback,
    and ends a request that is two days old. If it is interrupted, run it again.
    """
    with bad_argument(ValueError, prefix="ID: "):
        number = int(text) if text.isdecimal() and len(text) < 40 else None
        id = Hash32(parse_data(text.strip()) if number is None else number.to_bytes(HASH_BYTES))
    if len(id) != HASH_BYTES:
        raise BadArgument(f"ID: an id has {HASH_BYTES} bytes, and this one has {len(id)}")
    key = keys.key()

    def finish(status: Status) -> None:
        following = (
            status.chain and not status.is_done and f"noria child deliver {text} --child {status.chain}"
        )
        remedy = "" if status.is_done else f"; continue with `{following or status.command()}`"
        cause = f" ({status.cause})" if status.cause else ""
        show(
            json_output, f"{status.kind} {format_data(id)}: {status.reason}{cause}{remedy}", **status.fields()
        )
        if status.debt:
            note(str(status.debt))

    async def find_child() -> int | None:
        """Return the child of the id, or do what is due if only the main chain is concerned."""
        async with connected(parent, pays=True) as access:
            if (status := await locate(id, {MAIN: access})) is None:
                if len(known := known_children(access.genesis_root)) == 1:
                    return known[0].number
                raise OperationError("the main chain does not know this id: name its child with --child")
            if child := status.chain or status.home:
                return child
            finish(await delivery.deliver_on_main(access, key, status, print_step, gas))
            return None

    async def operation(session: Session) -> None:
        finish(
            await delivery.deliver(session, id, gas=gas, forced=force, wait=wait, allow_loss=yes, take=take)
        )

    if child := chain or asyncio.run(find_child()):
        run_session(str(child), parent, key, operation, "what was sent stays valid; run the command again")
