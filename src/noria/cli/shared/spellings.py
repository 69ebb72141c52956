"""How the help spells a command's parameters: one flag for each option, and plain names for values.

An option that declares several long flags shows only the first, and the others are hidden aliases. In this
way ``dev`` accepts anvil's flags, and ``mine`` and ``node`` those that stored systemd units may contain.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from copy import copy
from pathlib import Path
from typing import Any, Final, get_args

from typer.core import TyperArgument, TyperOption

from noria.primitives.amounts import DECIMALS
from noria.primitives.sizes import BYTE_UNITS
from noria.primitives.times import TIME_UNITS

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


# Prepares a command's words for the parser, so that ``--budget 5 NOR`` needs no quotes.
#
# The name that the help gives a value, such as ``AMOUNT``, says which units may follow its number.


_UNITS: Final = {
    "AMOUNT": {unit.lower() for unit in DECIMALS},
    "DURATION": TIME_UNITS.keys() - {""},
    # A lone letter is more likely a name than a unit of size.
    "SIZE": {unit for unit in BYTE_UNITS if len(unit) > 1},
}


def prepare_words(parameters: Sequence[Any], words: list[str]) -> list[str]:
    """Join each number to its unit, unless the command needs that word as an argument.

    In ``child start --commit-every 5 second``, the last word is the child's name. No word after ``--``
    changes.
    """
    arguments = [each for each in parameters if isinstance(each, TyperArgument)]
    joined, argument_count = _join(parameters, words, _UNITS)
    lacks_argument = argument_count < sum(each.required for each in arguments)
    # Without `--`, any word may belong to a native command.
    takes_any_word = any(each.nargs < 0 for each in arguments) and "--native" in words and "--" not in words
    if lacks_argument or takes_any_word:
        # Only a duration is usually complete without its unit.
        joined, _ = _join(parameters, words, ("AMOUNT", "SIZE"))
    return joined


def _join(parameters: Sequence[Any], words: list[str], kinds: Collection[str]) -> tuple[list[str], int]:
    """Return the words with the units of these kinds joined, and the number of arguments among them."""
    options = [each for each in parameters if isinstance(each, TyperOption) and not each.is_flag]
    kind_of = {flag: str(each.metavar).partition(" ")[0] for each in options for flag in each.opts}
    names = {each.metavar for each in parameters if isinstance(each, TyperArgument)}
    argument_kind = "AMOUNT" if names & {"AMOUNT", "TRANSACTION"} else None
    joined = []
    rest = list(words)
    argument_count = 0
    while rest and rest[0] != "--":
        word = rest.pop(0)
        kind = kind_of.get(word.partition("=")[0])
        if word in kind_of and rest:
            joined.append(word)
            word = rest.pop(0)
        elif word == "-" or not word.startswith("-"):
            kind = argument_kind
            argument_count += 1
        is_number = re.fullmatch(r"(--.+=)?[0-9.]+", word)
        if is_number and kind and kind in kinds and rest and rest[0].lower() in _UNITS[kind]:
            word = f"{word} {rest.pop(0)}"
        joined.append(word)
    return joined + rest, argument_count + len(rest[1:])
