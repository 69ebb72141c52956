"""How the help spells a command's parameters: one flag for each option, and plain names for values.

An option that declares several long flags shows only the first, and the others are hidden aliases. In this
way ``dev`` accepts anvil's flags, and ``mine`` and ``node`` those that stored systemd units may contain.
"""

from __future__ import annotations

from copy import copy
from pathlib import Path
from typing import Any, Final, get_args

from typer.core import TyperArgument, TyperOption

from noria.cli.shared.words import prepare_words

_VALUE_NAMES: Final = {int: "N", float: "NUMBER", Path: "PATH"}


class _PlainHelpOption(TyperOption):
    """An option whose help shows no range of numbers."""

    def _get_number_range_help_str(self) -> None:
        """Leave the range to the error that refuses a value: most limits are those of machine integers."""


class _PlainHelpArgument(TyperArgument):
    """An argument whose help shows only its name, without a type, a range or braces."""

    def _get_number_range_help_str(self) -> None:
        """Show no range, as for an option."""

    def display_type_rich(self, ctx: Any) -> None:
        """Show no type beside the name."""

    def get_usage_pieces(self, ctx: Any) -> list[str]:
        pieces = [piece.replace("{", "").replace("}", "") for piece in super().get_usage_pieces(ctx)]
        # Typer adds its own dots to a name that has them already.
        return [piece.removesuffix("...") if piece.count("...") > 1 else piece for piece in pieces]


def respell(command: Any) -> None:
    """Apply the spelling to a command and to its imported subcommands."""
    options = [each for each in command.params if isinstance(each, TyperOption)]
    command.params += [alias for option in options for alias in _split_aliases(option)]
    # Typer adds `--help` and the options for completion later.
    get_params = command.get_params
    command.get_params = lambda ctx: [_plain(each) for each in get_params(ctx)]
    children = getattr(command, "commands", None)
    if children is None:
        parse_args = command.parse_args
        command.parse_args = lambda ctx, args: parse_args(ctx, prepare_words(command.get_params(ctx), args))
    elif isinstance(children, dict):
        for child in children.values():
            respell(child)


def _plain(parameter: Any) -> Any:
    if isinstance(parameter, TyperArgument):
        parameter.__class__ = _PlainHelpArgument
        parameter.metavar = parameter.metavar or parameter.name.upper()
    else:
        parameter.__class__ = _PlainHelpOption
        parameter.metavar = parameter.metavar or _value_name(parameter)
    return parameter


def _value_name(option: TyperOption) -> str:
    described = option.type_descriptor
    if option.is_flag or option.count:
        return ""
    if (parser := described.parameter_info.parser) is not None:
        return type(parser).__name__.upper()
    if described.choices:
        return "|".join(str(getattr(choice, "value", choice)) for choice in described.choices)
    kind: Any = next(iter(get_args(described.annotation)), described.annotation)
    return _VALUE_NAMES.get(kind, option.opts[0].rpartition("-")[2].upper())


def _split_aliases(option: TyperOption) -> list[TyperOption]:
    """Move the further long flags to a hidden option that stores its value under the same name."""
    alias = copy(option)
    alias.opts = [flag for flag in option.opts if flag.startswith("--")][1:]
    alias.secondary_opts = option.secondary_opts[1:]
    if option.hidden or not alias.opts:
        return []
    option.opts = [flag for flag in option.opts if flag not in alias.opts]
    option.secondary_opts = option.secondary_opts[:1]
    alias.hidden = True
    alias.expose_value = False
    alias.required = False
    # The visible option converts and checks the value, so that an error names the current flag.
    alias.handle_parse_result = lambda ctx, opts, args: (None, args)  # type: ignore[method-assign]
    return [alias]
