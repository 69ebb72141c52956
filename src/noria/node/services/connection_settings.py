"""Turns a node's ``native_connect`` and ``native_proxy`` into the policy for its jails' connections."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from noria.jail.connections.destinations import InvalidDestination
from noria.jail.connections.policy import ConnectionPolicy
from noria.node.errors import InvalidSetting
from noria.primitives.internet.http_proxy import InvalidProxy

NONE: Final = "none"
"""Withdraws a list or a proxy. An empty value could not, because it leaves a saved one in force."""


def connection_policy(connect: Sequence[str], proxy: str | None) -> ConnectionPolicy:
    """Return the policy of these settings, or raise `InvalidSetting`. No message quotes the proxy."""
    if list(connect) == [NONE]:
        connect = ()
    if proxy == NONE:
        proxy = None
    try:
        return ConnectionPolicy.parse(connect, proxy)
    except InvalidDestination as error:
        raise InvalidSetting("native_connect", str(error)) from None
    except InvalidProxy as error:
        raise InvalidSetting("native_proxy", str(error)) from None
