"""Checks and completes the settings of a miner's enclave, relays and oracle."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import fields
from typing import Any, Final

from noria.attestation.quotes import SIMULATED_NOTICE
from noria.node.config import RELAY_MODES, NodeConfig
from noria.node.config_file import LIMITS
from noria.node.config_sources import ENVIRONMENT_PREFIX
from noria.node.errors import InvalidConfiguration, InvalidSetting
from noria.node.services.oracle_settings import fetch_settings
from noria.primitives.errors import BadArgument, bad_argument

SIMULATED_NETWORK: Final = f"this network's enclaves are {SIMULATED_NOTICE}"
_READ_ELSEWHERE: Final = (
    "NORIA_MODELS",
    "NORIA_NATIVE_PROXY",
    "NORIA_ORACLE_DENY",
    "NORIA_ORACLE_HOSTS",
    "NORIA_ORACLE_PROXY",
    "NORIA_ORACLE_ROOTS",
    "NORIA_PASSWORD_FILE",
    "NORIA_PCCS",
    "NORIA_TRUST_CLOCK",
)
"""Variables for a node's settings that a miner or another command reads too."""


def check_enclave_options(*, enclave: bool, pccs: str | None, registers: bool, has_bond: bool) -> None:
    """Raise `BadArgument` if the options contradict each other."""
    if not has_bond and not enclave:
        raise BadArgument("--no-bond needs --enclave: only an attested machine can be hired without a bond")
    if not has_bond and not registers:
        raise BadArgument("--no-bond needs a registered enclave: pass --register-enclave")
    if pccs is not None and not enclave:
        raise BadArgument("--pccs applies only to an enclave: add --enclave")


def relay_settings(values: Sequence[str] | None) -> dict[str, Any]:
    """Return the node's settings for the values of ``--relay``, or raise `BadArgument`."""
    given = [value.strip() for value in values or ()]
    settings: dict[str, Any] = {}
    if modes := [value for value in given if value in RELAY_MODES]:
        settings["relay"] = modes[-1]
    if addresses := tuple(dict.fromkeys(value for value in given if value not in RELAY_MODES)):
        settings["own_relays"] = addresses
    try:
        NodeConfig(**settings)
    except InvalidSetting as error:
        raise BadArgument(f"--relay: {error.problem}") from None
    return settings


def with_environment(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Add ``NORIA_ORACLE_DENY`` to a reporter's settings, and ``NORIA_ORACLE_PROXY`` if they name no proxy.

    The variables for hosts and roots stay out: they lift rules, and may be meant for `noria oracle try`.

    Raises
    ------
    BadArgument
        If a value is invalid.
    """
    if not settings.get("oracle"):
        return dict(settings)

    listed = filter(None, map(str.strip, os.environ.get("NORIA_ORACLE_DENY", "").split(",")))
    deny = list(dict.fromkeys([*settings.get("oracle_deny", ()), *listed]))
    proxy = settings.get("oracle_proxy") or os.environ.get("NORIA_ORACLE_PROXY") or None
    with bad_argument(InvalidConfiguration):
        fetch_settings(settings.get("oracle_hosts", ()), settings.get("oracle_roots"), deny, proxy)
    merged = {**settings, "oracle_deny": deny, "oracle_proxy": proxy}
    # An empty value would remove a saved limit.
    return {name: value for name, value in merged.items() if value or name not in LIMITS}


def unread_variables(*read: str) -> str:
    """Return a warning of the variables that only `noria node` reads, if any. `read` exempts prefixes."""
    names = (ENVIRONMENT_PREFIX + each.name.upper() for each in fields(NodeConfig))
    unread = [
        name for name in names if os.environ.get(name) and not name.startswith((*_READ_ELSEWHERE, *read))
    ]
    if not unread:
        return ""
    return f"only `noria node` reads {', '.join(unread)}: use an option, or node.toml in the miner's folder"
