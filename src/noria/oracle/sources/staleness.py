"""Tells which pages come from an old cache, or call their own data old.

A reporter treats such a page as one that it could not fetch. Its record then lacks the page, so every release
reproduces the signed value from it, and reporters that still count the page can sit on the same panel.

Old pages may be meant, such as daily rates, and nobody can change a published source. So a source states its
limit for each page, in the header ``Cache-Control``. Reporters pass that on to the website, and caches
ignore a directive that they do not know.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from noria.oracle.extract import NoValue
from noria.oracle.fetching.page import Page
from noria.oracle.sources.document import InvalidSource, PageRule, SourceDocument, build_source
from noria.oracle.sources.paths import format_path
from noria.oracle.sources.times import Stamp, value_time
from noria.oracle.sources.values import page_json
from noria.primitives.times import DAY_SECONDS

CACHED_SECONDS_MAX: Final = 300
CONTENT_SECONDS_MAX: Final = 3600
FRESH_DIRECTIVE: Final = "noria-fresh"
"""Holds a page to both limits. ``max-stale`` cannot say that, and would invite caches to serve old pages."""
_MAX_STALE: Final = re.compile(r"max-stale(?:=([0-9]{1,18}))?")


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
        only if its source states a limit, or if another page dates the same value recently.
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
        return {index: signs[index] for index in signs if _has_limit(written.pages[index])}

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


def has_only_stale_pages(source: SourceDocument, pages: Sequence[Page | None], now: int) -> bool:
    """Return whether all pages that have arrived are stale, so that their value may be frozen."""
    arrived = {index for index, page in enumerate(pages) if page is not None and page.status == 200}
    return bool(arrived) and arrived <= Freshness().stale_pages(source, pages, now).keys()


def with_age_limits(source: SourceDocument) -> SourceDocument:
    """Return a source in which each page states a limit. Unless all do already, it has another name.

    The result decides the addresses of feeds, so it must never change. Raises `InvalidSource`.
    """
    if all(map(_has_limit, source.pages)):
        return source
    fields = json.loads(source.data.partition(b"\0")[0])
    for entry, rule in zip(fields["get"], source.pages, strict=True):
        if not _has_limit(rule):
            name = _control_header(rule)
            directives = filter(None, (rule.headers.get(name), FRESH_DIRECTIVE))
            entry["headers"] = {**rule.headers, name: ", ".join(directives)}
    try:
        return build_source(fields, source.code)
    except InvalidSource as error:
        raise InvalidSource(
            f"with the header that refuses stale pages, {error}, or pass --accept stale"
        ) from error


def _control_header(rule: PageRule) -> str:
    return next((name for name in rule.headers if name.lower() == "cache-control"), "Cache-Control")


def _directives(rule: PageRule) -> list[str]:
    return [each.strip() for each in rule.headers.get(_control_header(rule), "").lower().split(",")]


def _has_limit(rule: PageRule) -> bool:
    return FRESH_DIRECTIVE in _directives(rule) or _allowed_age(rule) is not None


def _allowed_age(rule: PageRule) -> float | None:
    """Return the seconds that a page's ``max-stale`` allows, or None if it has none."""
    for directive in _directives(rule):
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
