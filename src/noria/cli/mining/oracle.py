"""The options that all commands share which start a reporter of the oracle."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from noria.operate.miner.settings import with_environment
from noria.primitives.errors import BadArgument

_option: Final = partial(typer.Option, rich_help_panel="Oracle")


@dataclass(frozen=True, slots=True)
class OracleOptions:
    """The options of a reporter, named like the settings of `noria.node.config.NodeConfig`."""

    oracle: Annotated[
        bool | None,
        _option(
            "--oracle/--no-oracle",
            help="Also report web pages to the oracle. A seat takes a second bond.",
            show_default="no",
        ),
    ] = None
    oracle_hosts: Annotated[
        list[str] | None,
        _option(
            "--oracle-host",
            metavar="NAME=IP:PORT",
            help="Fetch a host's pages from this address, even a private one. May be repeated.",
        ),
    ] = None
    oracle_roots: Annotated[
        Path | None,
        _option(metavar="FILE", help="Root certificates (PEM) for mapped hosts."),
    ] = None
    oracle_deny: Annotated[
        list[str] | None,
        _option(
            metavar="HOST",
            help="Never fetch from this host, nor from those in `NORIA_ORACLE_DENY`. May be repeated.",
        ),
    ] = None
    oracle_proxy: Annotated[
        str | None,
        _option(metavar="URL", help="Fetch through this HTTP proxy. Overrides `NORIA_ORACLE_PROXY`."),
    ] = None

    def settings(self) -> dict[str, Any]:
        """Return the settings that these options give. ``--no-oracle`` resets all of them.

        Raises
        ------
        BadArgument
            If a value is invalid, or is given without ``--oracle``.
        """
        hosts = self.oracle_hosts
        roots = self.oracle_roots
        deny = self.oracle_deny
        given = {"host": hosts, "roots": roots, "deny": deny, "proxy": self.oracle_proxy}
        if not self.oracle and (name := next((name for name, value in given.items() if value), None)):
            raise BadArgument(f"--oracle-{name} applies only to a reporter: add --oracle")
        if self.oracle is None:
            return {}
        return with_environment(
            {
                "oracle": self.oracle,
                "oracle_hosts": hosts or [],
                "oracle_roots": roots and str(roots.expanduser().absolute()),
                "oracle_deny": deny or [],
                "oracle_proxy": self.oracle_proxy,
            }
        )
