"""Find source code whose result may differ in the sandbox, before any work is paid for."""

from __future__ import annotations

import ast
import re
from enum import Enum
from typing import Final

from noria.functions.results.notices import SandboxWarning
from noria.primitives.differences import Allowed
from noria.primitives.voice import warn

SEEDERS: Final = frozenset(
    {"seed", "Random", "default_rng", "RandomState", "SeedSequence", "PCG64", "MT19937", "Philox", "SFC64"}
)
"""The functions and classes of `random` and NumPy that take a seed."""
EVALUATORS: Final = ("eval", "exec")
HASH_IN_TEXT: Final = r"(?<![_.])hash\(|(?:key=|map\()hash\b"
"""A use of `hash` in a text that the code may evaluate."""
POSITIONS: Final = re.compile(
    r"(?:nan)?arg(?:sort|max|min|partition|where)|lexsort|(?:flat)?nonzero|searchsorted|digitize|intp"
)
SIZES: Final = frozenset({"itemsize", "nbytes", "strides", "data"})
READS_MEMORY: Final = re.compile(
    r"as_strided|memoryview|bytes|frombuffer|view|iinfo|md5|sha\d\w*|blake2.|crc32"
)
"""Functions that see the size of an array's elements without calling one of its methods."""


class Risk(Enum):
    """A reason why a result may differ in the sandbox. The value is the warning, with its remedy."""

    HASH = (
        "hash() has 32 bits in the sandbox, so this use of it gives another value than on your machine: "
        "use zlib.crc32 or hashlib for seeds and buckets"
    )
    ERROR_NUMBER = (
        "errno has other numbers in the sandbox than on this machine: compare it only with names such as "
        "errno.ENOENT, and return errno.errorcode[number] or the exception itself"
    )
    POSITION_SIZE = (
        "positions, such as those of argsort, and np.intp have 32 bits in the sandbox, so their size and "
        "bytes differ from native ones: convert them with astype(np.int64)"
    )
    SET_ORDER = (
        "a set of floats, tuples or large integers has another order in the sandbox, where hash() has 32 "
        "bits: iterate over sorted(...) if the order matters"
    )

    def warn(self, user: str) -> None:
        """Warn that the function or file `user` has this risk."""
        warn(f"{self.value} [used by {user}]", SandboxWarning)

    def check(self, user: str, allowed: Allowed) -> None:
        """Refuse the function `user`, whose result would have this difference, unless that is allowed."""
        allowed.check(SandboxWarning, f"{self.value} [used by {user}]")


def risks_of(tree: ast.AST) -> tuple[Risk, ...]:
    """Return the risks that the syntax of a function or module shows."""
    nodes = list(ast.walk(tree))
    found = {
        Risk.HASH: _evaluates_hash(nodes),
        Risk.POSITION_SIZE: _measures_positions(nodes),
    }
    return tuple(risk for risk, is_found in found.items() if is_found)


def has_hash(data: bytes) -> bool:
    """Return whether encoded data has a text that would use `hash` if it were evaluated."""
    return b"hash" in data and re.search(HASH_IN_TEXT.encode(), data) is not None


def callee(node: ast.AST | None) -> str | None:
    """Return the name of the function or method that a node calls, if it is a call."""
    return name_of(node.func) if isinstance(node, ast.Call) else None


def name_of(node: ast.AST) -> str | None:
    """Return the name of a variable or attribute, if the node is one."""
    return node.id if isinstance(node, ast.Name) else node.attr if isinstance(node, ast.Attribute) else None


def _evaluates_hash(nodes: list[ast.AST]) -> bool:
    """Whether code gets a hash in a way that `edits` cannot replace: from a text or a method."""
    inside = {one for node in nodes if is_hash_method(node) for one in ast.walk(node)}
    runs_texts = any(isinstance(node, ast.Name) and node.id in EVALUATORS for node in nodes)
    for node in nodes:
        match node:
            case ast.Call(ast.Attribute(_, "__hash__")) if node not in inside:
                return True
            case ast.Constant(str(text)) if runs_texts and re.search(HASH_IN_TEXT, text):
                return True
    return False


def is_hash_method(node: ast.AST) -> bool:
    """Return whether a node defines ``__hash__``, whose value must agree with the interpreter's hashes."""
    match node:
        case ast.FunctionDef("__hash__") | ast.Assign([ast.Name("__hash__")]):
            return True
    return False


def _measures_positions(nodes: list[ast.AST]) -> bool:
    """Whether code reads the size or memory of positions in a way that the runtime's patches cannot see."""
    variables: set[str] = set()

    def is_positions(node: ast.AST) -> bool:
        while True:
            match node:
                case ast.Subscript(inner) | ast.Attribute(inner, "dtype" | "T") | ast.keyword(_, inner):
                    node = inner
                case ast.Call(ast.Attribute(_, "dtype" | "astype"), [inner]):
                    node = inner
                case ast.Attribute(ast.Name("np" | "numpy"), "intp" | "long"):
                    return True
                case ast.Constant(code):
                    return code in ("l", "p", "n", "intp", "long")
                case ast.Name(name):
                    return name in variables
                case _:
                    return POSITIONS.fullmatch(callee(node) or "") is not None

    for node in nodes:
        match node:
            case ast.Assign([ast.Name(name)], value):
                (variables.add if is_positions(value) else variables.discard)(name)
    return any(
        is_positions(node.value)
        if isinstance(node, ast.Attribute) and node.attr in SIZES
        else isinstance(node, ast.Call)
        and READS_MEMORY.fullmatch(callee(node) or "")
        and any(map(is_positions, [*node.args, *node.keywords]))
        for node in nodes
    )
