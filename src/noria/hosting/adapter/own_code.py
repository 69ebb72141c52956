"""Which code is the application's own, and which names its functions use."""

import gc
import sys
from dataclasses import dataclass, field
from opcode import opmap, opname
from types import CodeType, FunctionType
from typing import Final

FOLDER: Final = "/app/"
REFLECTION: Final = frozenset({"setattr", "delattr", "globals", "vars", "__dict__", "__setattr__", "exec"})
ATTRIBUTE_STORES: Final = (opmap["STORE_ATTR"], opmap["DELETE_ATTR"])
STORES: Final = (*ATTRIBUTE_STORES, opmap["STORE_GLOBAL"], opmap["DELETE_GLOBAL"])


@dataclass(slots=True)
class Names:
    """The names in the application's functions. The top level of a module does not run in a request.

    Attributes
    ----------
    used
        The global names, attributes and short texts.
    assigned
        The global names and attributes that get a value.
    attached
        The attributes that get a value on something other than a local variable, as in ``app.hits = 1``.
    """

    used: set[str] = field(default_factory=set)
    assigned: set[str] = field(default_factory=set)
    attached: set[str] = field(default_factory=set)

    def add(self, code: CodeType) -> None:
        """Add the names of a function, and of those inside it."""
        self.used.update(code.co_names)
        for constant in code.co_consts:
            if isinstance(constant, CodeType):
                self.add(constant)
            elif isinstance(constant, str) and constant.isidentifier():
                self.used.add(constant)
        operations = code.co_code[::2]
        for store in STORES:
            at = -1
            while (at := operations.find(store, at + 1)) >= 0:
                is_long = opname[operations[at - 1]] == "EXTENDED_ARG"
                name = code.co_names[code.co_code[2 * at + 1] + 256 * is_long * code.co_code[2 * at - 1]]
                self.assigned.add(name)
                if store in ATTRIBUTE_STORES and "LOAD_FAST" not in opname[operations[at - 1]]:
                    self.attached.add(name)


def file_of(module_name: object, folder: str = FOLDER) -> str:
    """Return the file of a module below a folder, by default the application's, or else nothing."""
    module = sys.modules.get(module_name) if type(module_name) is str else None
    file = object.__getattribute__(module, "__dict__").get("__file__") if type(module) is type(sys) else None
    return file.removeprefix(folder) if isinstance(file, str) and file.startswith(folder) else ""


def is_own(code: CodeType) -> bool:
    """Return whether code comes from one of the application's files."""
    return code.co_filename.startswith(FOLDER)


def own_functions() -> list[FunctionType]:
    """Return the application's functions, wherever a framework keeps them."""
    return [each for each in gc.get_objects() if type(each) is FunctionType and is_own(each.__code__)]


def does(code: CodeType, *operations: str) -> bool:
    """Return whether a function has one of these operations."""
    return any(opmap[name] in code.co_code[::2] for name in operations)


def is_getter(code: CodeType) -> bool:
    """Return whether a function looks like ``if _value is None: _value = …``, without a visitor's data."""
    return (
        code.co_varnames[: code.co_argcount + code.co_kwonlyargcount] in ((), ("self",), ("cls",))
        and "request" not in code.co_names
        and does(code, "STORE_GLOBAL", "STORE_ATTR", "STORE_DEREF")
        and does(code, "POP_JUMP_IF_NONE", "POP_JUMP_IF_NOT_NONE")
    )
