"""How a specification holds the parameters of a fork: integers and amounts that replace defaults."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, replace
from typing import TYPE_CHECKING, Any, TypeVar

from noria.execution.spec.checks import SpecError, check_range, quote, read_amount
from noria.primitives.amounts import format_amount

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

_P = TypeVar("_P", bound="DataclassInstance")


def check_section(field: str, parameters: DataclassInstance, bounds: Mapping[str, tuple[int, int]]) -> None:
    """Raise `SpecError` unless each value is an integer within its bounds."""
    for name, value in asdict(parameters).items():
        if type(value) is not int:
            raise SpecError(f"{field}.{name}: {quote(str(value))} is not an integer")
        check_range(f"{field}.{name}", value, *bounds[name])


def read_section(field: str, raw: Mapping[str, Any], defaults: _P) -> _P:
    """Read a field of a specification file; raise `SpecError`."""
    values = dict(raw)
    known = asdict(defaults)
    for name, value in raw.items():
        if name not in known:
            raise SpecError(f"{field}: {quote(name)} is not among {', '.join(known)}")
        if name.endswith("_wei") and isinstance(value, str):
            values[name] = read_amount(f"{field}.{name}", value)
    return replace(defaults, **values)


def file_section(parameters: _P, defaults: _P) -> dict[str, Any]:
    """Serialise the values that differ from the defaults."""
    return {
        name: format_amount(value) if name.endswith("_wei") else value
        for name, value in asdict(parameters).items()
        if value != getattr(defaults, name)
    }


def as_immutables(*sections: DataclassInstance) -> dict[str, int]:
    """Return the values by the names of the contracts' immutables."""
    return {name.upper(): value for section in sections for name, value in asdict(section).items()}
