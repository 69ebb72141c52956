"""The parameters of a script's function, read from its source."""

from __future__ import annotations

import ast
import re
import unicodedata
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from noria.primitives.syntax import parse_quietly


@dataclass(frozen=True, slots=True)
class FunctionParameters:
    """The parameters of a function.

    Attributes
    ----------
    function
        Name of the function.
    names
        Parameters that accept keyword arguments.
    required
        Parameters without a default.
    positional
        Maximum number of positional arguments, or None if the function takes ``*args``.
    takes_others
        Whether the function takes ``**kwargs``.
    """

    function: str
    names: tuple[str, ...]
    required: frozenset[str]
    positional: int | None
    takes_others: bool = False

    @property
    def single(self) -> str | None:
        """The parameter that receives a lone value, or None if the function needs more or takes none."""
        names = self.required or self.names
        return next(iter(names)) if len(names) == 1 else None

    def find(self, column: str) -> str | None:
        """Return the parameter that matches a column name, ignoring case, spaces and hyphens."""
        if column in self.names:
            return column
        alike = [name for name in self.names if _folded(name) == _folded(column)]
        if len(alike) == 1:
            return alike[0]
        return column if self.takes_others else None

    def fit(self, columns: Sequence[str]) -> bool:
        """Whether these columns, some possibly unnamed, form a valid call.

        Extra columns are allowed only if every parameter has a column. Otherwise an extra column could be a
        misspelt parameter.
        """
        found = [name for name in map(self.find, filter(None, columns)) if name is not None]
        is_call = len(set(found)) == len(found) and self.required.issubset(found)
        return (
            is_call
            and not set(found).isdisjoint(self.names)
            and (len(found) == sum(map(bool, columns)) or not self.missing(columns))
        )

    def missing(self, columns: Sequence[str]) -> list[str]:
        """Return the parameters for which there is no column."""
        found = {self.find(column) for column in columns if column}
        return [name for name in self.names if name not in found]

    def __str__(self) -> str:
        """Format the function's signature."""
        others = ["**others"] if self.takes_others else []
        return f"{self.function}({', '.join([*self.names, *others])})"


def read_parameters(path: Path, function: str) -> FunctionParameters | None:
    """Read the parameters of a function at a script's top level.

    Returns
    -------
    FunctionParameters or None
        None if only running the script would show them, as for a decorated or imported function.
    """
    body = parse_quietly(path.read_bytes()).body
    match [node for node in body if function in _bound(node)]:
        case [ast.FunctionDef(args=arguments, decorator_list=[])] if not arguments.posonlyargs:
            pass
        case _:
            return None
    positional = [argument.arg for argument in arguments.args]
    named = [argument.arg for argument in arguments.kwonlyargs]
    required = positional[: len(positional) - len(arguments.defaults)] + [
        name for name, default in zip(named, arguments.kw_defaults, strict=True) if default is None
    ]
    return FunctionParameters(
        function,
        (*positional, *named),
        frozenset(required),
        None if arguments.vararg else len(positional),
        takes_others=arguments.kwarg is not None,
    )


def _bound(statement: ast.stmt) -> set[str]:
    """Return the names that a statement may bind, excluding the locals of a function or class."""
    match statement:
        case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.ClassDef(name=name):
            return {name}
        case ast.Import(names=names) | ast.ImportFrom(names=names):
            return {alias.asname or alias.name.partition(".")[0] for alias in names}
    return {
        name
        for node in ast.walk(statement)
        for name in (getattr(node, "name", None), getattr(node, "id", None))
        if isinstance(name, str)
    }


def _folded(name: str) -> str:
    return re.sub(r"[\W_]+", "_", unicodedata.normalize("NFKC", name).casefold()).strip("_")
