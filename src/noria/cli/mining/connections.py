"""The options with which a machine's owner lets jails connect. Miners and agents share them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Final

import typer

from noria.cli.shared.output import warn
from noria.node.errors import InvalidSetting
from noria.primitives.errors import BadArgument

if TYPE_CHECKING:
    from noria.jail.connections.policy import ConnectionPolicy

WARNING: Final = (
    "--native-connect lets other people's programs send any data to these destinations, under this "
    "machine's IP address: {}"
)

ConnectOption = Annotated[
    list[str] | None,
    typer.Option(
        "--native-connect",
        metavar="NAME[:PORT],…",
        help="Let programs connect to these names. `*.NAME` covers subdomains, and `=HOST` pins a name.",
        show_default="none",
        rich_help_panel="Native code",
    ),
]
ProxyOption = Annotated[
    str | None,
    typer.Option(
        "--native-proxy",
        metavar="URL",
        help="Make those connections through this HTTP proxy.",
        show_default="none",
        rich_help_panel="Native code",
    ),
]


def policy_option(connect: Sequence[str] | None, proxy: str | None) -> ConnectionPolicy:
    """Return the policy that the two options give, or raise `BadArgument`."""
    from noria.node.services.connection_settings import connection_policy

    # An unset variable of the shell must not silently leave a saved list in force.
    if connect and not "".join(connect).strip(", "):
        raise BadArgument("--native-connect is empty: give names like example.org, or none")
    try:
        return connection_policy(connect or (), proxy)
    except InvalidSetting as error:
        raise BadArgument(f"--{error.setting.replace('_', '-')}: {error.problem}") from None


def warn_of_connections(policy: ConnectionPolicy) -> None:
    """Tell the owner what the list allows, unless it is empty."""
    if policy.allowed:
        warn(WARNING.format(", ".join(map(str, policy.allowed.entries))))
