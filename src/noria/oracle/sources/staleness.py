"""Tells which pages come from an old cache, or call their own data old.

A reporter treats such a page as one that it could not fetch. Its record then lacks the page, so every release
reproduces the signed value from it, and reporters that still count the page can sit on the same panel.
"""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from noria.oracle.extract import NoValue
from noria.oracle.fetching.page import Page
from noria.oracle.sources.document import PageRule, SourceDocument
from noria.oracle.sources.paths import format_path
from noria.oracle.sources.times import Stamp, value_time
from noria.oracle.sources.values import page_json
from noria.primitives.times import DAY_SECONDS

CACHED_SECONDS_MAX: Final = 300
CONTENT_SECONDS_MAX: Final = 3600
_MAX_STALE: Final = re.compile(r"\s*max-stale(?:=([0-9]{1,18}))?\s*", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Freshness:
    """How new the pages of an observation must be.

    Attributes
    ----------
    max_age
        Lowers both limits, in seconds. A panel cannot use a feed's, because it signs once for all feeds of a
        source, and a stranger could open one with any terms.
    may_be_old
        Whether old pages may be meant, such as daily rates or the result of a match. A page is then stale
        only if it exceeds an age that its source states, or if another page dates the same value recently.
    """

    max_age: float = math.inf
    may_be_old: bool = False

    def stale_pages(self, source: SourceDocument, pages: Sequence[Page | None], now: int) -> dict[int, str]:
        """Return the sign of age of each stale page by its index. `now` is a Unix time."""
        written = source.as_written
        signs = {}
        has_recent_page = False
        for index, (rule, page) in enumerate(zip(written.pages, pages, strict=True)):
            if page is None:
                continue
            stamp = _last_update(page, rule, now)
            if sign := self._sign_of_age(page, stamp, _allowed_age(rule), now):
                signs[index] = sign
            elif stamp and page.status == 200 and abs(now - stamp[0]) <= CONTENT_SECONDS_MAX:
                has_recent_page = True
        # A function may combine a live price with a daily rate. Only pages with paths give the same value.
        if not self.may_be_old or (has_recent_page and written.function is None):
            return signs
        return {index: signs[index] for index in signs if _allowed_age(written.pages[index]) is not None}

    def _sign_of_age(self, page: Page, stamp: Stamp | None, allowed: float | None, now: int) -> str:
        cached_max = min(CACHED_SECONDS_MAX, self.max_age - 1) if allowed is None else allowed
        content_max = min(CONTENT_SECONDS_MAX, self.max_age) if allowed is None else allowed
        cached = max(page.age, now - page.date if page.date else 0)
        if cached > cached_max:
            return (
                f"its headers say that it is {_span(cached)} old; "
                "add t={time} to the query to bypass caches"
            )
        if stamp and now - stamp[0] > content_max:
            return (
                f"the time at {format_path(stamp[1])[:80]} is {_span(now - stamp[0])} old; "
                "check that the page is still updated"
            )
        return ""


PANEL_FRESHNESS: Final = Freshness(may_be_old=True)
"""A panel cannot know whether a source's author has accepted old pages, on which contracts may rely."""


def _allowed_age(rule: PageRule) -> float | None:
    """Return the seconds that a page's ``Cache-Control: max-stale`` allows, or None if it has none.

    A header is the one place for this that reporters of release 0.7.0 accept in a source.
    """
    control = next((value for name, value in rule.headers.items() if name.lower() == "cache-control"), "")
    for directive in control.split(","):
        if found := _MAX_STALE.fullmatch(directive):
            return int(found[1]) if found[1] else math.inf
    return None


def _last_update(page: Page, rule: PageRule, now: int) -> Stamp | None:
    try:
        return value_time(page_json(page), rule.steps, now)
    except NoValue:
        return None


def _span(seconds: float) -> str:
    for unit, length in (("days", DAY_SECONDS), ("hours", 3600), ("minutes", 60)):
        if seconds >= 2 * length:
            return f"{int(seconds // length):,} {unit}"
    return f"{int(seconds)} s"
