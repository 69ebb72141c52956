"""The manual stays small, describes today's product, and has every page that the code names."""

import re

from tests.documents import DOCS, PACKAGE, REPOSITORY, read
from tests.guides.page import SKIPPED

PAGES = sorted(DOCS.rglob("*.md"))
PAGES_MAX = 99
WORDS_MAX = 160_000
PINNED_CITATIONS = {"docs/functions.md"}
"""A runtime's id covers the docstring that names this former page."""


def test_the_manual_stays_under_its_ceiling():
    assert len(PAGES) <= PAGES_MAX
    words = sum(len(read(page).split()) for page in PAGES)
    assert words <= WORDS_MAX, "leave something out, or move it into a message, the help or the code"


def test_earlier_releases_appear_only_with_upgrades_and_forks():
    release = re.compile(r"(?<![\d.@])(?<!Vyper )0\.[1-7]\.0(?!\.?\d)")
    naming = {page for page in PAGES if page.parent.name != "protocol" and release.search(read(page))}
    assert naming == {DOCS / "operate/upgrades.md"}


def test_each_page_that_the_source_names_exists():
    named = {name for path in PACKAGE.rglob("*.py") for name in re.findall(r"docs/[\w/-]+\.md", read(path))}
    assert {name for name in named if not (REPOSITORY / name).exists()} == PINNED_CITATIONS


def test_the_tests_that_stand_in_for_recipes_exist():
    cited = [name.split("::") for page in PAGES for name in SKIPPED.findall(read(page)) if name]
    assert cited
    assert [test for file, *_, test in cited if f"def {test}(" not in read(REPOSITORY / file)] == []
