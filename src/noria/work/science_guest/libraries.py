"""Recognise the scientific libraries' classes without importing the libraries."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable
from typing import Any, Final

LIBRARIES: Final = frozenset(
    {"PIL", "lxml", "matplotlib", "numpy", "pandas", "scipy", "sklearn", "statsmodels", "sympy"}
)
"""Packages whose objects trust their own state. A result holds them only in forms that the decoder checks."""

Form = tuple[Any, ...]
"""An object as plain data: the name of its form, then its parts."""

Makers = dict[str, Callable[..., Any]]
"""For each form, the function that checks untrusted parts and builds the object."""


def library(name: str) -> Any:
    """Import a module at its first use."""
    return sys.modules.get(name) or importlib.import_module(name)


def package_of(kind: type) -> str:
    """Return the top-level package that defines a class."""
    return str(kind.__module__).partition(".")[0]


def is_library_class(kind: type) -> bool:
    """Whether a class or one of its bases is from `LIBRARIES`, other than a copy sent as source."""
    roots = LIBRARIES.intersection(map(package_of, kind.__mro__))
    return any(getattr(sys.modules.get(root), "__spec__", None) is not None for root in roots)


def expect(condition: object, what: str) -> None:
    """Reject untrusted parts unless `condition` holds."""
    if not condition:
        raise ValueError(f"{what} expected")
