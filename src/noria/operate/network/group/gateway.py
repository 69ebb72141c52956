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
    """Return the settings that the gateway's variables and then its flags give. `is_off` resets the `saved`.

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
        return {name: None for name in saved if name.startswith("gateway")}
    variables = {name: value for name, value in os.environ.items() if name.startswith(GATEWAY_VARIABLES)}
    try:
        config, found = load_config(None, variables, flags)
    except InvalidSetting as error:
        raise BadArgument(error.for_flag()) from error
    except InvalidConfiguration as error:
        raise BadArgument(str(error)) from error
    given = {each.name: each.value for each in found if each.origin != "default"}
    settings = {name: value for name, value in saved.items() if value is not None} | given
    if given and "gateway" not in settings:
        raise BadArgument("the options of a gateway need its port: add --gateway 8088")
    if settings.get("gateway") != saved.get("gateway"):
        from noria.rpc.http.server import check_address

        check_address(settings.get("gateway_host", config.gateway_host), settings["gateway"])
    return given
