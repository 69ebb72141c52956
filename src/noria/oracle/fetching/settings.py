"""An operator's settings for fetching."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from noria import _core
from noria.primitives.decoding import decode_text
from noria.primitives.errors import SettingError
from noria.primitives.internet.http_proxy import InvalidProxy, Proxy, parse_proxy
from noria.primitives.internet.names import is_public_name, split_authority

ROOTS_BYTES_MAX: Final = 64 << 10
_CERTIFICATE: Final = re.compile(r"-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----")


class InvalidFetchSetting(SettingError, ValueError):
    """A setting is malformed."""


class FetchSettings:
    """Checked settings for a `Fetcher`.

    Parameters
    ----------
    deny
        Domains that are never fetched, with all their subdomains.
    proxy
        An HTTP proxy for all connections, as ``http://[user:password@]host:port``.
    hosts
        Maps names to ``address:port``. These names are not resolved, and their addresses may be private.
    roots
        A PEM file with extra root certificates. They count only for `hosts`, unless `trusted` is set.
    trusted
        Whether all URLs come from this machine's user. It lifts the rules for URLs, addresses and rates.

    Raises
    ------
    InvalidFetchSetting
        If a value is malformed or the file is unreadable.
    """

    def __init__(
        self,
        deny: Sequence[str] = (),
        proxy: str | None = None,
        hosts: Mapping[str, str] = {},
        roots: str | Path | None = None,
        trusted: bool = False,
    ) -> None:
        self.deny: Final = tuple(map(_denied_suffix, [deny] if isinstance(deny, str) else deny))
        self.proxy: Final = _proxy(proxy) if proxy else None
        self.hosts: Final = dict(_mapping(name, place) for name, place in hosts.items())
        self.roots: Final = _roots(roots) if roots else b""
        self.trusted: Final = trusted

    @classmethod
    def from_environment(
        cls, *, trusted: bool = False, hosts: Sequence[str] = (), roots: Path | None = None
    ) -> FetchSettings:
        """Read ``NORIA_ORACLE_DENY``, ``…_PROXY``, ``…_HOSTS`` and ``…_ROOTS``. Commas separate items.

        Command-line options come last: `hosts` adds items, and `roots` replaces its variable.
        """
        deny, proxy, listed, file = (
            os.environ.get(f"NORIA_ORACLE_{name}", "") for name in ("DENY", "PROXY", "HOSTS", "ROOTS")
        )
        mapped = parse_hosts([*listed.split(","), *hosts])
        return cls([item for item in deny.split(",") if item.strip()], proxy, mapped, roots or file, trusted)

    def denies(self, host: str) -> bool:
        """Return whether the deny list covers a lower-case name."""
        return f".{host}".endswith(self.deny)


def parse_hosts(items: Sequence[str]) -> dict[str, str]:
    """Split items such as ``api.test=127.0.0.1:8443`` for `FetchSettings`, which checks them."""
    return dict(item.partition("=")[::2] for item in items if item.strip())


def _denied_suffix(text: str) -> str:
    suffix = "." + text.strip().lower().removeprefix("*.").strip(".")
    if not is_public_name("a" + suffix):
        raise InvalidFetchSetting("oracle_deny", f"{text!r:.80} is not a domain: write it like example.com")
    return suffix


def _proxy(text: str) -> Proxy:
    try:
        return parse_proxy(text)
    except InvalidProxy as error:
        # The proxy's URL can hold a password, so the parser's error is not chained.
        raise InvalidFetchSetting("oracle_proxy", str(error)) from None


def _mapping(name: str, place: str) -> tuple[str, tuple[str, int]]:
    host = name.strip().lower().removesuffix(".")
    authority = split_authority(place.strip(), 443)
    if is_public_name(host) and authority is not None:
        with suppress(ValueError):
            return host, (str(ip_address(authority[0])), authority[1])
    raise InvalidFetchSetting(
        "oracle_hosts",
        f"cannot map {name!r:.80} to {place!r:.80}: give a name with a dot and an IP address, "
        "such as api.test and 127.0.0.1:8443",
    )


def _roots(path: str | Path) -> bytes:
    try:
        with Path(path).expanduser().open("rb") as file:
            data = file.read(ROOTS_BYTES_MAX + 1)
    except (OSError, RuntimeError, ValueError) as error:
        reason = getattr(error, "strerror", error)
        raise InvalidFetchSetting("oracle_roots", f"cannot read {path} ({reason}): check the path") from error
    if len(data) > ROOTS_BYTES_MAX:
        raise InvalidFetchSetting("oracle_roots", f"{path} exceeds 64 KiB: keep only your own roots in it")
    # The file may also hold a private key.
    roots = "\n".join(_CERTIFICATE.findall(decode_text(data, is_lossy=True))).encode("ascii", "ignore")
    if roots:
        with suppress(_core.HttpError):
            _core.TlsTrust(roots)
            return roots
    raise InvalidFetchSetting(
        "oracle_roots", f"{path} is not a list of valid certificates: use the PEM format"
    )
