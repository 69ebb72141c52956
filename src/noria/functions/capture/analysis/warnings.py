"""Warn of source code whose result may differ in the sandbox, before any work is paid for."""

from __future__ import annotations

import ast
import re
from enum import Enum
from typing import Final

from noria.functions.capture.analysis.error_numbers import exposes_errno
from noria.functions.results.notices import SandboxWarning
from noria.primitives.voice import warn

SEEDERS: Final = frozenset(
    {"seed", "Random", "default_rng", "RandomState", "SeedSequence", "PCG64", "MT19937", "Philox", "SFC64"}
)
"""The functions and classes of `random` and NumPy that take a seed."""
EVALUATORS: Final = ("eval", "exec")
HASH_IN_TEXT: Final = r"(?<![_.])hash\(|(?:key=|map\()hash\b"
"""A use of `hash` in a text that the code may evaluate."""
PACKERS: Final = frozenset(
    {"pack", "pack_into", "unpack", "unpack_from", "iter_unpack", "calcsize", "Struct"}
)
NATIVE_FORMAT: Final = re.compile(r"@?[\w?\s]*[lLnNP][\w?\s]*")
"""A format of `struct` or `memoryview.cast` with a C type that has 64 bits natively."""
BYTE_USES: Final = frozenset({"tobytes", "frombytes", "itemsize", "byteswap", "memoryview", "frombuffer"})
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

    # The sandbox cannot return the native value: dictionaries need `hash` to agree with the interpreter's.
    HASH = (
        "hash() has 32 bits in the sandbox, so its values for floats, tuples, texts and large integers "
        "differ from native ones: use zlib.crc32 or hashlib for seeds and buckets"
    )
    ERROR_NUMBER = (
        "errno has other numbers in the sandbox than on this machine: compare it only with names such as "
        "errno.ENOENT, and return errno.errorcode[number] or the exception itself"
    )
    TYPE_CODE = (
        "the type codes l, L, n, N and P of struct, array and memoryview have 32 bits in the sandbox, so the "
        "bytes differ from native ones: use q or Q"
    )
    POSITION_SIZE = (
        "positions, such as those of argsort, and np.intp have 32 bits in the sandbox, so their size and "
        "bytes differ from native ones: convert them with astype(np.int64)"
    )
    TEXT_ORDER = (
        "a global set of texts has another order in the sandbox than in this process: iterate over "
        "sorted(...) in both if the order matters"
    )
    SET_ORDER = (
        "a set of floats, tuples or large integers has another order in the sandbox, where hash() has 32 "
        "bits: iterate over sorted(...) if the order matters"
    )

    def warn(self, user: str) -> None:
        """Warn that the function or file `user` has this risk."""
        warn(f"{self.value} [used by {user}]", SandboxWarning)


def risks_of(tree: ast.AST) -> tuple[Risk, ...]:
    """Return the risks that the syntax of a function or module shows."""
    nodes = list(ast.walk(tree))
    found = {
        Risk.HASH: _uses_hash(tree, any(isinstance(one, ast.Name) and one.id in EVALUATORS for one in nodes)),
        Risk.ERROR_NUMBER: exposes_errno(tree),
        Risk.TYPE_CODE: _uses_native_sizes(nodes),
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


def _uses_hash(tree: ast.AST, runs_texts: bool) -> bool:
    """Whether code uses the builtin outside ``__hash__``, where its value does not matter."""
    waiting = [tree]
    is_used = False
    while waiting:
        match node := waiting.pop():
            case ast.Name("hash", ast.Load()) | ast.Attribute(ast.Name("builtins"), "hash"):
                is_used = True
            case ast.Call(ast.Attribute(_, "__hash__")):
                is_used = True
            case ast.ImportFrom("builtins", names):
                is_used |= any(alias.name == "hash" for alias in names)
            case ast.Constant(str(text)):
                is_used |= runs_texts and re.search(HASH_IN_TEXT, text) is not None
            case ast.Name("hash") | ast.arg("hash") | ast.FunctionDef("hash") | ast.alias("hash"):
                return False
            # The hash of a text differs between native processes too.
            case ast.FunctionDef("__hash__") | ast.Call(ast.Name("hash"), [ast.Constant(str())]):
                pass
            case _:
                waiting += ast.iter_child_nodes(node)
    return is_used


def _uses_native_sizes(nodes: list[ast.AST]) -> bool:
    """Whether code packs C's `long` or pointers. An `array` of them refuses large values by itself."""
    variables = {
        node.targets[0].id: node.value
        for node in nodes
        if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name)
    }
    uses_bytes = not BYTE_USES.isdisjoint(map(name_of, nodes))
    for node in nodes:
        if isinstance(node, ast.Call) and node.args:
            name = callee(node)
            code = node.args[0]
            if name in PACKERS or (uses_bytes and name in ("array", "cast")):
                code = variables.get(code.id, code) if isinstance(code, ast.Name) else code
                if NATIVE_FORMAT.fullmatch(text := _format(code)) and (name in PACKERS or not text[1:]):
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


def _format(node: ast.AST) -> str:
    """Return the known start of a format, without its computed counts."""
    match node:
        case ast.Constant(str(text)) | ast.BinOp(ast.Constant(str(text))):
            return text.replace("%", "")
        case ast.JoinedStr(parts):
            return "".join(map(_format, parts))
    return ""
