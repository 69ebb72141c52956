"""Choose the variables of an image's kept layers, so that those of earlier images stay loaded in a jail."""

from __future__ import annotations

from typing import Final, TypeAlias

from noria.native.image.origins import SCRIPT, is_global, module_of
from noria.native.image.plan import ImageContents, ModuleVariable
from noria.native.pickling import CODE

History: TypeAlias = tuple[frozenset[ModuleVariable], ...]
"""The variables in each kept layer of an image."""

HISTORY_LAYERS_MAX: Final = 8
POOL_LAYERS_MAX: Final = 32
"""Each function of a pool adds a layer, and each layer makes the later images slower to build."""


def kept_variables(found: ImageContents, *, is_pool: bool) -> frozenset[ModuleVariable]:
    """Return the variables that a jail keeps between units."""
    if not is_pool:
        return frozenset(one for one in found.variables if one.module != SCRIPT)
    # A call may store an argument in a global, so its class must stay too, although no code names it.
    code = (one for one in found.code if issubclass(type(one), CODE) and is_global(one))
    named = (ModuleVariable(module_of(one), one.__qualname__.partition(".")[0]) for one in code)
    return frozenset([*found.variables, *(one for one in named if one.module in found.copies)])


def layers_for(variables: frozenset[ModuleVariable], history: History, *, is_pool: bool) -> History:
    """Divide variables into layers. Functions that share a module or a pool get the same."""
    if not variables and not is_pool:
        return ()
    known = frozenset[ModuleVariable]().union(*history)
    if history and variables <= known:
        return history
    if not is_pool and {one.module for one in known}.isdisjoint(one.module for one in variables):
        return (variables,)
    return (*history, variables - known)
