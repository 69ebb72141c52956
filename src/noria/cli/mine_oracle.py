"""The options that all commands share which start a reporter of the oracle."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any, Final

import typer

from noria.cli.errors import BadArgument

_PANEL: Final = "Oracle"

OracleOption = Annotated[
    bool | None,
    typer.Option(
        "--oracle/--no-oracle",
        help="Also report web pages to the oracle. A seat takes a second bond.",
        show_default="no",
        rich_help_panel=_PANEL,
    ),
]
OracleHostOption = Annotated[
    list[str] | None,
    typer.Option(
        "--oracle-host",
        metavar="NAME=IP:PORT",
        help="Fetch a host's pages from this address, even a private one. May be repeated.",
        rich_help_panel=_PANEL,
    ),
]
OracleRootsOption = Annotated[
    Path | None,
    typer.Option(metavar="FILE", help="Root certificates (PEM) for mapped hosts.", rich_help_panel=_PANEL),
]
OracleDenyOption = Annotated[
    list[str] | None,
    typer.Option(metavar="HOST", help="Never fetch from this host. May be repeated.", rich_help_panel=_PANEL),
]
OracleProxyOption = Annotated[
    str | None, typer.Option(metavar="URL", help="Fetch through this HTTP proxy.", rich_help_panel=_PANEL)
]


def oracle_settings(
    oracle: bool | None,
    hosts: list[str] | None,
    roots: Path | None,
    deny: list[str] | None,
    proxy: str | None,
) -> dict[str, Any]:
    """Return the node's settings for these options: all of them, or none if no option is given.

    Raises
    ------
    BadArgument
        If a value is invalid, or is given without ``--oracle``.
    """
    given = {"host": hosts, "roots": roots, "deny": deny, "proxy": proxy}
    if not oracle and (name := next((name for name, value in given.items() if value), None)):
        raise BadArgument(f"--oracle-{name} applies only to a reporter: add --oracle")
    if oracle is None:
        return {}

    from noria.node.errors import InvalidConfiguration
    from noria.node.oracle.settings import fetch_settings

    roots = roots and roots.expanduser().absolute()
    try:
        fetch_settings(hosts or (), roots, deny or (), proxy)
    except InvalidConfiguration as error:
        raise BadArgument(str(error)) from None
    return {
        "oracle": oracle,
        "oracle_hosts": hosts or [],
        "oracle_roots": roots and str(roots),
        "oracle_deny": deny or [],
        "oracle_proxy": proxy,
    }
