"""Decides whether a child's history is executed or skipped, and which of its nodes are asked."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from noria.account.providers.node_url import parse_url
from noria.bindings.access import ParentAccess
from noria.childchain.client.names import KnownChild
from noria.childchain.hub.views import is_kept

SKIP_OPTION: Final = "--skip-history (skip_history=True)"
NODE_OPTION: Final = "--child-node URL (child_nodes)"


@dataclass(frozen=True, slots=True)
class HistoryChoice:
    """How this machine learns a child's state. A malformed URL raises `InvalidUrl`.

    Attributes
    ----------
    skips
        Whether proofs and snapshots take the place of executing all blocks. With None, they do so on a kept
        child, whose users trust its keepers anyway, and whose old blocks may be deleted.
    urls
        The child's nodes that are asked for them, in this order. Their answers are checked against the hub.
        The keepers' nodes are asked next. They are not listed here, because a stranger chooses their URLs.
    """

    skips: bool | None = None
    urls: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        for url in self.urls:
            parse_url(url)


USUAL_HISTORY: Final = HistoryChoice()
"""The choice of a user who passes no option."""


async def choose_history(access: ParentAccess, child: KnownChild, wanted: HistoryChoice) -> HistoryChoice:
    """Complete the user's choice for one child. Every opening of a child passes through here."""
    known = () if child.url is None else (child.url,)
    skips = await is_kept(access, child.number) if wanted.skips is None else wanted.skips
    return HistoryChoice(skips, tuple(dict.fromkeys((*wanted.urls, *known))))
