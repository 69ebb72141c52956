"""Follow a call's imports to the source of the user's own modules and to the packages that miners install."""

from __future__ import annotations

import ast
import dis
import io
import os
import pickle
import re
import sys
import warnings
from collections.abc import Iterable, Iterator
from contextlib import suppress
from enum import Enum
from functools import lru_cache
from importlib.machinery import EXTENSION_SUFFIXES
from importlib.util import decode_source, resolve_name
from itertools import product
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any, Final, NamedTuple

from noria.client.files.errors import FileNotSent
from noria.client.files.sought import LOOKUPS
from noria.native.client.requirements import Origin, Packages, Requirements, places
from noria.native.kit.modules import Source
from noria.work.capture.origins import CannotTravel
from noria.work.results.notices import SandboxWarning

PRESENT: Final = sys.stdlib_module_names | {"__main__", "cloudpickle", "noria"}
"""The top-level modules that every jail has."""
GENERATORS: Final = frozenset({"Random", "RandomState", "Generator"})
TEXT: Final = "'"
"""Marks the short string constants among the names that code reads."""
TEXT_MAX: Final = 100
JAILS_OWN: Final = re.compile(r"HOME|PATH|PYTHONPATH|TMPDIR|LANG|\w+_THREADS")
NEVER_TRUE: Final = ("TYPE_CHECKING", "typing.TYPE_CHECKING", "__name__ == '__main__'")


class Needs(NamedTuple):
    """What a call needs beside its pickles."""

    sources: dict[str, Source]
    requirements: Requirements
    words: set[str]


def needs_of(imports: Iterable[str], words: Iterable[str], packages: Packages) -> Needs:
    """Follow these imports. ``name.*`` means a whole package, and `words` are the names that the code reads.

    Raises
    ------
    CannotTravel
        If a module is compiled or unreadable, and does not come from an index.
    """
    waiting, used, seen = set(imports), set(words), set[str]()
    files: dict[str, tuple[Path, str]] = {}
    tops: set[str] = set()
    while True:
        while waiting:
            seen.add(name := waiting.pop())
            if (top := name.partition(".")[0]) in PRESENT:
                continue
            tops.add(top)
            for module, file in () if packages.origin(top) is Origin.INSTALLED else _files(name):
                if module not in files:
                    text, more, read = _read(module, file)
                    files[module] = file, text
                    waiting |= more - seen
                    used |= read
        requirements = packages.resolve(tops)
        if not (waiting := {f"{name}.*" for name in requirements.source_modules} - seen):
            break
    return Needs(
        {
            name: Source(str(file), file.name == "__init__.py", text, _data(name, used))
            for name, (file, text) in sorted(files.items())
        },
        requirements,
        used,
    )


def warn_of_gaps(name: str, words: set[str], files: Iterable[str]) -> None:
    """Warn if the code in these files would silently miss an environment variable or a file beside it."""
    texts = sorted(word[1:] for word in words if word[0] == TEXT)
    if not words.isdisjoint(("environ", "getenv")):
        for text in (one for one in texts if one in os.environ and not JAILS_OWN.fullmatch(one)):
            remedy = "read it in the main program, and pass the value"
            warnings.warn(f"{name} may read ${text}, which a call lacks: {remedy}", SandboxWarning, 1)
    if "__file__" in words and not words.isdisjoint(LOOKUPS):
        for folder, text in product({Path(file).parent for file in files}, texts):
            if text.strip("/.") and text[0] != "/" and os.path.lexists(path := folder / text):
                remedy = "pass it as a Path argument"
                warnings.warn(
                    f"{name} may look for {str(path)!r}, which stays here: {remedy}", FileNotSent, 1
                )


@lru_cache(maxsize=4096)
def scan(code: CodeType, package: str) -> tuple[frozenset[str], frozenset[str]]:
    """Return what a function imports, and the names that it reads."""
    imports, words = set[str](), set(code.co_names)
    steps = [step for step in dis.get_instructions(code) if step.opname != "EXTENDED_ARG"]
    for level, names, step in zip(steps, steps[1:], steps[2:], strict=False):
        if step.opname == "IMPORT_NAME":
            imports.update(_imported("." * level.argval + step.argval, names.argval or (), package))
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            more, read = scan(inner, package)
            imports, words = imports | more, words | read
        elif type(inner) is str and len(inner) <= TEXT_MAX:
            words.add(TEXT + inner)
    return frozenset(imports), frozenset(words)


def _imported(module: str, names: Iterable[str], package: str) -> Iterator[str]:
    with suppress(ImportError):
        yield (module := resolve_name(module, package))
        yield from (f"{module}.{name}" for name in names if name != "*")


def _files(name: str) -> Iterator[tuple[str, Path]]:
    """Yield the files of a module and of the packages around it. That of a namespace does not exist."""
    top, *rest = name.split(".")
    found, module = [*map(Path, places(top))], top
    while found:
        yield module, found[0] / "__init__.py" if found[0].is_dir() else found[0]
        if not rest:
            return
        if (part := rest.pop(0)) == "*":
            for inner in {path.name.partition(".")[0] for one in found for path in one.glob("*")}:
                if inner.isidentifier() and inner != "tests" and not inner.startswith("__"):
                    yield from _files(f"{module}.{inner}.*")
            return
        folders = [one / part for one in found if (one / part).is_dir()]
        modules = [one / (part + end) for one in found for end in (".py", *EXTENSION_SUFFIXES)]
        found = (
            [one for one in folders if (one / "__init__.py").exists()]
            or [*filter(Path.exists, modules)]
            or folders
        )
        module += f".{part}"


def _read(module: str, file: Path) -> tuple[str, set[str], set[str]]:
    try:
        if file.suffix != ".py":
            raise ValueError("it is compiled, and does not come from an index")
        is_package = file.name == "__init__.py"
        text = "" if is_package and not file.exists() else decode_source(file.read_bytes())
        return text, *_parsed(text, module if is_package else module.rpartition(".")[0])
    except (OSError, SyntaxError, ValueError) as error:
        remedy = "use plain Python files, or publish a wheel on the miners' index and install it from there"
        raise CannotTravel(f"module {module}", str(error), remedy, "") from None


@lru_cache(maxsize=1024)
def _parsed(text: str, package: str) -> tuple[set[str], set[str]]:
    """Return what a module imports, and the names that it reads."""
    imports, words = set[str](), set[str]()
    nodes: list[ast.AST] = [ast.parse(text)]
    for node in nodes:
        if isinstance(node, ast.Import):
            imports.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            names = [alias.name for alias in node.names]
            imports.update(_imported("." * node.level + (node.module or ""), names, package))
            words.update(names)
        elif isinstance(node, ast.Name | ast.Attribute) and isinstance(node.ctx, ast.Load):
            words.add(node.id if isinstance(node, ast.Name) else node.attr)
        elif isinstance(node, ast.Constant) and type(node.value) is str and len(node.value) <= TEXT_MAX:
            words.add(TEXT + node.value)
        is_skipped = isinstance(node, ast.If) and ast.unparse(node.test) in NEVER_TRUE
        nodes += node.orelse if is_skipped else ast.iter_child_nodes(node)  # type: ignore[attr-defined]
    return imports, words


def _data(module: str, used: set[str]) -> dict[str, bytes]:
    """Pickle the variables of a loaded module and of its classes, if some code reads them."""
    data, variables = {}, dict(getattr(sys.modules.get(module), "__dict__", {}))
    for owner, kind in list(variables.items()):
        if isinstance(kind, type) and kind.__module__ == module and not issubclass(kind, Enum):
            members = vars(kind).items()
            variables |= {
                f"{owner}.{name}": one for name, one in members if not hasattr(type(one), "__get__")
            }
    for path, value in variables.items():
        if (name := path.rpartition(".")[2]) not in used or name.startswith("__"):
            continue
        if type(value) is FunctionType and value.__module__ == "__main__":
            reason = "the main program has put its own function there, and the module travels as source"
            raise CannotTravel(f"{module}.{path}", reason, "pass that function as an argument", "")
        with suppress(Exception):
            _DataPickler(file := io.BytesIO(), 5).dump(value)
            data[path] = file.getvalue()
    return data


class _DataPickler(pickle.Pickler):
    def reducer_override(self, value: object) -> Any:
        """Refuse random generators, so that each jail's import creates its own."""
        if type(value).__name__ in GENERATORS:
            raise pickle.PicklingError
        return NotImplemented
