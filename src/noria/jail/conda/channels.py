"""The names of conda channels, and the servers that have them."""

from __future__ import annotations

import os
import platform
import re
from importlib.util import find_spec
from typing import Final
from urllib.parse import urlsplit

from noria.jail.conda.locks import CHANNEL, SUBDIRS
from noria.primitives.errors import Error

PUBLIC_SERVER: Final = "https://conda.anaconda.org"
CHANNELS_VARIABLE: Final = "NORIA_CONDA_CHANNELS"
"""Gives a client, and the machine of its local executor, other URLs for channels."""
NONE: Final = "none"
"""Withdraws a list. An empty value could not, because it leaves a saved one in force."""
CHANNELS_MAX: Final = 32
INSTALL_EXTRA: Final = "run `pip install 'noria[conda]'`"


class InvalidChannels(Error, ValueError):
    """A list of channels breaks the syntax. The message quotes no URL, because one may hold a token."""


def parse_channels(text: str) -> dict[str, str]:
    """Return the URL of each channel in a list such as ``conda-forge,lab=https://example.org/lab``.

    No URL ends with a slash. An empty text and ``none`` give no channel.

    Raises
    ------
    InvalidChannels
        If an entry is neither a name nor ``NAME=URL``, or a name has two URLs.
    """
    entries = [] if text.strip() in ("", NONE) else text.split(",")
    if len(entries) > CHANNELS_MAX:
        raise InvalidChannels(f"a list has at most {CHANNELS_MAX} channels, not {len(entries)}")
    channels: dict[str, str] = {}
    for number, entry in enumerate(entries, start=1):
        name, has_url, url = entry.strip().partition("=")
        if name == NONE or not re.fullmatch(CHANNEL, name):
            raise InvalidChannels(f"entry {number} is no channel: give a name like conda-forge, or NAME=URL")
        url = url.rstrip("/") if has_url else public_url(name)
        if not _is_folder_url(url):
            raise InvalidChannels(f"the URL of {name} is invalid: give one like https://example.org/{name}")
        if channels.setdefault(name, url) != url:
            raise InvalidChannels(f"the channel {name} has two URLs: remove one")
    return channels


def public_url(name: str) -> str:
    """Return the URL of a channel for which nobody has named another."""
    return f"{PUBLIC_SERVER}/{name}"


def own_channels() -> dict[str, str]:
    """Return the channels of `CHANNELS_VARIABLE`, or raise `InvalidChannels`."""
    try:
        return parse_channels(os.environ.get(CHANNELS_VARIABLE, ""))
    except InvalidChannels as error:
        raise InvalidChannels(f"{CHANNELS_VARIABLE}: {error}") from None


def has_rattler() -> bool:
    """Return whether the extra ``conda`` is installed, without loading it."""
    return find_spec("rattler") is not None


def own_subdir() -> str:
    """Return the folder of a channel that has this machine's packages; empty for an unknown processor."""
    return SUBDIRS.get(platform.machine(), "")


def _is_folder_url(url: str) -> bool:
    if not re.fullmatch(r"https?://[!-~]{1,2000}", url) or "?" in url or "#" in url:
        return False
    try:
        parts = urlsplit(url)
        return bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False
