"""The option with which a miner's owner offers hosting."""

from __future__ import annotations

from typing import Annotated

import typer

HostingOption = Annotated[
    bool | None,
    typer.Option(
        "--hosting/--no-hosting",
        help="Earn rent by hosting web applications. This machine then publishes strangers' content.",
        show_default="no",
    ),
]
