"""The settings of libraries that a call sees as they are in the client's process."""

from __future__ import annotations

import importlib
import pkgutil
from collections.abc import Collection
from contextlib import suppress
from typing import Any, Final

DECIMAL: Final = "decimal"
DISABLED: Final = "disabled"
LOGGER: Final = "logger "
"""Goes before the name of a logger, whose setting is its level."""
ATTRIBUTE: Final = "attribute "
"""Goes before a name such as ``torch.backends:cudnn.benchmark``."""
RESOLVERS: Final = "resolvers"
"""The functions behind OmegaConf's ``${name:...}``, except its own."""
HYDRA: Final = "hydra"
"""What ``HydraConfig.get()`` and ``${hydra:...}`` read."""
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

_originals: Final[dict[str, Any]] = {}
"""What the attributes were before. The dictionary itself stands for one that did not exist."""


def read(name: str) -> Any:
    """Return a setting of this process."""
    if name.startswith(ATTRIBUTE):
        return pkgutil.resolve_name(name.removeprefix(ATTRIBUTE))
    if name == RESOLVERS:
        return {key: one for key, one in _resolvers().items() if not key.startswith("oc.")}
    if name == HYDRA:
        return _hydra().cfg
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
        owner, attribute = _place(name)
        _originals.setdefault(name, getattr(owner, attribute, _originals))
        setattr(owner, attribute, value)
    elif name == RESOLVERS:
        _resolvers().update(value)
    elif name == HYDRA:
        _hydra().cfg = value
    elif name in PAIRS:
        setter = pkgutil.resolve_name(name.replace(".", ":"))
        if type(value) is dict:
            setter(**value)
        else:
            setter(value)
    elif name == DECIMAL:
        # A variable may hold the current context.
        context = importlib.import_module("decimal").getcontext()
        for field in ("prec", "rounding", "Emin", "Emax", "capitals", "clamp", "traps", "flags"):
            setattr(context, field, getattr(value, field))
    elif read(name) != value:
        logging = importlib.import_module("logging")
        if name == DISABLED:
            logging.disable(value)
        else:
            logging.getLogger(name.removeprefix(LOGGER)).setLevel(value)


def restore_attributes(kept: Collection[str]) -> None:
    """Give the libraries back the attributes that earlier calls have brought, except the `kept` ones."""
    for name in _originals.keys() - kept:
        original = _originals.pop(name)
        with suppress(Exception):
            if original is _originals:
                delattr(*_place(name))
            else:
                setattr(*_place(name), original)


def _place(name: str) -> tuple[Any, str]:
    module, _, path = name.removeprefix(ATTRIBUTE).partition(":")
    owner, _, attribute = path.rpartition(".")
    return pkgutil.resolve_name(f"{module}:{owner}"), attribute


def _resolvers() -> Any:
    return pkgutil.resolve_name("omegaconf.basecontainer:BaseContainer._resolvers")


def _hydra() -> Any:
    return pkgutil.resolve_name("hydra.core.hydra_config:HydraConfig").instance()
