"""Relate the channels that a user's file mentions to the names in a lock, and to this client's servers."""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import unquote

from noria.jail.conda.channels import CHANNELS_VARIABLE, InvalidChannels, own_channels, public_url
from noria.jail.conda.locks import CHANNEL
from noria.native.conda.recipes import RecipeError

USUAL: Final = "conda-forge"
_DEFAULTS: Final = re.compile(r"defaults?|pkgs/\w+|https?://repo\.(anaconda\.com|continuum\.io)/pkgs/\w+")


class ChannelNames:
    """The channels of `CHANNELS_VARIABLE`, and the public ones. The methods raise `RecipeError`."""

    def __init__(self) -> None:
        try:
            self._urls = own_channels()
        except InvalidChannels as error:
            raise RecipeError(f"cannot be solved because of {error}") from None

    def url_of(self, name: str) -> str:
        """Return where this client finds a channel."""
        return self._urls.get(name, public_url(name))

    def is_defaults(self, mention: str) -> bool:
        """Return whether a name or URL means Anaconda's own channels, whose use may need a paid licence."""
        mention = mention.rstrip("/")
        return bool(_DEFAULTS.fullmatch(mention)) and mention not in (*self._urls, *self._urls.values())

    def name_of(self, mention: str, place: str = "") -> str:
        """Return the name in a lock of a channel that a file mentions by its name or URL."""
        mention = mention.rstrip("/")
        url = mention if "://" in mention else public_url(mention)
        if mention in self._urls:
            return mention
        for name, known in self._urls.items():
            if known == url:
                return name
        name = re.sub(r"\Ahttps?://conda\.anaconda\.org/", "", url)
        if not re.fullmatch(CHANNEL, name):
            raise RecipeError(
                f"uses the channel {shown(mention)}{place and f' in {place}'}, but miners know channels only "
                f"by plain names: set {CHANNELS_VARIABLE}=NAME=URL here, and ask their owners for "
                "--native-conda NAME=URL"
            )
        return name

    def path_of(self, url: str) -> str:
        """Return ``channel/subdir/file`` for the URL of an archive."""
        base, _, file = url.rpartition("/")
        channel, _, subdir = base.rpartition("/")
        if "://" not in channel:
            raise RecipeError(f"has {shown(url)} in place of an archive's URL: run `conda list --explicit`")
        if self.is_defaults(channel):
            raise RecipeError(
                f"has {file!r:.80} from Anaconda's channel `defaults`, which Noria does not use: make the "
                "environment from conda-forge, or name its environment.yml"
            )
        return f"{self.name_of(channel)}/{subdir}/{unquote(file)}"


def shown(mention: str) -> str:
    """Quote a URL without its password or token."""
    return f"{without_secrets(mention)!r:.120}"


def without_secrets(text: str) -> str:
    """Hide the passwords, tokens and queries of the URLs in a text."""
    return re.sub(r"(?<=//)[^/\s]*(?=@)|(?<=/t/)[^/\s]+|(?<=[?])\S+", "...", text)
