"""Find and read the source of the user's modules, and follow their imports."""

from __future__ import annotations

import ast
import marshal
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cache, lru_cache
from importlib.machinery import EXTENSION_SUFFIXES
from importlib.util import cache_from_source, decode_source
from pathlib import Path
from types import CodeType, FunctionType
from typing import Final, NamedTuple
from weakref import WeakKeyDictionary

from noria.functions.capture.analysis.bytecode import BytecodeUses, scan
from noria.functions.capture.origins import CannotTravel
from noria.native.bootstrap.modules import Source
from noria.native.dependencies.requirements import places
from noria.native.image.origins import SCRIPT, ModuleTransferPolicy, TransferMode, namespace
from noria.primitives.syntax import compile_quietly, parse_quietly
from noria.primitives.system.processes import own_start_ns

NEVER_TRUE: Final = ("TYPE_CHECKING", "typing.TYPE_CHECKING", "__name__ == '__main__'")
COMPILED: Final = "it is compiled, and does not come from an index"


class ParsedModule(NamedTuple):
    """A module's source, and what it uses when it is imported."""

    source: Source
    uses: BytecodeUses
    tree: ast.Module
    changed_ns: int
    """The time of its file when it was read."""


class ImportClosure(NamedTuple):
    """The user's modules and the libraries that some modules import, directly or not."""

    texts: dict[str, ParsedModule]
    libraries: set[str]
    loaded_libraries: list[str]
    """The modules outside Python's library that the top level of a loaded module has imported."""


_FIRST_READ: Final[WeakKeyDictionary[object, tuple[object, ParsedModule]]] = WeakKeyDictionary()
"""The text of each loaded module, with the specification that a reload replaces."""


def read(name: str) -> ParsedModule | None:
    """Return a module's source, or None if it has no file. Later edits do not change that of a loaded module.

    Raises
    ------
    CannotTravel
        If the module is compiled or unreadable.
    """
    module = sys.modules.get(name)
    variables = namespace(module)
    if not variables:
        file = file_of(name)
        return None if file is None else _read(name, file, is_loaded=False)
    spec = variables.get("__spec__")
    known = _FIRST_READ.get(module)
    if known is None or known[0] is not spec:
        if (file := file_of(name)) is None:
            return None
        known = _FIRST_READ[module] = spec, _read(name, file, is_loaded=True)
    return known[1]


def file_of(name: str) -> Path | None:
    """Return the file of a module, loaded or not. That of a namespace does not exist."""
    if not (variables := namespace(sys.modules.get(name))):
        return next(_files(name), None)
    if isinstance(variables.get("__file__"), str):
        return Path(variables["__file__"])
    return next((Path(folder, "__init__.py") for folder in variables.get("__path__") or ()), None)


def read_quietly(name: str) -> ParsedModule | None:
    """Return a module's source, or None if it has none that can be sent."""
    with suppress(CannotTravel):
        return read(name)
    return None


def top_level_names() -> set[str]:
    """Return the names in the folders of ``sys.path``. A search for each candidate would be slow."""
    names: set[str] = set()
    for folder in sys.path:
        with suppress(OSError):
            names |= _names_in(folder or ".", Path(folder).stat().st_mtime_ns)
    return names


@lru_cache(maxsize=64)
def _names_in(folder: str, changed_ns: int) -> frozenset[str]:
    return frozenset(path.name.partition(".")[0] for path in Path(folder).iterdir())


def unreadable(name: str, reason: str) -> CannotTravel:
    """Return the error for a module without source."""
    pin = f"{name.partition('.')[0]}@name==version"
    remedy = (
        f"if it is yours, build it in place on Linux; otherwise name its wheel: packages=[{pin!r}]. "
        "Unless the calls are local, that wheel must be on the miners' index"
    )
    return CannotTravel(f"module {name}", reason, remedy, "")


def with_packages(name: str) -> Iterator[str]:
    """Yield the packages around a module, and the module. Stop at a name that is only a variable."""
    parts = name.split(".")
    parent = ""
    for part in parts:
        module = f"{parent}.{part}" if parent else part
        if module not in sys.modules and parent in sys.modules:
            variables = namespace(sys.modules[parent])
            if variables and (part in variables or "__path__" not in variables):
                return
        yield module
        parent = module


def submodules(package: str) -> Iterator[str]:
    """Yield a module and all modules below it, except tests."""
    yield package
    names = {path.name.partition(".")[0] for folder in folders_of(package) for path in folder.glob("*")}
    for name in sorted(names):
        if name.isidentifier() and name != "tests" and not name.startswith("__"):
            inner = f"{package}.{name}"
            if inner in sys.modules or next(_files(inner), None):
                yield from submodules(inner)


def folders_of(package: str) -> list[Path]:
    """Return the folders of a package; none for a plain module."""
    if variables := namespace(sys.modules.get(package)):
        return [Path(folder) for folder in variables.get("__path__") or ()]
    return [file.parent for file in _files(package) if file.name == "__init__.py"]


def closure(modules: Iterable[str], origins: ModuleTransferPolicy) -> ImportClosure:
    """Follow all imports in the files of these modules, also those that a call may never run."""
    found = ImportClosure({}, set(), [])
    waiting = sorted(modules)
    seen: set[str] = set()
    for name in waiting:
        if origins.way(name.partition(".")[0]) in (TransferMode.LIBRARY, TransferMode.NORIA):
            found.libraries.add(name.partition(".")[0])
            continue
        for module in with_packages(name):
            if module in seen or module == SCRIPT:
                continue
            seen.add(module)
            if (text := read_quietly(module)) is None:
                continue
            found.texts[module] = text
            waiting += text.uses.imports
            if module in sys.modules:
                found.loaded_libraries.extend(_loaded_libraries(text, origins))
    return found


def may_be_edited(name: str) -> bool:
    """Return whether the text of a loaded module may differ from the one that Python has run."""
    text = read_quietly(name)
    if text is None or text.changed_ns < _process_start_ns():
        return False
    with suppress(OSError, TypeError, NotImplementedError):
        # An import records the time and size of the source in the cached bytecode.
        with open(cache_from_source(text.source.file), "rb") as cached:  # noqa: PTH123
            seconds = int.from_bytes(cached.read(12)[8:], "little")
        return seconds != text.changed_ns // 10**9 % 2**32
    return True


@cache
def _process_start_ns() -> int:
    return own_start_ns()


def is_edited(name: str) -> bool:
    """Return whether a loaded module has run code that its text does not have."""
    text = read_quietly(name)
    if text is None or text.changed_ns < _process_start_ns():
        return False
    defined = set(_codes(_compiled(text.source.text)))
    # Only the bytecode that the import has cached still shows the top level.
    with suppress(OSError, EOFError, ValueError, NotImplementedError):
        cached = Path(cache_from_source(text.source.file)).read_bytes()[16:]
        if not sys.dont_write_bytecode and defined != set(_codes(marshal.loads(cached))):
            return True
    variables = namespace(sys.modules.get(name))
    values = list(variables.values())
    values += [one for kind in values if issubclass(type(kind), type) for one in vars(kind).values()]
    loaded = (one.__code__ for one in values if type(one) is FunctionType and one.__globals__ is variables)
    return any(
        defined.isdisjoint([next(_codes(one))]) for one in loaded if one.co_filename == text.source.file
    )


def _codes(code: CodeType) -> Iterator[tuple[object, ...]]:
    """Yield what identifies the behaviour of some code, and of each function in it."""
    named = (one.co_name if type(one) is CodeType else one for one in code.co_consts)
    constants = tuple(one if type(one) is frozenset else repr(one) for one in named)
    yield code.co_qualname, code.co_code, code.co_names, constants
    for constant in code.co_consts:
        if type(constant) is CodeType:
            yield from _codes(constant)


def _loaded_libraries(text: ParsedModule, origins: ModuleTransferPolicy) -> Iterator[str]:
    for name in text.uses.eager_imports:
        top = name.partition(".")[0]
        is_loaded = name in sys.modules and top not in sys.stdlib_module_names
        if is_loaded and origins.way(top) is TransferMode.LIBRARY:
            yield name


def _files(name: str) -> Iterator[Path]:
    """Yield the file of a module that is not loaded. A namespace has several, which do not exist."""
    parent, _, last = name.rpartition(".")
    if not parent:
        yield from (place / "__init__.py" if place.is_dir() else place for place in map(Path, places(name)))
        return
    above = folders_of(parent)
    packages = [folder / last / "__init__.py" for folder in above if (folder / last).is_dir()]
    modules = [folder / (last + end) for folder in above for end in (".py", *EXTENSION_SUFFIXES)]
    yield from [*filter(Path.exists, packages)] or [*filter(Path.exists, modules)] or packages


def _read(name: str, file: Path, *, is_loaded: bool) -> ParsedModule:
    is_package = file.name == "__init__.py"
    try:
        if file.suffix != ".py":
            raise ValueError(COMPILED)
        is_namespace = is_package and not file.exists()
        changed_ns = 0 if is_namespace else file.stat().st_mtime_ns
        text = "" if is_namespace else decode_source(file.read_bytes())
        uses, tree = parsed(text, name if is_package else name.rpartition(".")[0])
    except (OSError, SyntaxError, ValueError) as error:
        raise unreadable(name, str(error)) from None
    return ParsedModule(Source(str(file), is_package, text, is_loaded), uses, tree, changed_ns)


@lru_cache(maxsize=1024)
def parsed(text: str, package: str) -> tuple[BytecodeUses, ast.Module]:
    """Return what a module uses, and its syntax without the branches that an import never takes."""
    tree = parse_quietly(text)
    for node in ast.walk(tree):
        if isinstance(node, ast.If) and ast.unparse(node.test) in NEVER_TRUE:
            node.body = [ast.copy_location(ast.Pass(), node)]
    return scan(compile_quietly(tree), package), tree


@lru_cache(maxsize=256)
def _compiled(text: str) -> CodeType:
    return compile_quietly(parse_quietly(text))
