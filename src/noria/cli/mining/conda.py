"""The option with which a machine's owner lets calls bring conda packages."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

import typer

from noria.cli.shared.output import warn
from noria.node.errors import InvalidSetting
from noria.primitives.errors import BadArgument

WARNING: Final = (
    "--native-conda lets other people make this machine download any package of these channels, and install "
    "it in a jail: {}. --native-conda none withdraws your consent"
)

CondaOption = Annotated[
    str | None,
    typer.Option(
        "--native-conda",
        metavar="CHANNEL,…",
        help="Install calls' conda packages from these channels, such as conda-forge, or `NAME=URL`.",
        show_default="none",
        rich_help_panel="Native code",
    ),
]


def conda_option(text: str | None, *, has_agents: bool) -> list[str]:
    """Return the names of the channels, or raise `BadArgument`. Agents install with their own py-rattler."""
    from noria.jail.conda.channels import has_rattler
    from noria.node.services.conda_settings import NO_RATTLER, conda_channels

    # An unset variable of the shell must not silently leave a saved list in force.
    if text is not None and not text.strip():
        raise BadArgument("--native-conda is empty: give names like conda-forge, or none")
    try:
        names = list(conda_channels(text))
    except InvalidSetting as error:
        raise BadArgument(f"--native-conda: {error.problem}") from None
    if names and not has_rattler():
        if not has_agents:
            raise BadArgument(NO_RATTLER)
        warn(f"this miner runs calls with conda only on its agents, because {NO_RATTLER}")
    return names


def warn_of_conda(names: Sequence[str]) -> None:
    """Tell the owner what the channels allow, if there are any."""
    if names:
        warn(WARNING.format(", ".join(names)))
