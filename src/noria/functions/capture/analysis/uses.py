"""Analyse a function's source for the globals, module attributes, imports and introspection that it uses."""

from __future__ import annotations

import ast
import builtins
import dis
import re
from collections.abc import Iterator
from dataclasses import dataclass
from types import CodeType
from typing import Final

from noria.functions.capture.analysis.state import ImplicitReads, reads_of
from noria.functions.capture.analysis.warnings import Risk, risks_of

GLOBAL_OPERATIONS: Final = frozenset(
    {"LOAD_NAME", "LOAD_GLOBAL", "STORE_GLOBAL", "DELETE_GLOBAL", "LOAD_FROM_DICT_OR_GLOBALS"}
)
IMPORT_HANDLERS: Final = frozenset({"ImportError", "ModuleNotFoundError", "Exception", "BaseException"})
INTROSPECTION: Final = {
    **dict.fromkeys(("__annotations__", "get_annotations", "get_type_hints", "fields"), "signatures"),
    **dict.fromkeys(("signature", "getfullargspec", "__wrapped__", "unwrap"), "signatures"),
    **dict.fromkeys(("__doc__", "getdoc", "help"), "texts"),
    "__dataclass_fields__": "signatures",
    "__subclasses__": "subclasses",
    "__type_params__": "type parameters",
}
"""The metadata that each name reads. Metadata is sent only if the code uses one of these names."""
LOOKUP_BUILTINS: Final = frozenset({"eval", "exec", "getattr", "globals"})
"""Builtins that look up names given as strings."""
EXCEPTIONS: Final = frozenset(
    name for name, one in vars(builtins).items() if isinstance(one, type) and issubclass(one, BaseException)
)
EXTENDED_BUILTINS: Final = frozenset(
    {"open", "BaseException", "ImportError", "ModuleNotFoundError", "AttributeError", "NameError"}
    | {name for name, one in vars(builtins).items() if isinstance(one, type) and issubclass(one, OSError)}
)
"""Builtins whose results or errors the runtime's codec cannot encode completely."""
FILE_NAMES: Final = frozenset(
    {"FileHandler", "basicConfig", "__import__", "save", "tofile", "to_csv", "to_json", "to_pickle"}
)
"""Other names through which code may open files without importing a module for it."""
FORMULA_READERS: Final = frozenset(
    {"from_formula", "dmatrix", "dmatrices", "ols", "wls", "gls", "glsar", "glm", "glmgam", "gee", "rlm"}
    | {"logit", "mnlogit", "probit", "poisson", "negativebinomial", "quantreg", "mixedlm", "phreg"}
)
"""The functions of statsmodels and patsy that evaluate a formula in their caller's globals."""
SETTERS: Final = frozenset({"setattr", "__setattr__", "vars", "__dict__"})


@dataclass(frozen=True, slots=True)
class BodyImport:
    """An import statement inside a function."""

    module: str
    level: int
    name: str | None
    """The imported name of a ``from`` import, or None for a plain ``import``."""
    bound: str
    """The name that the import binds."""
    optional: bool
    """Whether a failure of the import is caught."""


@dataclass(frozen=True, slots=True)
class Uses:
    """The dependencies found in a function's source."""

    name: str
    """The function's own name."""
    reads: ImplicitReads
    names: tuple[str, ...]
    """Global names."""
    chains: dict[str, tuple[tuple[str, ...], ...]]
    """The attribute chains that follow each name."""
    bare: frozenset[str]
    """Names that are used without an attribute."""
    imports: tuple[BodyImport, ...]
    introspection: frozenset[str]
    """The metadata that the function may read: values of `INTROSPECTION`."""
    all_names: frozenset[str]
    """All names, including attribute names."""
    needs_extended_results: bool
    """Whether the function may return exceptions or raise OS errors: see `EXTENDED_BUILTINS`."""
    compares_identity: bool
    """Whether the function uses ``is`` on values other than constants."""
    searches_globals: bool
    """Whether it searches its own module in a way that would hide a global that was not sent."""
    risks: tuple[Risk, ...] = ()
    """The reasons for which its result may differ in the sandbox."""
    sets_attributes: bool = False
    """Whether it may add an attribute to an object other than ``self``."""
    formula_calls: tuple[str, ...] = ()
    """The names through which its model formulas call a function, such as ``np`` in ``y ~ np.log(x)``."""


def uses_of(node: ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda, code: CodeType) -> Uses:
    """Analyse a function, given its syntax tree and the code compiled from it."""
    chains: dict[str, set[tuple[str, ...]]] = {}
    bare = set[str]()
    imports = list[BodyImport]()
    for part in [node.body] if isinstance(node, ast.Lambda) else node.body:
        _walk(part, chains, bare, imports, optional=False)
    names, all_names = _names(code)
    if not LOOKUP_BUILTINS.isdisjoint(names):
        words = {word for text in _texts(code) for word in re.findall(r"\b[^\W\d]\w*", text)}
        names = names | words
        all_names = all_names | words
    nodes = list(ast.walk(node))
    for inner in nodes:
        match inner:
            case ast.Call(ast.Name("hasattr"), [_, ast.Constant(str(attribute))]):
                all_names.add(attribute)
    return Uses(
        code.co_name,
        reads_of(node),
        tuple(sorted(names)),
        {name: tuple(sorted(found)) for name, found in chains.items()},
        frozenset(bare),
        tuple(imports),
        frozenset(INTROSPECTION[name] for name in all_names if name in INTROSPECTION),
        frozenset(all_names),
        not EXTENDED_BUILTINS.isdisjoint(names)
        or not FILE_NAMES.isdisjoint(all_names)
        or _keeps_exceptions(nodes),
        any(map(_compares_identity, nodes)),
        _searches_globals(nodes),
        risks_of(node),
        not SETTERS.isdisjoint(all_names) or any(map(_sets_attribute, nodes)),
        () if FORMULA_READERS.isdisjoint(all_names) else _formula_calls(code),
    )


def _formula_calls(code: CodeType) -> tuple[str, ...]:
    formulas = " ".join(text for text in _texts(code) if "~" in text)
    return tuple(sorted(set(re.findall(r"(?<![\w.])([^\W\d]\w*)(?:\.\w+)*\(", formulas))))


def _sets_attribute(node: ast.AST) -> bool:
    match node:
        case ast.Attribute(ast.Name("self")):
            return False
    return isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)


def _compares_identity(node: ast.AST) -> bool:
    return isinstance(node, ast.Compare) and any(
        isinstance(operator, ast.Is | ast.IsNot) and not isinstance(right, ast.Constant)
        for operator, right in zip(node.ops, node.comparators, strict=True)
    )


def _searches_globals(nodes: list[ast.AST]) -> bool:
    """Whether its own module has a use other than a write, a constant key, or a lookup that can raise."""
    calls = set[ast.AST]()
    safe = set[ast.AST]()
    for node in nodes:
        match node:
            case ast.Call(ast.Name("globals"), []):
                calls.add(node)
            case ast.Call(ast.Name("hasattr"), [owner, key]) | ast.Call(ast.Name("getattr"), [owner, key, _]):
                if not isinstance(key, ast.Constant) and ast.unparse(owner) == "sys.modules[__name__]":
                    return True
            case (
                ast.Subscript(owner)
                | ast.Attribute(owner, "update")
                | ast.Call(ast.Attribute(owner), [ast.Constant(), *_])
                | ast.Compare(ast.Constant(), _, [owner])
                | ast.Call(ast.Name("eval" | "exec"), [_, owner, *_])
            ):
                safe.add(owner)
    return not calls <= safe


def _keeps_exceptions(nodes: list[ast.AST]) -> bool:
    """Whether a function may handle an exception as a value, and not only raise and catch it."""
    passing = set[ast.AST]()
    named = list[ast.Name]()
    for inner in nodes:
        if isinstance(inner, ast.Raise) and inner.exc is not None:
            passing.add(inner.exc.func if isinstance(inner.exc, ast.Call) else inner.exc)
        elif isinstance(inner, ast.ExceptHandler):
            if inner.name:
                return True
            passing |= set(ast.walk(inner.type)) if inner.type else set()
        elif isinstance(inner, ast.Name) and inner.id in EXCEPTIONS:
            named.append(inner)
    return any(name not in passing for name in named)


def _texts(code: CodeType) -> Iterator[str]:
    """Yield the string constants of a function and its nested code."""
    for constant in code.co_consts:
        if isinstance(constant, str):
            yield constant
        elif isinstance(constant, CodeType):
            yield from _texts(constant)


def _names(code: CodeType) -> tuple[set[str], set[str]]:
    """Return (global names, all names including attributes) of a function and its nested code."""
    names = set[str]()
    stored = set[str]()
    all_names = set(code.co_names)
    for instruction in dis.get_instructions(code):
        if instruction.opname == "STORE_NAME":
            stored.add(instruction.argval)
        elif instruction.opname in GLOBAL_OPERATIONS and instruction.argval not in stored:
            names.add(instruction.argval)
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            inner, more = _names(constant)
            names |= inner
            all_names |= more
    return names, all_names


def _walk(
    node: ast.AST,
    chains: dict[str, set[tuple[str, ...]]],
    bare: set[str],
    imports: list[BodyImport],
    optional: bool,
) -> None:
    """Collect attribute chains and imports. Skip annotations, which the sandbox never evaluates."""
    if isinstance(node, ast.Attribute):
        attributes: list[str] = []
        inner: ast.expr = node
        while isinstance(inner, ast.Attribute):
            attributes.append(inner.attr)
            inner = inner.value
        if isinstance(inner, ast.Name):
            chains.setdefault(inner.id, set()).add(tuple(reversed(attributes)))
        else:
            _walk(inner, chains, bare, imports, optional)
        return
    if isinstance(node, ast.Name):
        bare.add(node.id)
    elif isinstance(node, ast.Import):
        for alias in node.names:
            bound = alias.asname or alias.name.partition(".")[0]
            imports.append(BodyImport(alias.name, 0, None, bound, optional))
    elif isinstance(node, ast.ImportFrom):
        for alias in node.names:
            bound = alias.asname or alias.name
            imports.append(BodyImport(node.module or "", node.level, alias.name, bound, optional))
    elif isinstance(node, ast.Try):
        caught = any(_catches_import_error(handler.type) for handler in node.handlers)
        for statement in node.body:
            _walk(statement, chains, bare, imports, optional or caught)
        for other in (*node.handlers, *node.orelse, *node.finalbody):
            _walk(other, chains, bare, imports, optional)
        return
    for name, value in ast.iter_fields(node):
        if name in ("annotation", "returns"):
            continue
        for child in value if isinstance(value, list) else (value,):
            if isinstance(child, ast.AST):
                _walk(child, chains, bare, imports, optional)


def _catches_import_error(kind: ast.expr | None) -> bool:
    return kind is None or any(
        isinstance(node, ast.Name) and node.id in IMPORT_HANDLERS for node in ast.walk(kind)
    )
