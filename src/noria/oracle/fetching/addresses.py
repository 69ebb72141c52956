"""The addresses to which a reporter may connect for a third party."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from noria.oracle.fetching.page import FetchError
from noria.primitives.internet.public_addresses import are_permitted
from noria.primitives.system.interfaces import interface_subnets


def check_addresses(addresses: Sequence[str], own: Iterable[str]) -> None:
    """Raise `FetchError` unless all addresses are public, and outside `own` and the machine's subnets."""
    try:
        subnets = interface_subnets()
    except OSError:
        # A service may be denied the socket that lists them. It must still report, and `own` still applies.
        subnets = []
    if not are_permitted(addresses, own, subnets):
        raise FetchError(
            "address",
            "the name leads to a private address or to this machine's own network: use a public site, or map "
            "the name to its address with NORIA_ORACLE_HOSTS, or with --oracle-host for a reporter",
        )
