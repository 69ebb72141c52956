"""Finds the installed packages that an application needs."""

from __future__ import annotations

import ast
import os
import re
import sys
import sysconfig
import warnings
from collections.abc import Iterator, Mapping
from contextlib import suppress
from importlib import metadata
from importlib.machinery import PathFinder
from pathlib import Path
from typing import Final

from packaging.requirements import Requirement
from packaging.version import InvalidVersion, Version

from noria.functions.capture.packages import package_files
from noria.hosting.adapter.stand_ins import STUBS
from noria.hosting.client.declared import declared
from noria.hosting.version import CannotHost
from noria.work.distributions import COMPILED, applies, declared_by, normalised, parse_all, required

LIBRARY: Final = ("dbm", "socketserver", "wsgiref")
"""The parts of Python's library that frameworks need and the runtime lacks."""
COMPANIONS: Final = {"starlette": ("itsdangerous", "jinja2", "python_multipart"), "flask": ("asgiref",)}
"""Optional requirements, which an application uses without importing them."""
WITH_FALLBACK: Final = ("markupsafe", "msgpack", "pyyaml", "simplejson", "sqlalchemy", "wrapt")
"""These work without their compiled modules, which have no Python file of the same name."""
SOURCES: Final = (".c", ".h", ".po", ".pxd", ".pyx")
TESTS: Final = re.compile(r"(^|/)(tests?/|(tests|test_\w*|conftest)\.py$)")
NEWEST: Final = {"fastapi": [0, 118], "pydantic": [1, 10]}
NATIVE: Final = "in a group, use `noria deploy --native -- COMMAND`"
FASTAPI: Final = (
    "current FastAPI and Pydantic 2 need the compiled package pydantic-core, which the sandbox cannot run; "
    f"{NATIVE}, or install the versions that work: pip install fastapi==0.118.3 pydantic==1.10.27"
)


def imports(source: bytes) -> Iterator[tuple[str, bool]]:
    """Yield the top-level names that a file imports, and whether it can do without each."""
    try:
        with warnings.catch_warnings(action="ignore"):
            tree = ast.parse(source)
    except (SyntaxError, ValueError, RecursionError):
        # The runtime's Python may be newer than this one. The start-up reports a real error.
        yield from ((name.decode(), True) for name in re.findall(rb"(?m)^\s*(?:from|import) (\w+)", source))
        return
    pending: list[tuple[ast.AST, bool]] = [(tree, False)]
    while pending:
        node, is_optional = pending.pop()
        if isinstance(node, ast.Import):
            yield from ((alias.name.partition(".")[0], is_optional) for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            yield node.module.partition(".")[0], is_optional
        elif isinstance(node, ast.Assign) and re.search("APPS|MIDDLEWARE", ast.unparse(node.targets[0])):
            yield from ((name, True) for name in re.findall(r"'(\w+)[.']", ast.unparse(node.value)))
        is_optional |= isinstance(node, ast.If) or bool(getattr(node, "handlers", None))
        pending += [(child, is_optional) for child in ast.iter_child_nodes(node)]


def requirements(folder: Path, own: Mapping[str, bytes]) -> tuple[dict[str, bytes], list[str]]:
    """Return the files for the import path, and a line about them for the owner.

    They are what the files `own` import and what `folder` declares, with their requirements. The folder's
    virtual environment comes first, then the active one, then Noria's own.

    Raises
    ------
    CannotHost
        If the application imports a compiled package.
    """
    environments = [*sorted(file.parent.absolute() for file in folder.glob("*/pyvenv.cfg"))]
    environments += map(Path, filter(None, map(os.environ.get, ("VIRTUAL_ENV", "CONDA_PREFIX"))))
    path = [str(site) for each in environments for site in each.glob("lib/python3*/site-packages")] + sys.path
    installed = {normalised(each.name or ""): each for each in reversed([*metadata.distributions(path=path)])}
    tops = {name: _top_levels(each) for name, each in installed.items()}
    local = {name.partition("/")[0].removesuffix(".py") for name in own if name.endswith(".py")}
    listed = declared(folder)
    provided = {*map(normalised, STUBS), "noria"}
    missing = {
        requirement.name
        for requirement in listed.requirements
        if normalised(requirement.name) not in (*installed, *provided) and applies(requirement, (), [{}])
    }
    imported: list[str] = []
    needed: dict[str, str] = {}
    for file in (file for file in own if file.endswith(".py") and not TESTS.search(file)):
        for top, is_optional in imports(own[file]):
            owners = [name for name in tops if top in tops[name] and top not in local]
            imported += owners
            needed |= dict.fromkeys(() if is_optional else owners, file)
    files = _read(_files(LIBRARY, [sysconfig.get_path("stdlib")]))
    sent: set[str] = set()
    left_out: set[str] = set()

    def visit(requirement: Requirement) -> list[Requirement]:
        name = normalised(requirement.name)
        if name in provided or name not in installed:
            return []
        each = installed[name]
        is_new = name in NEWEST and [*map(int, re.findall(r"\d+", each.version)[:2])] > NEWEST[name]
        if is_new and needed.keys() & NEWEST:
            raise CannotHost(FASTAPI)
        found = _files(tops[name], [str(each.locate_file(""))])
        twins = (re.sub(r"\.[^/]*$", ".py", file) for file in found if file.endswith(COMPILED))
        if name not in WITH_FALLBACK and any(twin not in found and "__mypyc" not in twin for twin in twins):
            reason = f"{each.name} is a compiled package, which the sandbox cannot run; {NATIVE}"
            if name in needed:
                raise CannotHost(f"{reason}, or replace it with a pure Python one in {needed[name]}")
            for top in tops[name]:
                files[f"{top}.py"] = f"raise ModuleNotFoundError({reason!r}, name={top!r})".encode()
            left_out.add(each.name)
            return []
        text = f"Metadata-Version: 2.1\nName: {each.name}\nVersion: {each.version}\n"
        files.update(_read(found))
        about = f"{name.replace('-', '_')}-{each.version}.dist-info"
        files[f"{about}/METADATA"] = text.encode()
        if entry_points := each.read_text("entry_points.txt"):
            files[f"{about}/entry_points.txt"] = entry_points.encode()
        sent.add(f"{each.name} {each.version}")
        return parse_all(COMPANIONS.get(name, ())) + declared_by(each)

    required([*listed.requirements, *parse_all(imported)], visit)
    lines = {
        "packages": sent,
        "left out, because they are compiled": left_out,
        "not installed": missing,
        "warning: the installed versions are sent, and differ from the declared ones": unmet(
            listed.requirements, {name: installed[name] for name in installed.keys() - provided}
        ),
        "lines that name no package and no readable file": set(listed.unread),
    }
    return mended(files), [
        f"{label}: {', '.join(sorted(names, key=str.lower))}" for label, names in lines.items() if names
    ]


def unmet(listed: list[Requirement], installed: Mapping[str, metadata.Distribution]) -> set[str]:
    """Describe the requirements whose installed versions are not the declared ones."""
    found = set()
    for requirement in listed:
        each = installed.get(normalised(requirement.name))
        if each is None or not applies(requirement, (), [{}]):
            continue
        with suppress(InvalidVersion):
            if not requirement.specifier.contains(Version(each.version), prereleases=True):
                found.add(f"{each.name} {each.version} (not {requirement.specifier})")
    return found


def _top_levels(distribution: metadata.Distribution) -> set[str]:
    names = re.findall(r"(?m)^(\w+)(?:/.*|\..*)?\.(?:py|so),", distribution.read_text("RECORD") or "")
    return {*(names or (distribution.read_text("top_level.txt") or "").split())} - {"tests"}


def _files(names: set[str] | tuple[str, ...], path: list[str]) -> dict[str, Path]:
    specs = filter(None, (PathFinder.find_spec(name, path) for name in names))
    return {name: file for spec in specs for name, file in package_files(spec).items()}


def _read(files: dict[str, Path]) -> dict[str, bytes]:
    return {name: file.read_bytes() for name, file in files.items() if not name.endswith(COMPILED + SOURCES)}


# Mends packages that are older than the hosts' Python, because applications pin such versions.
#
# Each edit is what a later release of the package does. It changes nothing in a file that lacks its text.


EDITS: Final = (
    (
        "django/template/context.py",
        b"duplicate = copy(super())",
        b"duplicate = object.__new__(type(self)); vars(duplicate).update(vars(self))",
    ),
    (
        "sqlalchemy/util/langhelpers.py",
        b"remaining = set(cls.__dict__).difference(",
        b"remaining = {name for name in cls.__dict__ if name[:2] + name[-2:] != '____'}.difference(",
    ),
    (
        "sqlalchemy/util/langhelpers.py",
        b"for k, v in dict_.items():\n            if isinstance(v, int):",
        b"for k, v in dict_.items():\n            if isinstance(v, int) and k != '__firstlineno__':",
    ),
    ("sqlalchemy/util/typing.py", b"cast(Any, Union).__getitem__(types)", b"Union[types]"),
    (
        "typing_extensions.py",
        b"\nno_type_check_decorator = typing.no_type_check_decorator",
        b"\nno_type_check_decorator = getattr(typing, 'no_type_check_decorator', None)",
    ),
)


def mended(files: dict[str, bytes]) -> dict[str, bytes]:
    """Return the packages' files with the edits."""
    files = dict(files)
    for path, old, new in EDITS:
        if path in files:
            files[path] = files[path].replace(old, new)
    return files
