"""The settings of libraries that a call sees as they are in the client's process."""

from __future__ import annotations

import importlib
import pkgutil
from typing import Any, Final

DECIMAL: Final = "decimal"
DISABLED: Final = "disabled"
LOGGER: Final = "logger "
"""Goes before the name of a logger, whose setting is its level."""
ATTRIBUTE: Final = "attribute "
"""Goes before a name such as ``torch.backends:cudnn.benchmark``."""
PAIRS: Final = {
    "sys.setrecursionlimit": "getrecursionlimit",
    "sys.set_int_max_str_digits": "get_int_max_str_digits",
    "calendar.setfirstweekday": "firstweekday",
    "csv.field_size_limit": "field_size_limit",
    "numpy.seterr": "geterr",
    "numpy.set_printoptions": "get_printoptions",
    "sklearn.set_config": "get_config",
    "torch.set_default_dtype": "get_default_dtype",
    "torch.set_float32_matmul_precision": "get_float32_matmul_precision",
}
"""Setters with their getters. A dictionary stands for keyword arguments."""


def read(name: str) -> Any:
    """Return a setting of this process."""
    if name.startswith(ATTRIBUTE):
        return pkgutil.resolve_name(name.removeprefix(ATTRIBUTE))
    if name in PAIRS:
        return getattr(importlib.import_module(name.partition(".")[0]), PAIRS[name])()
    if name == DECIMAL:
        context = importlib.import_module("decimal").getcontext().copy()
        context.clear_flags()
        return context
    logging = importlib.import_module("logging")
    if name == DISABLED:
        return logging.root.manager.disable
    return logging.getLogger(name.removeprefix(LOGGER)).level


def write(name: str, value: Any) -> None:
    """Change a setting of this process."""
    if name.startswith(ATTRIBUTE):
        module, _, path = name.removeprefix(ATTRIBUTE).partition(":")
        owner, _, attribute = path.rpartition(".")
        setattr(pkgutil.resolve_name(f"{module}:{owner}"), attribute, value)
    elif name in PAIRS:
        setter = pkgutil.resolve_name(name.replace(".", ":"))
        if type(value) is dict:
            setter(**value)
        else:
            setter(value)
    elif name == DECIMAL:
        importlib.import_module("decimal").setcontext(value.copy())
    elif read(name) != value:
        logging = importlib.import_module("logging")
        if name == DISABLED:
            logging.disable(value)
        else:
            logging.getLogger(name.removeprefix(LOGGER)).setLevel(value)
