"""Choose the modules whose globals a call in the sandbox observes. Most calls cannot change any."""

from __future__ import annotations

from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, Final

from noria.functions.capture.origins import Origin, origin_of
from noria.work.guest import container
from noria.work.guest.encoder import SCALARS

if TYPE_CHECKING:
    from noria.functions.capture.graph import FunctionCapture

FIXED: Final = SCALARS | {FunctionType, BuiltinFunctionType, frozenset, range}
TEXT_FIELDS: Final = {container.FUNCTION: 7, container.CLASS: 5}


def changeable_modules(walk: FunctionCapture) -> frozenset[str]:
    """Return the user's modules if a walk has sent a mutable global, or code that can assign one."""
    homes = {number: name for name, number in walk.module_steps.items() if not name.startswith("noria_")}
    for step in walk.steps:
        if step[0] == container.GLOBAL and step[1] in homes:
            is_open = _is_mutable(walk.namespaces.get(homes[step[1]], {}).get(step[2]), walk)
        else:
            is_open = step[0] in TEXT_FIELDS and step[1] in homes and "global" in step[TEXT_FIELDS[step[0]]]
        if is_open:
            return frozenset(name for name in homes.values() if origin_of(name, walk.guest) is Origin.PROJECT)
    return frozenset()


def _is_mutable(value: Any, walk: FunctionCapture) -> bool:
    kind = type(value)
    if issubclass(kind, ModuleType):
        return value.__name__ in walk.module_steps
    if kind is FunctionType and value.__module__ in walk.module_steps:
        defaults = *(value.__defaults__ or ()), *(value.__kwdefaults__ or {}).values()
        return bool(value.__closure__ or vars(value)) or not FIXED.issuperset(map(type, defaults))
    if issubclass(kind, type):
        members = (one for name, one in vars(value).items() if not name.endswith("_"))
        return value.__module__ in walk.module_steps and any(
            not hasattr(type(one), "__get__") for one in members
        )
    return not FIXED.issuperset(map(type, value)) if kind is tuple else kind not in FIXED
