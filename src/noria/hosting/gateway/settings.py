"""A gateway's settings: which host name leads to which application, and who counts as one visitor."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import ip_network
from typing import Final

NAME: Final = re.compile(r"[a-z0-9-]{3,40}")
# A browser reads a name whose last label starts with a digit as an IP address.
_DOMAIN: Final = re.compile(r"([a-z0-9-]+\.)*[a-z][a-z0-9-]*")


class InvalidGatewaySettings(ValueError):
    """A setting of the gateway has an invalid value."""


@dataclass(frozen=True, slots=True)
class GatewaySettings:
    """How a gateway treats its visitors. Raise `InvalidGatewaySettings`.

    Attributes
    ----------
    domain
        The application ``notes`` is served at ``notes.<domain>``.
    custom
        The application for each further host name.
    blocked
        Applications that the gateway refuses under every host name.
    proxies
        Addresses or networks of the reverse proxies whose forwarding headers count.
    rate
        Requests a second for each visitor, who may save them up for ten seconds. 0 sets no limit.
    """

    domain: str = "localhost"
    custom: Mapping[str, str] = field(default_factory=dict)
    blocked: tuple[str, ...] = ()
    proxies: tuple[str, ...] = ()
    rate: int = 10

    def __post_init__(self) -> None:
        for domain in (self.domain, *self.custom):
            if not _DOMAIN.fullmatch(domain):
                raise InvalidGatewaySettings(
                    f"{domain!r} is not a lower-case domain such as apps.example.org"
                )
        if "localhost" in self.custom:
            raise InvalidGatewaySettings("a node trusts pages from localhost: choose another custom domain")
        for name in (*self.custom.values(), *self.blocked):
            if not NAME.fullmatch(name):
                raise InvalidGatewaySettings(
                    f"{name!r} is not a name: use 3 to 40 lower-case letters, digits and hyphens"
                )
        for proxy in self.proxies:
            try:
                ip_network(proxy)
            except ValueError:
                raise InvalidGatewaySettings(f"the proxy {proxy!r} is not an IP address or network") from None
        if self.rate < 0:
            raise InvalidGatewaySettings(f"the gateway's rate is {self.rate}: use 0 for no limit")

    def name_at(self, host: str) -> str | None:
        """Return the application that a ``Host`` header names, if any."""
        host, has_port, port = host.lower().partition(":")
        if has_port and not (port.isascii() and port.isdigit()):
            return None
        name, _, domain = host.partition(".")
        return self.custom.get(host) or (name if domain == self.domain and NAME.fullmatch(name) else None)
