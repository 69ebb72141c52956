"""Find the positions and the explicit `int32` arrays in source code. The sandbox has one type for both."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable, Mapping
from typing import Final

from noria.functions.capture.analysis.warnings import POSITIONS, SIZES, callee, name_of

SOURCES: Final = re.compile(
    rf"{POSITIONS.pattern}|unravel_index|ravel_multi_index|(?:tri[ul]|diag|mask)_indices(?:_from)?|str_len"
    r"|unique_(?:all|inverse)|factorize|get_indexer\w*|find_peaks|argrel\w+|kneighbors"
    r"|radius_neighbors|linear_sum_assignment"
    r"|H?DBSCAN|OPTICS|\w*Agglomerati\w+|MeanShift|AffinityPropagation|Birch|\w*GaussianMixture"
)
"""Functions whose result always contains positions or counts of that type, and models with such labels."""
OPTIONS: Final = frozenset({"return_index", "return_indices", "return_inverse"})
"""Keywords that ask a function for them."""
CONVERTERS: Final = frozenset({"int", "float", "len", "range", "print", "int64"})
CONVERTED: Final = frozenset({"astype", "tolist", "item", "size", "shape"})
CONSTRUCTORS: Final = frozenset({"astype", "array", "arange", "zeros", "ones", "empty", "full", "dtype"})
"""Functions that return the type that they are given, or a new array of it."""


def passes_positions(parents: Mapping[ast.AST, ast.AST]) -> bool:
    """Return whether code makes positions, and does more than to index with them or convert them."""
    followed: set[str] = set()
    shares_names = any(
        isinstance(node, ast.Global | ast.Nonlocal) or callee(node) in ("locals", "vars", "eval")
        for node in parents
    )

    def escapes(node: ast.AST) -> bool:
        match user := parents[node]:
            case ast.Subscript(_, index):
                return node is not index and escapes(user)
            case ast.Attribute(_, name):
                return name in SIZES or (name not in CONVERTED and escapes(user))
            case ast.Call(_, [_, index, *_]) if node is index and callee(user) in ("take", "take_along_axis"):
                return False
            case ast.Call(function):
                return escapes(user) if node is function else callee(user) not in CONVERTERS
            case ast.BinOp() | ast.UnaryOp() | ast.Tuple() | ast.Slice():
                return escapes(user)
            case ast.Assign([ast.Name(name)]) | ast.For(ast.Name(name)) | ast.comprehension(ast.Name(name)):
                if shares_names or isinstance(parents[user], ast.Module | ast.ClassDef):
                    return True
                is_new = name not in followed
                followed.add(name)
                uses = (each for each in parents if isinstance(each, ast.Name) and each.id == name)
                return is_new and any(isinstance(each.ctx, ast.Load) and escapes(each) for each in uses)
        return not isinstance(user, ast.Compare | ast.FormattedValue)

    renamed = (node.name for node in parents if isinstance(node, ast.alias) and node.asname)
    return any(map(SOURCES.fullmatch, renamed)) or any(map(escapes, filter(_gives_positions, parents)))


def renames_source(used: Iterable[str], names: Mapping[str, object]) -> bool:
    """Return whether a used global is a function that gives positions, under another name."""
    found = ((name, getattr(names[name], "__name__", None)) for name in used if callable(names.get(name)))
    return any(isinstance(own, str) and own != name and SOURCES.fullmatch(own) for name, own in found)


def is_int32(node: ast.AST) -> bool:
    """Return whether an expression is a new array whose type is spelled as `int32`, or a part of one."""
    while isinstance(node, ast.Subscript) and isinstance(node.ctx, ast.Load):
        node = node.value
    if not isinstance(node, ast.Call) or callee(node) not in CONSTRUCTORS:
        return False
    named = {each.arg: each.value for each in node.keywords}
    kind = named.get("dtype", node.args[-1] if node.args else node)
    spelling = kind.value if isinstance(kind, ast.Constant) else name_of(kind)
    return "copy" not in named and spelling in ("int32", "intc", "i4", "<i4")


def _gives_positions(node: ast.AST) -> bool:
    match node:
        case ast.Attribute(ast.Name("np" | "numpy"), "long"):
            return True
        case ast.Attribute(_, name) | ast.Constant(str(name)):
            return SOURCES.fullmatch(name) is not None
        case ast.Call(ast.Name(name)) if SOURCES.fullmatch(name):
            return True
        case ast.Call(ast.Attribute(ast.Attribute(_, "strings" | "char" | "ma"), "count" | "find" | "rfind")):
            return True
        case ast.Call(_, [_]) if callee(node) == "where":
            return True
        # A tree's `query` takes points, and a table's takes a text.
        case ast.Call(ast.Attribute(_, "query"), [first, *_]):
            return not isinstance(first, ast.Constant | ast.JoinedStr)
    return isinstance(node, ast.Call) and any(each.arg in OPTIONS for each in node.keywords)
