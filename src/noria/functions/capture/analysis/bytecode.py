"""Read from bytecode what a function or a module uses: globals, imports, and the attributes of modules."""

from __future__ import annotations

import dis
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from importlib.util import resolve_name
from types import CodeType
from typing import Final, NamedTuple

TEXT_MAX: Final = 200
SYS_MODULES: Final = "sys.modules"
"""Stands among the names, because ``modules`` alone is also a method of PyTorch."""
GLOBAL_READS: Final = frozenset({"LOAD_GLOBAL", "LOAD_NAME", "LOAD_FROM_DICT_OR_GLOBALS", "DELETE_GLOBAL"})
LOCAL_READS: Final = ("LOAD_FAST", "LOAD_DEREF", "LOAD_CLASSDEREF", "LOAD_FROM_DICT_OR_DEREF")
STORES: Final = ("STORE_FAST", "STORE_NAME", "STORE_GLOBAL", "STORE_DEREF")
ATTRIBUTE_READS: Final = frozenset({"LOAD_ATTR", "LOAD_METHOD"})
ATTRIBUTE_WRITES: Final = frozenset({"STORE_ATTR", "DELETE_ATTR"})
WITHOUT_EFFECT: Final = frozenset({"EXTENDED_ARG", "COPY", "NOP"})


class DottedName(NamedTuple):
    """A dotted name in code, such as ``lab.config.RATE``."""

    root: str
    attributes: tuple[str, ...]
    escapes: bool
    """Whether the code does more with the last object than reading or setting one of its attributes."""


@dataclass(slots=True)
class BytecodeUses:
    """The names that some bytecode uses, including those in the functions that it defines.

    Attributes
    ----------
    globals
        The dotted names, or *chains*, that start at a global variable, in the order of the code.
    stored
        The global variables that it assigns.
    cells
        The chains that start at a variable of its closure.
    imports
        The modules that it imports. ``from a import b`` gives ``a`` and ``a.b``, which may be no module.
    eager_imports
        Those of `imports` that are outside its functions.
    imported
        The chains that start at a module which it imports. Their root is the module's name.
    names
        All its names of globals and attributes.
    texts
        Its short string constants.
    """

    globals: dict[DottedName, None] = field(default_factory=dict)
    stored: dict[str, None] = field(default_factory=dict)
    cells: dict[DottedName, None] = field(default_factory=dict)
    imports: dict[str, None] = field(default_factory=dict)
    eager_imports: dict[str, None] = field(default_factory=dict)
    imported: dict[DottedName, None] = field(default_factory=dict)
    names: set[str] = field(default_factory=set)
    texts: set[str] = field(default_factory=set)


def scan(code: CodeType, package: str) -> BytecodeUses:
    """Return what code uses. `package` resolves its relative imports."""
    uses = BytecodeUses()
    aliases: dict[str, list[DottedName]] = {}
    chains: list[DottedName] = []
    for inner in _nested(code):
        steps = [step for step in dis.get_instructions(inner) if step.opname not in WITHOUT_EFFECT]
        uses.names.update(inner.co_names)
        uses.texts.update(_texts(inner.co_consts))
        _scan_imports(steps, package, uses, aliases)
        if inner is code:
            uses.eager_imports = dict(uses.imports)
        for position, step in enumerate(steps):
            if step.opname == "STORE_GLOBAL":
                uses.stored[step.argval] = None
            elif step.opname in GLOBAL_READS:
                chains.append(_chain(step.argval, steps, position))
                uses.globals[chains[-1]] = None
            elif any(read in step.opname for read in LOCAL_READS):
                # Newer versions of Python join two instructions, and give both names.
                *others, name = step.argval if type(step.argval) is tuple else [step.argval]
                chains.append(_chain(name, steps, position))
                if step.opname.startswith("LOAD"):
                    chains += [DottedName(other, (), True) for other in others]
    for chain in chains:
        if chain.root in code.co_freevars:
            uses.cells[chain] = None
        for alias in aliases.get(chain.root, ()):
            uses.imported[DottedName(alias.root, alias.attributes + chain.attributes, chain.escapes)] = None
    if any((one.root, *one.attributes[:1]) == ("sys", "modules") for one in (*chains, *uses.imported)):
        uses.names.add(SYS_MODULES)
    return uses


def _nested(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if type(constant) is CodeType:
            yield from _nested(constant)


def _texts(constants: tuple[object, ...] | frozenset[object]) -> Iterator[str]:
    for constant in constants:
        if type(constant) is str and len(constant) <= TEXT_MAX:
            yield constant
        elif isinstance(constant, tuple | frozenset):
            yield from _texts(constant)


def _chain(root: str, steps: list[dis.Instruction], position: int) -> DottedName:
    """Return the chain that begins with the instruction at `position`."""
    attributes: list[str] = []
    end = position + 1
    while steps[end].opname in ATTRIBUTE_READS:
        if steps[end].argval == "__dict__":
            return DottedName(root, tuple(attributes), True)
        attributes.append(steps[end].argval)
        end += 1
    last = steps[end]
    if last.opname in ATTRIBUTE_WRITES:
        return DottedName(root, (*attributes, last.argval), False)
    is_lookup = position > 0 and steps[position - 1].argval in ("getattr", "hasattr")
    if is_lookup and last.opname == "LOAD_CONST" and type(last.argval) is str:
        # Further instructions would compute a name from this text.
        following = [step.opname for step in steps[end + 1 : end + 3]]
        is_whole_name = following[0] in ("PRECALL", "CALL") or following[1:] in (["PRECALL"], ["CALL"])
        if is_whole_name and not following[0].startswith(("LOAD_ATTR", "LOAD_METHOD")):
            attributes.append(last.argval)
    return DottedName(root, tuple(attributes), True)


def _scan_imports(
    steps: list[dis.Instruction], package: str, uses: BytecodeUses, aliases: dict[str, list[DottedName]]
) -> None:
    """Note the imports among these instructions, and the names that they bind."""
    module = ""
    listed: tuple[str, ...] = ()
    pending: DottedName | None = None
    for position, step in enumerate(steps):
        if step.opname == "IMPORT_NAME":
            level = steps[position - 2].argval
            given = steps[position - 1].argval
            listed = given if type(given) is tuple else ()
            module = ""
            with suppress(ImportError):
                module = resolve_name("." * level + step.argval, package)
            pending = DottedName(module.partition(".")[0], (), False) if module and not listed else None
            if module:
                uses.imports[module] = None
            if module and listed == ("*",):
                uses.imported[DottedName(module, (), True)] = None
        elif step.opname == "IMPORT_FROM" and module and listed:
            pending = DottedName(module, (step.argval,), False)
            uses.imports[f"{module}.{step.argval}"] = None
            uses.imported[pending] = None
        elif step.opname == "IMPORT_FROM" and pending:
            pending = DottedName(pending.root, (*pending.attributes, step.argval), False)
        elif step.opname.startswith(STORES) and pending:
            name = step.argval[0] if type(step.argval) is tuple else step.argval
            aliases.setdefault(name, []).append(pending)
            pending = None
