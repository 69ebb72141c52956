"""The settings that make a member's node a gateway. The member saves them, like all its options."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any, Final

from noria.node.config_sources import ENVIRONMENT_PREFIX, load_config
from noria.node.errors import InvalidConfiguration, InvalidSetting
from noria.primitives.errors import BadArgument

GATEWAY_VARIABLES: Final = f"{ENVIRONMENT_PREFIX}GATEWAY"
"""The names of a gateway's variables begin with this."""


def gateway_settings(saved: Mapping[str, Any], flags: Mapping[str, Any], *, is_off: bool) -> dict[str, Any]:
    """Return the `saved` settings with the gateway's variables and then its flags, or none if it `is_off`.

    Raises
    ------
    BadArgument
        If a value is invalid, or the settings name no port.
    CannotListen
        If a new port is taken. The node starts in the background, and only after the group has started.
    """
    if is_off:
        if any(value not in (None, [], ()) for value in flags.values()):
            raise BadArgument("--no-gateway contradicts the other options of a gateway: remove it or them")
        return {}
    variables = {name: value for name, value in os.environ.items() if name.startswith(GATEWAY_VARIABLES)}
    try:
        config, found = load_config(None, variables, flags)
    except InvalidSetting as error:
        raise BadArgument(error.for_flag()) from error
    except InvalidConfiguration as error:
        raise BadArgument(str(error)) from error
    settings = dict(saved)
    for each in found:
        if each.origin != "default":
            # Lists are stored as JSON, and must compare equal after that.
            settings[each.name] = list(each.value) if isinstance(each.value, tuple) else each.value
    if "gateway_block" in saved:
        # A replaced list would silently lift a ban.
        settings["gateway_block"] = list(dict.fromkeys([*saved["gateway_block"], *config.gateway_block]))
    if settings and "gateway" not in settings:
        raise BadArgument("the options of a gateway need its port: add --gateway 8088")
    if settings.get("gateway") != saved.get("gateway"):
        from noria.rpc.http.server import check_address

        check_address(settings.get("gateway_host", config.gateway_host), settings["gateway"])
    return settings
