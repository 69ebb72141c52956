"""A gateway's settings: which host name leads to which application, and who counts as one visitor."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from noria.primitives.errors import Error
from noria.primitives.http.proxies import check_proxies

NAME: Final = re.compile(r"[a-z0-9-]{3,40}")
# A browser reads a name whose last label starts with a digit as an IP address.
_DOMAIN: Final = re.compile(r"([a-z0-9-]+\.)*[a-z][a-z0-9-]*")


class InvalidGatewaySettings(Error, ValueError):
    """A setting has an invalid value. The arguments are its name and the problem."""


@dataclass(frozen=True, slots=True)
class GatewaySettings:
    """How a gateway treats its visitors. Raise `InvalidGatewaySettings`.

    Attributes
    ----------
    domain
        The application ``notes`` is served at ``notes.<domain>``.
    custom
        The application for each further host name.
    block
        Applications that the gateway refuses under every host name.
    proxy
        Addresses or networks of the reverse proxies whose forwarding headers count.
    rate
        Requests a second for each visitor, who may save them up for 100 seconds. 0 sets no limit.
    """

    domain: str = "localhost"
    custom: Mapping[str, str] = field(default_factory=dict)
    block: tuple[str, ...] = ()
    proxy: tuple[str, ...] = ()
    rate: int = 10

    def __post_init__(self) -> None:
        a_domain = "a lower-case domain such as apps.example.org"
        a_name = "the name of an application"
        for setting, values, pattern, kind in (
            ("domain", [self.domain], _DOMAIN, a_domain),
            ("custom", self.custom, _DOMAIN, a_domain),
            ("custom", self.custom.values(), NAME, f"{a_name}: use DOMAIN=NAME"),
            ("block", self.block, NAME, a_name),
        ):
            for value in values:
                if not pattern.fullmatch(value):
                    raise InvalidGatewaySettings(setting, f"{value!r:.80} is not {kind}")
        if "localhost" in self.custom:
            raise InvalidGatewaySettings("custom", "a node trusts pages from localhost: use another domain")
        try:
            check_proxies(self.proxy)
        except ValueError as error:
            raise InvalidGatewaySettings("proxy", str(error)) from None
        if self.rate < 0:
            raise InvalidGatewaySettings("rate", f"{self.rate} is negative: use 0 for no limit")

    def name_at(self, host: str) -> str | None:
        """Return the application that a ``Host`` header names, if any."""
        host, has_port, port = host.lower().partition(":")
        if has_port and not (port.isascii() and port.isdigit()):
            return None
        name, _, domain = host.partition(".")
        return self.custom.get(host) or (name if domain == self.domain and NAME.fullmatch(name) else None)
