"""The arguments and options that the owner's commands share."""

from __future__ import annotations

from typing import Annotated

import typer

from noria.hosting.hub.calls import NAME
from noria.primitives.errors import BadArgument


def valid_name(name: str) -> str:
    """Return an application's name, or raise `BadArgument`."""
    if not NAME.fullmatch(name):
        raise BadArgument(
            f"{name!r:.50} is no name: use 3 to 40 lower-case letters, digits and inner hyphens"
        )
    return name


NameArgument = Annotated[str, typer.Argument(help="The application.", callback=valid_name)]
ForceOption = Annotated[bool, typer.Option("--force", help="Continue if no backup can be saved.")]
