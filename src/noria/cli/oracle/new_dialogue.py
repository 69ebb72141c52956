"""The steps of ``noria oracle new``. It asks for what the options leave open."""

from __future__ import annotations

import asyncio
import re
import shlex
import sys
import time
from dataclasses import dataclass
from fractions import Fraction
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import typer

from noria.cli.oracle.trial import describe, heed, trial_of
from noria.cli.shared.output import note
from noria.oracle.extract import NoValue, exact_number, select
from noria.oracle.fetching.fetcher import Fetcher
from noria.oracle.fetching.page import FetchError
from noria.oracle.fetching.settings import FetchSettings
from noria.oracle.sources.checks import exposed_secrets
from noria.oracle.sources.document import (
    DEFAULT_DECIMALS,
    InvalidArguments,
    InvalidSource,
    SourceDocument,
    build_source,
)
from noria.oracle.sources.file import write_source
from noria.oracle.sources.paths import Steps, format_path, leaves, parse_path
from noria.oracle.sources.urls import encode_arguments
from noria.oracle.sources.values import explain_path, number_or_none, page_json, show_leaf
from noria.oracle.terms import DECIMALS_MAX
from noria.primitives.errors import BadArgument, OperationError, bad_argument

LISTED_MAX: Final = 40


@dataclass(frozen=True, slots=True)
class Choices:
    """What the options say about the source."""

    urls: list[str]
    paths: list[str]
    title: str | None
    decimals: int | None
    is_text: bool
    need: int | None
    headers: dict[str, str]
    arguments: dict[str, str]
    body: str | None = None

    @property
    def asks(self) -> bool:
        """Whether the command may ask questions."""
        return not self.paths

    def build(self, paths: list[Steps], title: str, decimals: int | None) -> SourceDocument:
        """Return the source with the remaining choices filled in."""
        request: dict[str, object] = {"headers": self.headers} if self.headers else {}
        if self.body is not None:
            request["body"] = self.body
        pages = [
            {"url": url, "path": format_path(at), **request} for url, at in zip(self.urls, paths, strict=True)
        ]
        returns = "text" if self.is_text else "number"
        fields = {"title": title, "returns": returns, "decimals": decimals, "need": self.need, "get": pages}
        return build_source({name: value for name, value in fields.items() if value is not None})


def create_source(
    choices: Choices, output: Path | None, settings: FetchSettings, *, expect: str | None, force: bool
) -> None:
    """Complete the choices, try the source and write it."""
    draft = _draft(choices, settings)
    address = urlsplit(choices.urls[0])
    # Only a short word, because other segments may be keys, and the title goes on the chain.
    stem = ["source", *re.findall(r"/([A-Za-z][a-z_-]{0,15})(?=[/.]|$)", address.path)][-1]
    output = (output or Path(f"{stem}.json")).expanduser()
    if output.exists():
        raise BadArgument(f"{output} exists already: remove it, or choose another file with --output")
    arguments = dict(choices.arguments)
    for name in draft.url_arguments:
        if choices.asks and name not in arguments:
            arguments[name] = _ask(f"An example of {name}", f"--arg {name}=VALUE")
    with bad_argument(InvalidArguments, prefix="--arg: "):
        args = encode_arguments(arguments)
        trees = asyncio.run(_read_pages(draft, args, settings))
    # The title identifies a signer's feed, so two files for one endpoint must not share it.
    title = output.stem if settings.trusted else f"{output.stem} from {address.hostname}"
    source = _complete(choices, trees, title[:100])
    trial = trial_of(source, args, settings, expect)
    print("\n".join(describe(source, trial.reading)), flush=True)
    heed(trial.warnings, force=force or choices.asks)
    if trial.warnings and not force and _ask("Write it anyway?", "--force", "no").lower() not in ("y", "yes"):
        raise OperationError("nothing was written: run the command again, or accept the source with --force")
    if settings.trusted or exposed_secrets(source):
        output.touch(mode=0o600)
    write_source(source, output)
    words = shlex.join([str(output), *(f"--arg={name}={value}" for name, value in arguments.items())])
    print(f"Wrote {output}. Next: noria oracle {'publish' if choices.is_text else 'serve'} {words}")


def _draft(choices: Choices, settings: FetchSettings) -> SourceDocument:
    """Check the options before anything is fetched or asked."""
    count = len(choices.urls)
    if len(choices.paths) not in (0, 1, count):
        raise BadArgument(f"--path is given {len(choices.paths)} times: give it once, or once for each URL")
    draft = choices.build([()] * count, choices.title or "draft", choices.decimals or 0)
    try:
        if not settings.trusted:
            draft.check_public()
    except InvalidSource as error:
        raise BadArgument(f"{error} (for a feed that you sign yourself, add --private)") from None
    return draft


async def _read_pages(draft: SourceDocument, args: bytes, settings: FetchSettings) -> list[Any]:
    trees = []
    now = int(time.time())
    async with Fetcher(settings) as fetcher:
        for number, (url, rule) in enumerate(zip(draft.urls(args, now), draft.pages, strict=True), 1):
            try:
                page = await fetcher.fetch(url, rule.headers, body=rule.filled_body(args, now))
                if page.status != 200:
                    raise OperationError(
                        f"page {number} has status {page.status} and says {show_leaf(page.content)}: "
                        "check the URL and the arguments"
                    )
                trees.append(page_json(page))
            except FetchError as error:
                raise OperationError(f"page {number}: {error}") from None
            except NoValue as error:
                raise OperationError(
                    f"page {number} begins {show_leaf(page.content)}: {error}; "
                    "use the site's JSON API, or a source with a function"
                ) from None
    return trees


def _complete(choices: Choices, trees: list[Any], default_title: str) -> SourceDocument:
    paths = [
        _choose_path(index + 1, tree, choices.is_text)
        if choices.asks
        else _checked_path(choices.paths[index % len(choices.paths)], tree, choices.is_text)
        for index, tree in enumerate(trees)
    ]
    decimals = choices.decimals
    if decimals is None and not choices.is_text:
        decimals = _enough_decimals(exact_number(select(trees[0], paths[0])))
    while choices.asks and choices.title is None:
        title = _ask('Title with the unit, such as "Ether in US dollars"', "--title", default_title)
        try:
            return choices.build(paths, title, decimals)
        except InvalidSource as error:
            if title == default_title:
                raise
            note(str(error))
    return choices.build(paths, choices.title or default_title, decimals)


def _enough_decimals(value: Fraction) -> int:
    """Return the first customary number of decimals that keeps six digits."""
    fitting = (count for count in (DEFAULT_DECIMALS, 18) if not value or abs(value) * 10**count >= 10**5)
    return next(fitting, DECIMALS_MAX)


def _checked_path(path: str, tree: Any, is_text: bool) -> Steps:
    steps = parse_path(path)
    if problem := explain_path(tree, steps, wants_number=not is_text):
        raise InvalidSource(problem)
    return steps


def _choose_path(number: int, tree: Any, is_text: bool) -> Steps:
    values = list(leaves(tree))
    if not any(is_text or number_or_none(leaf) is not None for _, leaf in values):
        remedy = "add --text to use a text" if values else "check the URL and the arguments"
        raise OperationError(f"page {number} has no value that fits, only {show_leaf(tree)}: {remedy}")
    rows = {str(row): (format_path(steps), show_leaf(leaf)) for row, (steps, leaf) in enumerate(values, 1)}
    print(f"Page {number} contains:")
    _list(rows)
    while True:
        answer = _ask("Which value? Type its row number or its path", "--path")
        if answer in rows or answer.startswith("$"):
            try:
                return _checked_path(rows[answer][0] if answer in rows else answer, tree, is_text)
            except InvalidSource as error:
                note(str(error))
        else:
            _list({row: cells for row, cells in rows.items() if answer.lower() in " ".join(cells).lower()})


def _list(rows: dict[str, tuple[str, str]]) -> None:
    listed = list(rows.items())[:LISTED_MAX]
    width = min(60, max((len(path) for _, (path, _) in listed), default=0))
    for row, (path, value) in listed:
        print(f"{row:>5}  {path[:200]:<{width}}  {value}")
    if len(rows) > LISTED_MAX:
        print(f"  and {len(rows) - LISTED_MAX:,} more: type a word to search them")
    elif not rows:
        print("  no row matches")


def _ask(question: str, option: str, default: str | None = None) -> str:
    typer.echo(question + (f" [{default}]" if default else "") + ": ", nl=False)
    line = sys.stdin.readline()
    if not line or not sys.stdin.isatty():
        typer.echo()
    if not line and default is None:
        raise BadArgument(f"standard input gave no answer: pass {option}")
    return line.strip() or default or ""
