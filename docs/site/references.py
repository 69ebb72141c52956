"""Generate the references for commands, Python and settings from the code.

Only the settings are committed. ``python -m docs.site.references`` refreshes their page.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import fields
from pathlib import Path
from typing import Any, Final

import typer

import noria
from noria.cli.main import app
from noria.node.config import NodeConfig
from noria.node.config_sources import ENVIRONMENT_PREFIX

SETTINGS_PAGE: Final = Path(__file__).resolve().parents[1] / "reference" / "settings.md"
BEGIN: Final = "<!-- begin generated: python -m docs.site.references -->"
END: Final = "<!-- end generated -->"


def commands() -> str:
    """Describe every command that the help shows."""
    return "\n\n".join(_command(typer.main.get_command(app), "noria"))


def _command(command: Any, path: str) -> Iterator[str]:
    context = command.context_class(command, info_name=path, show_default=True)
    usage = " ".join([path, *command.collect_usage_pieces(context)])
    yield f"{'#' * max(2, len(path.split()))} `{path}`"
    yield _prose(inspect.cleandoc(command.help or "").partition("\f")[0])
    yield f"```text\n{usage}\n```"
    # A hidden parameter has no record.
    if records := [record for each in command.params if (record := each.get_help_record(context))]:
        yield _table(("Parameter", "Meaning"), [(f"`{flags}`", meaning) for flags, meaning in records])
    yield command.epilog or ""
    for name, child in getattr(command, "commands", {}).items():
        if not child.hidden:
            yield from _command(child, f"{path} {name}")


def python() -> str:
    """Return the directives with which mkdocstrings describes each public name."""
    headings = {Warning: "Warnings", BaseException: "Errors"}
    groups: dict[str, list[str]] = {"Classes and functions": [], "Errors": [], "Warnings": []}
    for name in noria.__all__:
        bases = getattr(getattr(noria, name), "__mro__", ())
        heading = next((headings[base] for base in bases if base in headings), "Classes and functions")
        inherits = "true" if heading == "Classes and functions" else "false"
        groups[heading].append(f"::: noria.{name}\n    options:\n      inherited_members: {inherits}")
    return "\n\n".join(part for heading, names in groups.items() for part in (f"## {heading}", *names))


def settings() -> str:
    """List each field of `NodeConfig` with its variable, its default and its text in the docstring."""
    described = re.findall(r"^(\w[\w, ]*)\n((?: {4}.*\n?)+)", inspect.getdoc(NodeConfig) or "", re.MULTILINE)
    meanings = {}
    for names, text in described:
        first, *others = names.split(", ")
        meanings[first] = text.replace("``", "`")
        meanings |= dict.fromkeys(others, f"See `{first}`.")
    rows = []
    for field in fields(NodeConfig):
        if field.name not in meanings:
            raise SystemExit(f"NodeConfig's docstring lacks {field.name!r}: describe it under Attributes")
        variable = ENVIRONMENT_PREFIX + field.name.upper()
        rows.append((f"`{field.name}`, `{variable}`", _default(field.default), meanings[field.name]))
    return _table(("Setting and variable", "Default", "Meaning"), rows)


def with_current_settings(page: str) -> str:
    """Return the page with the table of `settings` between its markers."""
    before, _, rest = page.partition(BEGIN)
    _, end, after = rest.partition(END)
    if not end:
        raise SystemExit(f"{SETTINGS_PAGE} lacks its markers: add the lines {BEGIN} and {END}")
    return f"{before}{BEGIN}\n\n{settings()}\n{END}{after}"


def _default(value: object) -> str:
    match value:
        case "" | None | ():
            return ""
        case bool():
            return f"`{value}`".lower()
        case tuple():
            return ", ".join(map(_default, value))
        case int() | str() | Path():
            return f"`{value}`"
    raise TypeError(f"the default {value!r} has no format")


def _table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    head, *body = (" | ".join(" ".join(_prose(cell).split()) for cell in row) for row in (columns, *rows))
    return f"| {head} |\n{'|---' * len(columns)}|\n" + "".join(f"| {line} |\n" for line in body)


def _prose(text: str) -> str:
    """Escape the characters that would start a tag or a cell, except in code."""
    return re.sub(r"`[^`]*`|[<|]", lambda found: {"<": "&lt;", "|": "&#124;"}.get(found[0], found[0]), text)


if __name__ == "__main__":
    refreshed = with_current_settings(SETTINGS_PAGE.read_text(encoding="utf-8"))
    SETTINGS_PAGE.write_text(refreshed, encoding="utf-8")
