"""`noria` exports the documented names, and examples and documents import nothing else from it."""

import ast
import functools
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path

import pytest

import noria
from tests.documents import DOCUMENTS, REPOSITORY, read

PYTHON_BLOCK = re.compile(r"^ *```py\w*\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
IMPORT = re.compile(r"^ *(?:from noria\b\S* import (?:\([^)]*\)|.*)|import .*\bnoria\b.*)", re.MULTILINE)
INTERNAL_MEMBERS = {
    "Executor.streams",
    "JobHandle.connection",
    "NetworkFuture.conclude",
    "NetworkFuture.decoder",
    "Receipt.leaf",
}
"""These have no underscore only because Noria's other packages use them. Their results are not exported."""


def private_imports(code: str) -> list[str]:
    """Return what the code imports from `noria` or reads from it, unless it is public."""
    found = []
    for statement in IMPORT.findall(code):
        [node] = ast.parse(statement.strip()).body
        prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
        found += [prefix + alias.name for alias in node.names]
    if "noria" in found or "noria.joblib" in found:
        found += re.findall(r"(?<![\w\"'./])noria\.\w+", code)
    public = {"noria", "noria.joblib", *(f"noria.{name}" for name in noria.__all__)}
    return [name for name in found if name.partition(".")[0] == "noria" and name not in public]


def definition(module: str, name: str) -> tuple[str, ast.stmt] | None:
    """Follow imports to one of Noria's classes or functions, and return its module and its syntax.

    This reads the source, because annotations may name classes that only type checkers import.
    """
    for node in statements(module):
        if isinstance(node, ast.ClassDef | ast.FunctionDef) and node.name == name:
            return module, node
        if isinstance(node, ast.ImportFrom):
            for alias in node.names:
                if (alias.asname or alias.name) == name.partition(".")[0]:
                    if "." in name:
                        return definition(f"{node.module}.{alias.name}", name.partition(".")[2])
                    return definition(node.module, alias.name)
    return None


@functools.cache
def statements(module: str) -> list[ast.stmt]:
    """Return the top-level statements of one of Noria's modules, including those under an ``if``."""
    path = REPOSITORY.joinpath("src", *module.split("."))
    files = [path / "__init__.pyi", path / "__init__.py", path.with_suffix(".pyi"), path.with_suffix(".py")]
    body = next((ast.parse(read(file)).body for file in files if file.is_file()), [])
    return [inner for node in body for inner in (node.body if isinstance(node, ast.If) else [node])]


def classes_in(module: str, annotation: ast.expr) -> list[tuple[str, ast.ClassDef]]:
    """Return Noria's classes among the names in an annotation."""
    found = [definition(module, name) for name in re.findall(r"[\w.]+", ast.unparse(annotation))]
    return [each for each in found if each and isinstance(each[1], ast.ClassDef)]


def returned_classes(module: str, node: ast.stmt, owner: str = "") -> Iterator[tuple[str, str, str]]:
    """Yield each public function, method or property with the module and name of a class that it returns."""
    if isinstance(node, ast.ClassDef):
        for member in node.body:
            yield from returned_classes(module, member, f"{node.name}.")
        for base in node.bases:
            for home, parent in classes_in(module, base):
                yield from returned_classes(home, parent)
    elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and not node.name.startswith("_"):
        for home, kind in classes_in(module, node.returns):
            yield owner + node.name, home, kind.name


def test_every_returned_class_is_public() -> None:
    public = [found for name in noria.__all__ if (found := definition("noria", name))]
    exported = {(module, node.name) for module, node in public}
    returned = {each for module, node in public for each in returned_classes(module, node)}
    assert ("Executor.stats", "noria.market.requester.status", "JobView") in returned
    assert ("ChildChain.leave", "noria.childchain.client.leaving", "Departure") in returned
    assert {member for member, module, name in returned if (module, name) not in exported} == INTERNAL_MEMBERS


def test_each_public_name_resolves_and_has_a_docstring() -> None:
    names: dict[str, object] = {}
    exec("from noria import *", names)
    assert [name for name in noria.__all__ if names[name].__name__ != name or not names[name].__doc__] == []
    assert set(noria.__all__) <= set(dir(noria))
    assert not hasattr(noria, "Nothing")


def test_one_class_catches_every_public_error() -> None:
    classes = [value for name in noria.__all__ if isinstance(value := getattr(noria, name), type)]
    errors = [kind for kind in classes if issubclass(kind, Exception) and not issubclass(kind, Warning)]
    assert len(errors) > 50
    assert [kind for kind in errors if not issubclass(kind, noria.Error)] == []


def test_every_warning_is_public() -> None:
    sources = [path for path in Path(noria.__file__).parent.rglob("*.py") if "guest" not in str(path)]
    warning = re.compile(r"\nclass (\w+)\((?:\w+, )?\w*Warning\)")
    warnings = {name for path in sources for name in warning.findall(read(path))}
    assert len(warnings) > 10
    assert warnings <= set(noria.__all__)


def test_the_import_loads_no_package_and_a_listing_neither() -> None:
    code = "import sys, noria; dir(noria); print(*sorted(m for m in sys.modules if m.startswith('noria')))"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60)
    assert done.stdout.split() == ["noria"], done.stderr


def test_the_examples_import_only_public_names() -> None:
    # A cheating miner replaces parts of a node, which no public name allows.
    cheats = ("cheating.py", "cheat.py")
    programs = [path for path in (REPOSITORY / "examples").rglob("*.py") if path.name not in cheats]
    assert len(programs) > 15
    assert {path: found for path in programs if (found := private_imports(read(path)))} == {}


def test_the_documents_import_only_public_names() -> None:
    blocks = [(path, block) for path in DOCUMENTS for block in PYTHON_BLOCK.findall(read(path))]
    assert len(blocks) > 10
    assert [(path, found) for path, block in blocks if (found := private_imports(block))] == []


@pytest.mark.parametrize(
    ("code", "found"),
    [
        ("from noria import Executor, JobError\nimport noria.joblib  # registers", []),
        ("from noria import (\n    Executor,\n    work,\n)", ["noria.work"]),
        ("from noria.client.errors import OutOfFuel", ["noria.client.errors.OutOfFuel"]),
        ("import os, noria.cli as commands", ["noria.cli"]),
        ("import noria\nnoria.Executor(noria._core)", ["noria._core"]),
    ],
)
def test_a_private_import_is_noticed(code: str, found: list[str]) -> None:
    assert private_imports(textwrap.indent(code, "    ")) == found
