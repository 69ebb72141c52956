"""A group of commands that imports the module of a command only when it is invoked."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from copy import copy
from dataclasses import dataclass
from importlib import import_module
from typing import Any

import typer
from typer.core import MarkupMode, TyperCommand, TyperGroup

from noria.cli.shared.spellings import respell
from noria.cli.shared.suggestions import add_suggestions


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
