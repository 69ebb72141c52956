"""Send a Python script as the input of units, without executing it locally.

`noria.functions.captured` captures a loaded function; this module reads a file instead. For each call, the
runtime runs the script and the sibling modules that it imports, and returns the result as JSON text.
"""

from __future__ import annotations

import ast
import importlib.util
import inspect
import pickle
import re
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Final

from noria.functions.capture import archive
from noria.functions.capture.analysis import edits
from noria.functions.capture.analysis.warnings import SEEDERS, Risk, has_hash, risks_of
from noria.functions.capture.origins import SCIENCE_RUNTIME, CannotTravel, science_packages
from noria.functions.capture.recipes import StepRef, encode_with_refs
from noria.functions.capture.versions import VersionPair, compare_sources
from noria.functions.captured import GUESTS_BYTES_MAX, SCIENCE, STANDARD
from noria.functions.preludes import extension
from noria.functions.preludes.bytecode import assigning, executing, module_steps, storing, stub
from noria.functions.preludes.clock import may_read_clock, may_use_date
from noria.functions.preludes.patch_code import patch_steps
from noria.functions.preludes.results_text import results_text
from noria.functions.preludes.streams import KeyWriter, may_draw
from noria.primitives.errors import Error
from noria.primitives.syntax import parse_quietly
from noria.work.carried import extend_guest, package_guest, script_guest, script_results_guest
from noria.work.errors import ArchiveTooLarge
from noria.work.guest import container

SOURCE_BYTES_MAX: Final = 8 << 20
"""Maximum total size of a script and its modules."""
MODULES_MAX: Final = 1000
"""Maximum number of modules, including the script."""


USES_SYSTEM: Final = re.compile(
    r"\b(open|os|errno|pathlib|shutil|tempfile|gzip|zipfile|tarfile|(OS|IO)Error"
    r"|read_\w+|to_csv|load|loadtxt|save)\b"
)
"""Finds the names through which a script may raise an `OSError`, whose number the unit must translate."""

_RUNNER: Final = inspect.getsource(script_guest.call).replace("ALLOWS_NAN", "False")
_HOME: Final = "noria_script"
_RESULTS: Final = "noria_script_results"


class ScriptError(Error, ValueError):
    """A script cannot be sent. The message gives the location and a remedy."""


@dataclass(frozen=True, slots=True)
class Script:
    """A parsed script, returned by `read_script`.

    Attributes
    ----------
    file
        The file name shown in tracebacks.
    module
        The script's ``__name__``, which is never ``"__main__"``.
    sources
        (File name, text) of the script and its sibling modules, by full module name.
    names
        The top-level names that static analysis finds.
    imports, optional
        The absolute names of the modules that the sources import, and those that they import only in ``try``.
    may_seed
        Whether the script may seed a generator whenever it runs.
    libraries
        The packages of the scientific runtime that it gets.
    bundle, bundled
        The installed packages that travel with it, and their names.
    """

    file: str
    module: str
    sources: Mapping[str, tuple[str, str]]
    names: frozenset[str]
    imports: frozenset[str]
    optional: frozenset[str]
    may_seed: bool
    libraries: tuple[str, ...]
    bundle: bytes = b""
    bundled: frozenset[str] = frozenset()

    @property
    def runtime(self) -> str:
        """The name of the runtime that has its `libraries`."""
        return SCIENCE_RUNTIME if self.libraries else STANDARD.runtime

    @property
    def may_read_clock(self) -> bool:
        """Whether its units need the real time."""
        texts = (text.encode(errors="replace") for _, text in self.sources.values())
        modules = frozenset(name.partition(".")[0] for name in self.imports)
        return bool(self.bundle) or may_use_date(modules) or any(map(may_read_clock, texts))

    def lacking_imports(self) -> frozenset[str]:
        """Return the imported modules that this machine has, but the script's units do not."""
        given = {*self.sources, *self.bundled, *(science_packages() if self.libraries else ())}

        def is_lacking(name: str) -> bool:
            package = name.partition(".")[0]
            if package in given or (package in sys.stdlib_module_names and not STANDARD.lacks(name)):
                return False
            with suppress(ValueError):
                return importlib.util.find_spec(package) is not None
            return False

        return frozenset(filter(is_lacking, self.imports))

    def with_optional_packages(self) -> Script:
        """Return a script whose imports inside ``try`` succeed as they do here, as far as possible."""
        lacking = {name.partition(".")[0] for name in self.lacking_imports() & self.optional}
        if not (lacking := lacking - sys.stdlib_module_names):
            return self
        from noria.functions.capture.packages import bundle, is_light, needs_native_tier

        heavy = (name for name in lacking if name in science_packages() and not is_light(name))
        libraries = tuple(sorted({*self.libraries, *heavy}))
        guest = SCIENCE if libraries else STANDARD
        pure = sorted(name for name in lacking - guest.packages if not needs_native_tier(name))
        with suppress(CannotTravel):
            # The user's own package may hold private files, and nobody has named it.
            if pure and not (packed := bundle(pure, guest)).own:
                libraries = libraries or (tuple(pure) if packed.guest.is_science else ())
                return replace(self, libraries=libraries, bundle=packed.data, bundled=packed.guest.packages)
        return replace(self, libraries=libraries)

    def function(self, name: str, home: str = "", *, allows_nan: bool = False) -> ScriptFunction:
        """Select the top-level function that units call. `home` precedes each module's ``__file__``.

        With `allows_nan`, the result may hold the words ``NaN`` and ``Infinity``, which are not JSON.

        Raises
        ------
        ScriptError
            If the script has no such function, or it is asynchronous.
        """
        if name not in self.names and "*" not in self.names:
            raise ScriptError(
                f"{self.file} has no function {name!r}: define it at the top level, "
                "or name another with --function"
            )
        if f"async {name}" in self.names:
            raise ScriptError(f"{name!r} of {self.file} is asynchronous: make it a plain function")
        traits = {trait for _, text in self.sources.values() for trait in edits.traits(text)}
        edit = partial(edits.edited, shared=edits.shared_values(traits))
        sources = {key: (home + file, edit(text)) for key, (file, text) in self.sources.items()}
        part = self._part(sources, name, allows_nan, is_compiled=False)
        compiled = self._part(sources, name, allows_nan, is_compiled=True)
        draws = any(may_draw(text.encode(errors="replace")) for _, text in self.sources.values())
        keys = KeyWriter(part) if draws or self.bundle else None
        return ScriptFunction(name, part, self.runtime, keys, compiled, self.versions(), self.libraries)

    def versions(self) -> frozenset[VersionPair]:
        """Return its libraries that have another version in the sandbox."""
        if self.runtime != SCIENCE_RUNTIME:
            return frozenset()
        return compare_sources((text for _, text in self.sources.values()), self.sources)

    def _part(
        self, sources: dict[str, tuple[str, str]], name: str, allows_nan: bool, *, is_compiled: bool
    ) -> bytes:
        """Return a function part. Both forms have equally many steps, so the same arguments suit them."""
        is_science = self.runtime == SCIENCE_RUNTIME
        target = (sources, self.module, name)
        if is_science:
            text = stub("script_results_guest") if is_compiled else inspect.getsource(script_results_guest)
            text += f"main = entry({self.module!r}, {name!r})\n"
            target = (sources | {_RESULTS: ("<noria results>", text)}, _RESULTS, "main")
        steps = (
            _compiled_runner(target, allows_nan, is_science) if is_compiled else _runner(target, allows_nan)
        )
        if any(USES_SYSTEM.search(text) for _, text in self.sources.values()):
            if is_compiled:
                steps += module_steps(len(steps), extension.HOME, extension.extending(may_grow=True))
            else:
                steps += helper_steps(len(steps), extend_guest.extend, "<noria errors>", results_text())
        for install, argument in edits.checks_of("".join(text for _, text in sources.values())):
            steps += helper_steps(len(steps), install, "<noria checks>", argument)
        if self.bundle:
            steps += helper_steps(len(steps), package_guest.mount, "<noria packages>", self.bundle)
        if is_science:
            steps += patch_steps(len(steps))
        return archive.pack_function(steps, encode_with_refs(StepRef(3)))


@dataclass(frozen=True, slots=True)
class ScriptFunction:
    """A function of a script, ready to be called in units."""

    name: str
    part: bytes
    """The function part with Noria's helpers as source. The keys of random streams cover it."""
    runtime: str
    keys: KeyWriter | None = field(default=None, compare=False)
    """Adds the key of a random stream to a call; None if the script draws no random numbers."""
    compiled_part: bytes = b""
    """The function part with the helpers as bytecode."""
    versions: frozenset[VersionPair] = frozenset()
    """The script's libraries that have another version in the sandbox."""
    libraries: tuple[str, ...] = ()
    former: ScriptFunction | None = None
    """What releases up to 0.8.0 sent, if that differs: they lacked the packages imported inside ``try``."""

    def call(self, positional: Sequence[object], named: Mapping[str, object]) -> bytes:
        """Return the unit input for one call. `decode_result` decodes the unit's output to JSON text.

        Raises
        ------
        UnencodableValue
            If an argument has no encoding.
        ArchiveTooLarge
            If the script and its arguments exceed the archive's size limit.
        """
        call = encode_with_refs(((list(positional), dict(named)), {}), "arguments")
        if has_hash(call) and re.search(rb"\b(eval|exec)\(", self.part.replace(_RUNNER.encode(), b"")):
            Risk.HASH.warn(self.name)
        archive.check_size(len(self.part) + len(call) + GUESTS_BYTES_MAX)
        return archive.join(self.part, archive.pack_arguments((), call))

    def keyed(self, call: bytes, key: bytes, *, as_source: bool = False) -> bytes:
        """Return the result of `call` with the key of a random stream, if the script may draw from one."""
        if self.keys is None:
            return call
        return archive.join(self.part, self.keys.part(container.split(call)[1], key, as_source=as_source))

    def compiled(self, call: bytes) -> bytes:
        """Return the result of `call` or `keyed` with the helpers as bytecode, if it has room for them."""
        try:
            return archive.join(self.compiled_part or self.part, container.split(call)[1])
        except ArchiveTooLarge:
            return call


def read_script(path: Path) -> Script:
    """Read a script and the sibling modules that it imports, without executing them.

    Raises
    ------
    ScriptError
        If the script is too long, is not valid Python, or uses modules that cannot be sent.
    OSError
        If a file cannot be read.
    """
    module = path.stem
    if not module.isidentifier() or module in sys.stdlib_module_names or module in (_HOME, _RESULTS):
        # This name is internal to the unit. Tracebacks still show the file name.
        module = "script"
    text, tree = _parse(path, path.name, SOURCE_BYTES_MAX)
    names = frozenset(_bound(tree.body))
    sources = {module: (path.name, text)}
    left = SOURCE_BYTES_MAX - len(text)
    waiting = _imports(tree, "")
    trees = [tree]
    while waiting:
        name = waiting.pop()
        file = _find_sibling(path.parent, name)
        if file is None or name in sources:
            continue
        shown = file.relative_to(path.parent).as_posix()
        if name.partition(".")[0] in sys.stdlib_module_names:
            raise ScriptError(f"{shown} is named like a module of the standard library: rename it")
        if len(sources) == MODULES_MAX:
            raise ScriptError(f"{path.name} imports more than {MODULES_MAX} modules beside it: use fewer")
        if file.is_dir():
            # An empty package stands in for a namespace package.
            sources[name] = f"{shown}/__init__.py", ""
        else:
            text, tree = _parse(file, shown, left)
            left -= len(text)
            trees.append(tree)
            sources[name] = shown, text
            waiting += _imports(tree, name if file.name == "__init__.py" else name.rpartition(".")[0])
        if "." in name:
            waiting.append(name.rpartition(".")[0])
    found = {each for tree in trees for each in _reached_imports(tree)}
    imports = frozenset(name for name, _ in found)
    required = {name.partition(".")[0] for name, is_guarded in found if not is_guarded}
    optional = frozenset(name for name in imports if name.partition(".")[0] not in required)
    has_seeder = any(word in text for _, text in sources.values() for word in SEEDERS)
    may_seed = has_seeder and any(map(_calls_when_imported, trees))
    libraries = tuple(sorted((required - sources.keys()).intersection(science_packages())))
    return Script(
        path.name, module, dict(sorted(sources.items())), names, imports, optional, may_seed, libraries
    )


def _calls_when_imported(tree: ast.Module) -> bool:
    """Return whether a module has a call outside its functions and its main block."""
    waiting: list[ast.AST] = [tree]
    while waiting:
        match node := waiting.pop():
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.Lambda():
                waiting.append(node.args)
            case ast.If(ast.Compare(ast.Name("__name__"), [ast.Eq()]), _, otherwise):
                waiting += otherwise
            case ast.Call():
                return True
            case _:
                waiting += ast.iter_child_nodes(node)
    return False


def _reached_imports(tree: ast.Module) -> Iterator[tuple[str, bool]]:
    """Yield each absolute import that a unit may run, and whether it stands inside ``try``."""
    waiting: list[tuple[ast.AST, bool]] = [(tree, False)]
    while waiting:
        node, is_guarded = waiting.pop()
        match node:
            case ast.Import(names=names):
                yield from ((alias.name, is_guarded) for alias in names)
            case ast.ImportFrom(module=str(module), level=0):
                yield module, is_guarded
            case ast.Try(handlers=[_, *_] as handlers):
                waiting += ((one, is_guarded or one not in handlers) for one in ast.iter_child_nodes(node))
            case ast.If(
                ast.Name("TYPE_CHECKING") | ast.Compare(ast.Name("__name__"), [ast.Eq()]), _, otherwise
            ):
                waiting += ((one, is_guarded) for one in otherwise)
            case _:
                waiting += ((one, is_guarded) for one in ast.iter_child_nodes(node))


def _parse(file: Path, shown: str, limit: int) -> tuple[str, ast.Module]:
    """Read and parse a source file of at most `limit` bytes."""
    with file.open("rb") as stream:
        data = stream.read(limit + 1)
    if len(data) > limit:
        raise ScriptError(
            f"{shown}: a script with its modules has at most {SOURCE_BYTES_MAX} bytes of source"
        )
    try:
        text = importlib.util.decode_source(data)
    except (SyntaxError, UnicodeDecodeError):
        raise ScriptError(
            f"{shown} is in an unknown encoding: save it as UTF-8, or name its encoding"
        ) from None
    try:
        tree = parse_quietly(text)
    except SyntaxError as error:
        location = f", line {error.lineno}" if error.lineno else ""
        raise ScriptError(f"{shown}{location}: {error.msg}: correct the script") from None
    except (ValueError, RecursionError, MemoryError) as error:
        reason = "nested too deeply" if not isinstance(error, ValueError) else str(error)
        raise ScriptError(f"{shown} is not Python source: {reason}") from None
    for risk in risks_of(tree):
        risk.warn(shown)
    return text, tree


def _find_sibling(folder: Path, name: str) -> Path | None:
    """Find a module's file, or the folder of a namespace package."""
    location = folder.joinpath(*name.split("."))
    for file in (location / "__init__.py", location.with_name(location.name + ".py")):
        if file.is_file():
            return file
    # A folder named like a package of the standard library or of the runtime must not hide it.
    return location if location.is_dir() and name.partition(".")[0] not in sys.stdlib_module_names else None


def _imports(tree: ast.Module, package: str) -> list[str]:
    """Return the full name of every possible module that `tree` imports, at any depth."""
    names = []
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            names += [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            parents = package.split(".") if package else []
            above = parents[: len(parents) - node.level + 1] if node.level else []
            base = ".".join([*above, *([node.module] if node.module else [])])
            if base:
                names += [base, *(f"{base}.{alias.name}" for alias in node.names if alias.name != "*")]
    return names


def _bound(body: Sequence[ast.stmt]) -> Iterator[str]:
    """Yield the names that statements bind, also in conditions and loops. ``*`` marks a wildcard import."""
    for statement in body:
        match statement:
            case ast.FunctionDef(name=name) | ast.ClassDef(name=name):
                yield name
            case ast.AsyncFunctionDef(name=name):
                yield from (name, f"async {name}")
            case ast.Import(names=names) | ast.ImportFrom(names=names):
                yield from (alias.asname or alias.name.partition(".")[0] for alias in names)
            case _:
                for node in ast.iter_child_nodes(statement):
                    if isinstance(node, ast.expr):
                        yield from (inner.id for inner in ast.walk(node) if isinstance(inner, ast.Name))
                    elif isinstance(node, ast.stmt):
                        yield from _bound([node])
                    else:
                        inside = [
                            child for child in ast.iter_child_nodes(node) if isinstance(child, ast.stmt)
                        ]
                        yield from _bound(inside)


def helper_steps(
    first: int, function: Callable[..., None], file: str, *arguments: object
) -> tuple[container.Step, ...]:
    """Return the steps that call a helper in the sandbox, numbered from `first`."""
    lines, line = inspect.getsourcelines(function)
    name = function.__name__
    return (
        (container.MODULE, "noria_calls", "<noria>"),
        (container.FUNCTION, first, name, name, name, file, line, "".join(lines), (), ()),
        (container.CALL, encode_with_refs((StepRef(first + 1), arguments, {}))),
    )


def _runner(target: tuple[object, ...], allows_nan: bool) -> tuple[container.Step, ...]:
    """Return the four steps that give ``partial(script_guest.call, *target)``, from its source."""
    line = script_guest.call.__code__.co_firstlineno
    text = _RUNNER.replace("allow_nan=False", f"allow_nan={allows_nan}")
    return (
        (container.IMPORT, "functools", "partial"),
        (container.MODULE, _HOME, "<noria>"),
        (container.FUNCTION, 1, "call", "call", "call", "<noria>", line, text, (), ()),
        (container.CALL, encode_with_refs((StepRef(0), (StepRef(2), *target), {}), "arguments")),
    )


def _compiled_runner(
    target: tuple[object, ...], allows_nan: bool, is_science: bool
) -> tuple[container.Step, ...]:
    """Return four steps that give the same as `_runner`, from bytecode."""
    program = executing(_HOME, "script_guest")
    if allows_nan:
        program += assigning(_HOME, "ALLOWS_NAN", pickle.NEWTRUE)
    if is_science:
        program += storing("script_results_guest")
    # The pickle's value is `partial(partial, call)`, which saves the step that would import `partial`.
    program += b"cfunctools\npartial\n(cfunctools\npartial\nc%b\ncall\ntR" % _HOME.encode()
    binding = encode_with_refs((StepRef(2), target, {}), "arguments")
    return *module_steps(0, _HOME, program), (container.CALL, binding)
