"""Counts the miners of a group that can run the native calls of this machine's Python."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from noria.bindings.access import ChainAccessError
from noria.client.estimates.quotes import QUOTE_SECONDS, Offer
from noria.jail.python_versions import OWN_VERSION, how_to_add
from noria.native.matchmaking.search import NOT_NATIVE, NativeSearch, NoNativeOffer
from noria.primitives.formatting import count_of


@dataclass(frozen=True, slots=True)
class PythonFit:
    """How many miners have a version of Python, lack it, run no native code, or have not said which."""

    version: str
    fitting: int
    lacking: int
    not_native: int
    unknown: int

    def __str__(self) -> str:
        miners = count_of(self.fitting + self.lacking + self.not_native + self.unknown, "miner")
        text = f"Your Python {self.version} can run native calls on {self.fitting} of {miners}."
        if self.unknown:
            text += f" The Pythons of {count_of(self.unknown, 'miner')} are unknown."
        if self.lacking or self.not_native:
            text += f" If a miner lacks it, {how_to_add(self.version)}."
        return text


async def count_fitting(search: NativeSearch, offers: Sequence[Offer]) -> PythonFit:
    """Ask the miners that have given a quote. One that is silent, or refuses this wallet, is unknown."""

    async def kind_of(offer: Offer) -> str:
        if offer.quote is None:
            return "unknown"
        with suppress(TimeoutError, ChainAccessError):
            # It takes a connection and a request.
            async with asyncio.timeout(2 * QUOTE_SECONDS):
                answer = await search.offer_of(offer.terms.miner, "")
            if not isinstance(answer, NoNativeOffer):
                return "fitting" if OWN_VERSION in answer.pythons else "lacking"
            if answer.reason == NOT_NATIVE:
                return "not_native"
        return "unknown"

    kinds = await asyncio.gather(*map(kind_of, offers))
    return PythonFit(OWN_VERSION, *map(kinds.count, ("fitting", "lacking", "not_native", "unknown")))
