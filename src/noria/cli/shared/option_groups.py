"""Groups of options that several commands take, or that a command passes on as one value.

A group is a dataclass. A field is declared like a parameter of a command, and may itself be a group. The help
lists the options in the order of declaration. Two options of one command cannot have the same field name::

    @dataclass(frozen=True, slots=True)
    class Server:
        host: Annotated[str, typer.Option(help="Address to listen on.")] = "127.0.0.1"

    @command(app)
    def serve(*, server: Server) -> None: ...
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterator, Mapping
from dataclasses import is_dataclass
from inspect import Parameter, Signature, signature
from typing import Any


@functools.cache
def evaluated_signature(target: Callable[..., Any]) -> Signature:
    """Return the signature of a command or a group, with its annotations evaluated."""
    return signature(target, eval_str=True)


def _is_group(parameter: Parameter) -> bool:
    return isinstance(parameter.annotation, type) and is_dataclass(parameter.annotation)


def options_of(target: Callable[..., Any]) -> Iterator[Parameter]:
    """Yield the parameters of a command, with the fields of each group in its place."""
    for parameter in evaluated_signature(target).parameters.values():
        if _is_group(parameter):
            yield from options_of(parameter.annotation)
        else:
            yield parameter.replace(kind=Parameter.KEYWORD_ONLY)


def call_with_groups(target: Callable[..., Any], values: Mapping[str, Any]) -> Any:
    """Build a command's groups from the values of its options, and call it."""
    arguments = {
        each.name: call_with_groups(each.annotation, values) if _is_group(each) else values[each.name]
        for each in evaluated_signature(target).parameters.values()
    }
    return target(**arguments)
