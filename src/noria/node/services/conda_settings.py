"""Turns a node's ``native_conda`` into the channels of its machine."""

from __future__ import annotations

from typing import Final

from noria.jail.conda.channels import INSTALL_EXTRA, InvalidChannels, parse_channels
from noria.node.errors import InvalidSetting

NO_RATTLER: Final = f"--native-conda needs py-rattler, which is not installed: {INSTALL_EXTRA}"


def conda_channels(text: str | None) -> dict[str, str]:
    """Return the URL of each channel, or raise `InvalidSetting`. No message quotes a URL."""
    try:
        return parse_channels(text or "")
    except InvalidChannels as error:
        raise InvalidSetting("native_conda", str(error)) from None
