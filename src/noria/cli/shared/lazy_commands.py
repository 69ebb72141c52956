"""A group of commands that imports the module of a command only when it is invoked."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from copy import copy
from dataclasses import dataclass
from difflib import get_close_matches
from importlib import import_module
from typing import Any, Final

import typer
from typer.core import MarkupMode, TyperCommand, TyperGroup

from noria.cli.shared.spellings import respell


@dataclass(frozen=True, slots=True)
class Lazy:
    """A command that is not imported yet.

    Attributes
    ----------
    target
        ``module:name`` below `noria.cli`. It names a `typer.Typer`, or a command of that module's ``app``.
    summary
        The first paragraph of the command's help, which the group's help shows without the import.
    panel
        The heading under which the group's help lists the command.
    """

    target: str
    summary: str
    panel: str | None = None


def lazy_group(table: Mapping[str, Lazy]) -> type[TyperGroup]:
    """Return the ``cls`` of a `typer.Typer` whose commands are those of `table`, in that order."""

    class LazyGroup(TyperGroup):
        def __init__(self, **settings: Any) -> None:
            super().__init__(**settings)
            self.commands = _Commands(table, self.rich_markup_mode)  # type: ignore[assignment]
            respell(self)
            add_suggestions(self)

        def list_commands(self, ctx: Any) -> list[str]:
            return list(table)

        def get_command(self, ctx: Any, cmd_name: str) -> TyperCommand | None:
            """Return a stand-in that is enough for the list in the help and for completion."""
            if (lazy := table.get(cmd_name)) is None:
                return None
            return TyperCommand(cmd_name, help=lazy.summary, rich_help_panel=lazy.panel)

        def resolve_command(self, ctx: Any, args: list[str]) -> tuple[str | None, Any, list[str]]:
            name, _, rest = super().resolve_command(ctx, args)
            return name, None if name is None else self.commands[name], rest

    return LazyGroup


@dataclass(frozen=True, slots=True)
class _Commands(Mapping[str, Any]):
    """A group's commands by their names. Looking one up imports its module, and builds the real command."""

    table: Mapping[str, Lazy]
    markup: MarkupMode

    def __getitem__(self, name: str) -> Any:
        path, _, attribute = self.table[name].target.partition(":")
        module = import_module(f"noria.cli.{path}")
        holder = typer.Typer(rich_markup_mode=self.markup)
        if isinstance(found := getattr(module, attribute), typer.Typer):
            holder.add_typer(found, name=name)
        else:
            entry = copy(next(each for each in module.app.registered_commands if each.callback is found))
            entry.name = name
            holder.registered_commands.append(entry)
        command = typer.main.get_group(holder).commands[name]
        respell(command)
        add_suggestions(command)
        return command

    def __iter__(self) -> Iterator[str]:
        return iter(self.table)

    def __len__(self) -> int:
        return len(self.table)


# What a user may have meant by a command that does not exist.


SYNONYMS: Final = (
    ("status", "show", "info", "inspect", "describe", "balance"),
    ("list", "ls", "ps"),
    ("down", "close", "cancel", "remove", "exit", "stop", "delete", "rm", "kill", "destroy", "uninstall"),
    ("up", "start", "run", "serve", "submit"),
    ("new", "create", "init"),
    ("install", "pull", "download"),
    ("top-up", "faucet", "fund", "deposit"),
    ("send", "transfer", "pay"),
)
"""The words that Noria and other tools use for similar steps."""
ELSEWHERE: Final = {
    "version": "--version",
    "completion": "--install-completion",
    "serve-model": "model serve",
    "miner start": "mine",
    "miner run": "mine",
    "app update": "deploy",
    "app create": "deploy",
}
"""The mistakes that no rule below explains."""
TYPO_SIMILARITY: Final = 0.75
"""One wrong letter in four. A looser match would hide a command that has the very name in another group."""
SUGGESTIONS_MAX: Final = 4


def add_suggestions(group: Any) -> None:
    """Let a group and its imported subgroups answer an unknown command with those that come near."""
    if not hasattr(group, "commands"):
        return
    resolve = group.resolve_command

    def resolve_or_suggest(ctx: Any, args: list[str]) -> Any:
        is_unknown = args[0] not in list(group.commands) and not args[0].startswith("-")
        if is_unknown and not ctx.resilient_parsing and (meant := _meant(ctx, args[0].lower(), args[1:])):
            choices = " or ".join(map(repr, meant[:SUGGESTIONS_MAX]))
            ctx.fail(f"No such command {args[0]!r}. Did you mean {choices}?")
        return resolve(ctx, args)

    group.resolve_command = resolve_or_suggest
    if isinstance(group.commands, dict):
        for child in group.commands.values():
            add_suggestions(child)


def _meant(ctx: Any, word: str, rest: list[str]) -> list[str]:
    if word == "help":
        return [" ".join([ctx.command_path, *rest, "--help"])]
    if known := ELSEWHERE.get(" ".join([*ctx.command_path.split()[1:], word])):
        return [f"noria {known}"]
    siblings = list(ctx.command.commands)
    synonyms = next((words for words in SYNONYMS if word in words), (word,))
    near = [name for name in synonyms if name in siblings]
    root = ctx.find_root().command
    if near and ctx.parent is not None:
        return near
    if above := [name for name in root.commands if name in synonyms and ctx.parent is not None]:
        return [f"noria {name}" for name in above]
    if typos := get_close_matches(word, siblings, cutoff=TYPO_SIMILARITY):
        return typos
    # This comes last, because it imports the commands.
    paths = list(_paths(ctx.command, ctx.command_path))
    exact = [path for path in paths if path.endswith(f" {word}")]
    similar = [path for name in synonyms for path in paths if path.endswith(f" {name}")]
    return exact or similar


def _paths(group: Any, path: str) -> Iterator[str]:
    for name, child in getattr(group, "commands", {}).items():
        if not child.hidden:
            yield f"{path} {name}"
            yield from _paths(child, f"{path} {name}")
