"""Copy the manual and every file that it links, so that the site needs no repository."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

CODE: Final = re.compile(r"`[^`]*`")
CODE_OR_LINK: Final = re.compile(r"^ *```.*?^ *```|\]\(([^)\s#:]+)(?=[)#])", re.MULTILINE | re.DOTALL)
PICTURES: Final = frozenset({".png", ".svg"})
LANGUAGES: Final = {".py": "python", ".vy": "python", ".rs": "rust", ".h": "c", ".sol": "solidity"}
UNSEARCHED: Final = "---\nsearch:\n  exclude: true\n---\n"
ROW: Final = re.compile(r"^\| \[`?(.*?)`?\]\((.*?)\)", re.MULTILINE)
BENCHMARKS: Final = "benchmarks/index.md"
"""The navigation shows this index without the pages that it lists."""


def collect(repository: Path) -> dict[Path, bytes]:
    """Return the site's sources by path.

    A linked file outside ``docs`` gets a page below ``repository``: Markdown as it is, other text as code,
    and a folder as a list of its files. Links to missing files stay, so the site's builder reports them.
    """
    docs = repository / "docs"

    def place(path: Path) -> Path:
        inside = path.is_relative_to(docs)
        name = path.relative_to(docs) if inside else "repository" / path.relative_to(repository)
        if path.is_dir():
            return name / "index.md"
        if not inside and path.name == "README.md":
            return name.with_name("read-me.md")  # The builder would take it for the folder's index.
        return name if path.suffix in {".md", *PICTURES} else name.with_name(f"{path.name}.md")

    def relink(found: re.Match[str]) -> str:
        if found[1] is None or not (target := (folder / found[1]).resolve()).exists():
            return found[0]
        waiting.append(target)
        return f"]({os.path.relpath(place(target), place(path).parent)}"

    sources: dict[Path, bytes] = {}
    waiting = list(docs.rglob("*.md"))
    while waiting:
        path = waiting.pop()
        if place(path) in sources:
            continue
        if path.suffix in PICTURES:
            sources[place(path)] = path.read_bytes()
        else:
            folder = path if path.is_dir() else path.parent
            sources[place(path)] = CODE_OR_LINK.sub(relink, _markdown(path, repository)).encode()
    return sources


def _markdown(path: Path, repository: Path) -> str:
    if path.suffix == ".md":
        # In a table's code, a repository's viewer needs a backslash before a bar. The site would show it.
        text = path.read_text(encoding="utf-8")
        return re.sub(r"^\|.*", lambda row: CODE.sub(_unescape_bars, row[0]), text, flags=re.MULTILINE)
    title = f"{UNSEARCHED}# `{path.relative_to(repository)}`\n\n"
    if path.is_dir():
        names = sorted(each.name for each in path.iterdir() if not each.name.startswith((".", "__")))
        return title + "".join(f"- [`{name}`]({name})\n" for name in names)
    try:
        text = path.read_text(encoding="utf-8")
    except UnicodeDecodeError:
        return f"{title}This binary file is in the repository.\n"
    return f"{title}`````{LANGUAGES.get(path.suffix, path.suffix[1:])}\n{text.rstrip()}\n`````\n"


def _unescape_bars(code: re.Match[str]) -> str:
    return code[0].replace("\\|", "|")


def navigation(index: Path, docs: Path) -> list[dict[str, object]]:
    """Return the pages that begin the table rows of a copied index, in a section for each heading."""

    def entry(title: str, link: str) -> dict[str, object]:
        page = (index.parent / link).resolve()
        name = str(page.relative_to(docs))
        if page.name != "index.md":
            return {title: name}
        listed = [] if name == BENCHMARKS else navigation(page, docs)
        return {title: [name, *listed]}

    def entries(text: str, level: int) -> list[dict[str, object]]:
        opening, *sections = text.split(f"\n{'#' * level} ")
        found = [entry(title, link) for title, link in ROW.findall(opening)]
        for section in sections:
            if below := entries(section, level + 1):
                found.append({section.partition("\n")[0]: below})
        return found

    return entries(index.read_text(encoding="utf-8"), level=2)
