"""The arguments and options that the owner's commands share."""

from __future__ import annotations

import asyncio
from typing import Annotated, Final

import typer

from noria.hosting.hub.calls import NAME
from noria.primitives.errors import BadArgument, Error

COMPLETION_SECONDS: Final = 3.0


def valid_name(name: str) -> str:
    """Return an application's name, or raise `BadArgument`."""
    if not NAME.fullmatch(name):
        raise BadArgument(
            f"{name!r:.50} is no name: use 3 to 40 lower-case letters, digits and inner hyphens"
        )
    return name


def _own_names() -> list[str]:
    """Return the wallet's applications for a shell's completion, which has no place for an error."""
    from noria.account.providers.network_access import open_access
    from noria.account.wallet import wallet_address
    from noria.hosting.hub.views import apps_of

    async def read() -> list[str]:
        if (owner := wallet_address()) is None:
            return []
        access = await open_access(None, lambda _: None)
        try:
            return [each.name for each in await apps_of(access, owner) if NAME.fullmatch(each.name)]
        finally:
            await access.close()

    try:
        return asyncio.run(asyncio.wait_for(read(), COMPLETION_SECONDS))
    except (Error, OSError):
        return []


NameArgument = Annotated[
    str, typer.Argument(help="The application.", callback=valid_name, autocompletion=_own_names)
]
ReadersOption = Annotated[
    int | None,
    typer.Option(
        min=1,
        max=2,
        help="How many hosts must sign a read's answer. One alone can lie.",
        show_default="2; 1 in a group",
    ),
]
UnusedYesOption = Annotated[
    bool, typer.Option("--yes", "-y", help="Changes nothing: this command never asks.")
]
ForceOption = Annotated[bool, typer.Option("--force", help="Continue if no backup can be saved.")]
