"""Edit the user's source where the sandbox's 32-bit pointers would silently change a result.

`sys.maxsize`, `hash` and the type codes of `struct` get their native values. A set whose order may reach
the result, an error whose text or number is read and an array whose size is read pass through the checks of
`checks_guest`, because only the running code knows them. Lines keep their numbers.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Set
from functools import lru_cache
from itertools import accumulate, islice
from numbers import Number
from typing import Any, Final

from noria.functions.capture.analysis.error_numbers import (
    exposed_errors,
    exposed_numbers,
    formatted_errors,
    passes_error,
)
from noria.functions.capture.analysis.positions import is_int32, passes_positions
from noria.functions.capture.analysis.warnings import (
    READS_MEMORY,
    SIZES,
    Risk,
    callee,
    is_hash_method,
    name_of,
)
from noria.functions.capture.recipes import WIDE_CODES
from noria.functions.preludes.patch_code import FOLDER
from noria.primitives.syntax import parse_quietly
from noria.work.carried import checks_guest

ORDER = "_noria_order("
ERRNO = "_noria_errno("
EXACT = "_noria_exact("
SIZE = "_noria_size("
NUMBER = "_noria_number("
HASH = "_noria_hash("
STRUCT = "_noria_struct("
UNLESS_ERROR = "(lambda _one: _one if OSError in getattr({}, '__mro__', ()) else {}_one))("
"""Spares the number from which the user's own class makes a system error, because results translate that."""
CHECKS: Final = (
    (checks_guest.order, Risk.SET_ORDER.value, (ORDER,)),
    (checks_guest.errno, Risk.ERROR_NUMBER.value, (ERRNO,)),
    (checks_guest.size, Risk.POSITION_SIZE.value, (EXACT, SIZE)),
    (checks_guest.number, Risk.ERROR_NUMBER.value, (NUMBER,)),
    (checks_guest.hashing, Risk.HASH.value, (HASH,)),
    (checks_guest.packing, "", (STRUCT,)),
)
"""The functions that add builtins, each with its warning and the starts of the builtins' calls."""
PACKERS: Final = frozenset(
    {"pack", "pack_into", "unpack", "unpack_from", "iter_unpack", "calcsize", "Struct"}
)
BYTE_USES: Final = frozenset({"tobytes", "frombytes", "itemsize", "byteswap", "memoryview", "frombuffer"})
NATIVE_MAXSIZE: Final = str(2**63 - 1)
TAKES_SIZE: Final = re.compile(
    r".*(?:limit|options?)|islice|range|deque|r?split|r?find|index|read\w*|\w*Queue|lru_cache|array2string"
)
"""Functions for which `sys.maxsize` means "no limit". They refuse a larger number."""
SET_MAKERS: Final = frozenset(
    {"set", "frozenset", "union", "intersection", "difference", "symmetric_difference"}
)
ORDERING: Final = frozenset(
    {"list", "tuple", "iter", "enumerate", "zip", "map", "filter", "islice", "extend", "deque", "fromiter"}
    | {"combinations", "permutations", "product", "chain", "Index"}
)
"""Functions whose result has the order of their arguments."""
ORDER_FREE: Final = SET_MAKERS | {
    *("sorted", "sort", "len", "sum", "fsum", "min", "max", "any", "all", "mean", "median", "unique", "isin"),
    *("Counter", "update", "heapify", "print"),
}
"""Functions whose result does not depend on it."""
PLAIN: Final = ORDERING | {"range", "sorted", "reversed", "items", "keys", "split", "divmod"}
"""Functions that never return a set."""
ANY_TYPE: Final = ast.Name, ast.Attribute, ast.Subscript, ast.Call, ast.BinOp, ast.BoolOp, ast.IfExp
"""The expressions whose syntax does not show their type."""
SETS = "sets"
ERRORS = "errors"
SIZED_POSITIONS = "sized positions"
PASSES_POSITIONS = "passes positions"
SHARED: Final = {
    SETS: {"passes a set", "orders"},
    ERRORS: {"passes an error", "formats"},
    SIZED_POSITIONS: {PASSES_POSITIONS, "measures"},
}
"""The values that one function may make and another use, with the `traits` that the two would have."""


@lru_cache(maxsize=1024)
def edited(text: str, shared: frozenset[str] = frozenset()) -> str:
    """Return the text of a function or module as the sandbox should run it.

    `shared` is the result of `shared_values` for all the source that is sent with it.
    """
    parents = _parents(parse_quietly(text))
    changes = list(_changes(parents, shared))
    # Python 3.11 gives wrong positions inside f-strings, so those that need an edit become calls first.
    strings = {found[-1] for node, _ in changes if (found := _f_strings_around(node, parents))}
    if strings:
        return edited(_apply(text, [(node, _as_call(node)) for node in strings]), shared)
    return _apply(text, changes)


@lru_cache(maxsize=1024)
def traits(text: str) -> frozenset[str]:
    """Return what a function or module does with the values of `SHARED`."""
    parents = _parents(parse_quietly(text))
    found = {
        "passes a set": _passes_set(parents),
        "orders": any(map(_may_be_set, _ordered(parents))),
        "passes an error": passes_error(parents),
        "formats": any(formatted_errors(parents, is_shared=True)),
        PASSES_POSITIONS: passes_positions(parents),
        "measures": any(_measured(parents)),
    }
    return frozenset(trait for trait, is_found in found.items() if is_found)


def shared_values(all_traits: Set[str]) -> frozenset[str]:
    """Return the keys of `SHARED` that need a check in every function of source with these traits."""
    return frozenset(kind for kind, needed in SHARED.items() if needed <= all_traits)


def checks_of(text: str) -> list[tuple[Callable[[Any], None], bytes | str]]:
    """Return the functions of `checks_guest` that must run before an edited text, each with its argument."""
    needed: list[tuple[Callable[[Any], None], bytes | str]] = [
        (install, warning) for install, warning, names in CHECKS if any(name in text for name in names)
    ]
    return needed and [(checks_guest.warn, (FOLDER / "notices.z").read_bytes()), *needed]


def may_differ(items: set[object] | frozenset[object]) -> bool:
    """Return whether a set in a call's data needs the check of its order. All processes agree on that."""

    def is_numeric(item: object) -> bool:
        return all(map(is_numeric, item)) if isinstance(item, tuple) else isinstance(item, Number)

    if len(items) < 2:
        return False
    numbers: list[Any] = [item for item in islice(items, 64) if isinstance(item, Number)]
    has_other_hash = any(item not in (hash(item), -1) or abs(item) >= 2**31 - 1 for item in numbers)
    return (has_other_hash or isinstance(next(iter(items)), tuple)) and all(map(is_numeric, items))


def ordered_expressions(tree: ast.AST) -> set[ast.expr]:
    """Return the expressions whose order a function's result may have."""
    return set(_ordered(_parents(tree)))


def _parents(tree: ast.AST) -> dict[ast.AST, ast.AST]:
    """Map nodes to their parents."""
    return {child: node for node in ast.walk(tree) for child in ast.iter_child_nodes(node)}


def _changes(parents: dict[ast.AST, ast.AST], shared: frozenset[str]) -> Iterator[tuple[ast.expr, str]]:
    """Yield expressions, each with the check to pass it through or with the text to replace it."""
    sets = _set_names(parents)
    for node in _ordered(parents):
        if _is_set(node, sets) or (SETS in shared and _may_be_set(node)):
            if isinstance(node, ast.Name) and isinstance(parents[node], ast.Assign):
                # Inner loops unpack tuples, and a call for each would cost more than the work.
                yield node, f"{node.id} if {node.id}.__class__ is tuple else {ORDER}{node.id})"
            else:
                yield node, ORDER
    for node in _maxsizes(parents):
        user = parents[parents[node]] if isinstance(parents[node], ast.keyword) else parents[node]
        if not TAKES_SIZE.fullmatch(callee(user) or ""):
            yield node, NATIVE_MAXSIZE
    yield from _type_codes(parents)
    checked = [(node, HASH) for node in _hashes(parents)]
    checked += [(node, ERRNO) for node in exposed_errors(list(parents))]
    checked += [(node, ERRNO) for node in formatted_errors(parents, is_shared=ERRORS in shared)]
    for node in exposed_numbers(list(parents)):
        match node:
            case ast.Attribute(owner, "errno"):
                checked.append((owner, ERRNO))
            case ast.Constant():
                yield node, NUMBER
            case _:
                checked.append((node, NUMBER))
    if SIZED_POSITIONS in shared:
        checked += [(node, SIZE) for node in _measured(parents) if not is_int32(node)]
        checked += [(node, EXACT) for node in parents if isinstance(node, ast.expr) and is_int32(node)]
    for node, check in checked:
        whole: ast.AST = node
        while isinstance(user := parents[whole], ast.Attribute | ast.Subscript):
            whole = user
        match user:
            case ast.Call(ast.Name(name), [first, _, *_]) if first is whole and check in (ERRNO, NUMBER):
                check = UNLESS_ERROR.format(name, check)
        if not isinstance(user, ast.pattern | ast.arg) and isinstance(node, ANY_TYPE):
            yield node, check


def _hashes(parents: dict[ast.AST, ast.AST]) -> Iterator[ast.expr]:
    """Yield the expressions that may be the builtin `hash`, where its value may matter."""
    for node in parents:
        match node:
            case ast.Name("hash", ast.Load()) | ast.Attribute(ast.Name("builtins"), "hash", ast.Load()):
                around: ast.AST = node
                while around in parents and not _ignores_width(around):
                    around = parents[around]
                if around not in parents:
                    yield node


def _ignores_width(node: ast.AST) -> bool:
    """Whether a node defines ``__hash__``, has a variable `hash`, or only tries or compares hashes."""
    match node:
        case ast.Expr(ast.Call(ast.Name("hash"))):
            return True
        case ast.Compare(ast.Call(ast.Name("hash")), [ast.Eq() | ast.NotEq()], [ast.Call(ast.Name("hash"))]):
            return True
        case ast.FunctionDef(_, parameters, body) if "hash" in (
            *(one.arg for one in parameters.args if not parameters.defaults),
            *(name_of(target) for one in body if isinstance(one, ast.Assign) for target in one.targets),
        ):
            return True
    return is_hash_method(node)


def _type_codes(nodes: Collection[ast.AST]) -> Iterator[tuple[ast.expr, str]]:
    """Yield the changes that give C's `long` and pointers 64 bits. An `array` needs that only for bytes."""
    uses_bytes = not BYTE_USES.isdisjoint(map(name_of, nodes))
    for node in nodes:
        match node:
            case ast.Call(function, [codes, *_]) if callee(node) in PACKERS:
                # Other objects have such methods too, among them a `Struct`, whose first argument is data.
                is_function = name_of(getattr(function, "value", ast.Name("struct"))) == "struct"
                text = ast.unparse(codes).lstrip("bf")
                if isinstance(codes, ast.Constant | ast.JoinedStr):
                    if text[1:2] not in "<>=!" and text != text.translate(WIDE_CODES):
                        yield function, STRUCT
                elif is_function and text[:2] not in ("'<", "'>", "'=", "'!"):
                    yield function, STRUCT
            case ast.Call(_, [ast.Constant("l" | "L" | "n" | "N" | "P" as code) as codes, *_]):
                if (name := callee(node)) == "cast" or (name == "array" and uses_bytes and code in "lL"):
                    yield codes, repr(code.translate(WIDE_CODES))


def _apply(text: str, changes: Iterable[tuple[ast.expr, str]]) -> str:
    """Make `_changes` in a text. A check ends with an opening bracket."""
    data = text.encode(errors="surrogatepass")
    starts = [0, *accumulate(map(len, data.splitlines(keepends=True)))]
    edits: list[tuple[int, int, int, str]] = []
    for node, new in changes:
        last = node.end_lineno or 0
        start = starts[node.lineno - 1] + node.col_offset
        end = starts[last - 1] + (node.end_col_offset or 0)
        if new.endswith("("):
            # Of two checks that begin together, the one with the longer expression comes first.
            gap = " " if data[start - 1 : start].isalpha() else ""
            edits += (start, start, -end, gap + new), (end, end, -len(data) - 1, ")")
        else:
            edits.append((start, end, 0, "(" + new + "\n" * (last - node.lineno) + ")"))
    for start, end, _, new in sorted(edits, reverse=True):
        data = data[:start] + new.encode(errors="surrogatepass") + data[end:]
    return data.decode(errors="surrogatepass")


def _f_strings_around(node: ast.AST, parents: dict[ast.AST, ast.AST]) -> list[ast.JoinedStr]:
    """Return the f-strings that contain a node, the outermost one last."""
    found = []
    while node in parents:
        if isinstance(node := parents[node], ast.JoinedStr):
            found.append(node)
    return found


def _as_call(string: ast.JoinedStr) -> str:
    """Return an f-string as calls of `str.format`."""

    def formatted(template: str, values: list[ast.expr]) -> ast.Call:
        return ast.Call(ast.Attribute(ast.Constant(template), "format"), values, [])

    def convert(node: Any) -> Any:
        for name, field in ast.iter_fields(node) if isinstance(node, ast.AST) else ():
            setattr(node, name, [*map(convert, field)] if isinstance(field, list) else convert(field))
        match node:
            case ast.JoinedStr(parts):
                return formatted("{}" * len(parts), parts)
            case ast.FormattedValue(value, conversion, spec):
                field = "{" if conversion < 0 else "{!" + chr(conversion)
                return formatted(field + ":{}}", [value, spec or ast.Constant("")])
        return node

    return ast.unparse(convert(string))


def _measured(nodes: Iterable[ast.AST]) -> Iterator[ast.expr]:
    """Yield the expressions whose size or memory is read. The patches see `view` by themselves."""
    for node in nodes:
        match node:
            case ast.Attribute(value, name, ast.Load()) if name in (SIZES - {"data"}) | {
                "byteswap",
                "tofile",
            }:
                pass
            case ast.Call(_, [value, *_]) if READS_MEMORY.fullmatch(callee(node) or ""):
                if callee(node) == "view":
                    continue
            case _:
                continue
        yield value.value if isinstance(value, ast.Attribute) and value.attr in ("dtype", "data") else value


def _passes_set(parents: dict[ast.AST, ast.AST]) -> bool:
    """Whether a set may reach another function, as a result, an argument, a global or a part of an object."""
    sets = _set_names(parents)
    if any(isinstance(node, ast.Global) and not sets.isdisjoint(node.names) for node in parents):
        return True
    for node, user in parents.items():
        is_class = name_of(node) in ("set", "frozenset") and node is not getattr(user, "func", None)
        if not (is_class or _is_set(node, sets)) or isinstance(getattr(node, "ctx", None), ast.Store):
            continue
        match user:
            case ast.Assign([ast.Name()]) | ast.AnnAssign(ast.Name()):
                if isinstance(parents[user], ast.Module | ast.ClassDef):
                    return True
            case ast.Call():
                if callee(user) not in ORDERING | ORDER_FREE | {"isinstance"} and node is not user.func:
                    return True
            case ast.Compare() | ast.Attribute() | ast.BinOp() | ast.UnaryOp() | ast.AugAssign():
                pass
            case ast.For() | ast.comprehension() | ast.If() | ast.While() | ast.Starred() | ast.arg():
                pass
            case _:
                return True
    return False


def _may_be_set(node: ast.AST) -> bool:
    return isinstance(node, ANY_TYPE) and callee(node) not in PLAIN


def _maxsizes(nodes: Collection[ast.AST]) -> Iterator[ast.expr]:
    """Yield the expressions that read `sys.maxsize`."""
    imports = (node for node in nodes if isinstance(node, ast.ImportFrom) and node.module == "sys")
    aliases = {each.asname or each.name for node in imports for each in node.names if each.name == "maxsize"}
    aliases -= {node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}
    aliases -= {node.arg for node in nodes if isinstance(node, ast.arg)}
    renamed = {node.asname for node in nodes if isinstance(node, ast.alias) and node.name == "sys"}
    for node in nodes:
        match node:
            case ast.Attribute(ast.Name(module), "maxsize", ast.Load()) if module in {"sys", *renamed}:
                yield node
            case ast.Name(name) if name in aliases:
                yield node


def _set_names(nodes: Iterable[ast.AST]) -> set[str | None]:
    """Return the variables and attributes that get a set, or are used as one."""
    names = set[str | None]()
    for node in nodes:
        match node:
            case ast.Assign([target, *_], value) | ast.AnnAssign(target, _, value) if _is_set(value, names):
                names.add(name_of(target))
            case ast.Call(ast.Attribute(owner, "add" | "discard"), [_]):
                names.add(name_of(owner))
    return names - {None}


def _is_set(node: ast.AST | None, names: set[str | None]) -> bool:
    """Whether an expression looks like a set. A wrong guess only costs some fuel."""
    while isinstance(node, ast.BinOp) and not _is_set(node.right, names):
        node = node.left
    return node is not None and (
        isinstance(node, ast.Set | ast.SetComp | ast.BinOp)
        or callee(node) in SET_MAKERS
        or name_of(node) in names
    )


def _ordered(parents: dict[ast.AST, ast.AST]) -> Iterator[ast.expr]:
    """Yield the expressions whose order may reach a result."""
    unordered = {
        name_of(owner)
        for node in parents
        if isinstance(node, ast.Call) and callee(node) in ("sort", "sorted", "heapify")
        for owner in (*node.args[:1], getattr(node.func, "value", node))
    } - {None}

    def matters(node: ast.AST) -> bool:
        """Whether a sequence is used before it is sorted or reduced."""
        while callee(parent := parents[node]) in ORDERING | {"array"}:
            node = parent
        if isinstance(parent, ast.Assign):
            return name_of(parent.targets[0]) not in unordered
        if isinstance(parent, ast.For):
            return any(map(keeps_order, ast.walk(parent)))
        return callee(parent) not in ORDER_FREE

    def keeps_order(node: ast.AST) -> bool:
        match node:
            case ast.Call(ast.Attribute(owner, "append" | "extend" | "insert" | "write")):
                return name_of(owner) not in unordered
            case ast.Return(value):
                return not isinstance(value, ast.Constant | None)
            case ast.Assign([ast.Subscript()] | [ast.Name()], value):
                # Numbering the elements, or drawing a random number for each.
                return callee(value) in ("len", "random", "uniform", "gauss", "normal")
        return isinstance(node, ast.Yield | ast.Break) or callee(node) == "enumerate"

    drained = {name_of(node.test) for node in parents if isinstance(node, ast.While)} - {None}
    for node in parents:
        match node:
            case ast.Call(ast.Attribute(owner, "pop"), []) if name_of(owner) not in drained:
                yield owner
            case ast.Call(_, given) if callee(node) in ORDERING and matters(node):
                yield from (each for each in given if not isinstance(each, ast.Starred))
            case ast.ListComp(_, loops) | ast.GeneratorExp(_, loops) if matters(node):
                yield from (loop.iter for loop in loops)
            case ast.For(_, items) if any(map(keeps_order, ast.walk(node))):
                yield items
            case ast.Starred(items, ast.Load()) if not isinstance(parents[node], ast.Set):
                if callee(parents[node]) not in ORDER_FREE and matters(parents[node]):
                    yield items
            case ast.Assign([ast.Tuple() | ast.List()], items):
                yield items
