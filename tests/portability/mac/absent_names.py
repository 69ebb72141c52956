"""The names of the standard library that Linux has and macOS lacks, according to mypy's copy of typeshed."""

import ast
import sys
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from types import SimpleNamespace

MODULES = ("os", "posix", "time", "select", "socket", "_socket", "signal", "resource", "fcntl", "mmap")


@cache
def absent_on_macos() -> dict[str, list[str]]:
    stubs = Path(find_spec("mypy").origin).parent / "typeshed" / "stdlib"
    absent = {}
    for module in MODULES:
        file = stubs / module / "__init__.pyi" if (stubs / module).is_dir() else stubs / f"{module}.pyi"
        body = ast.parse(file.read_text()).body
        absent[module] = sorted(set(_names(body, "linux")) - set(_names(body, "darwin")))
    return absent


def _names(body, platform):
    system = SimpleNamespace(platform=platform, version_info=sys.version_info)
    for statement in body:
        match statement:
            case ast.If():
                holds = eval(ast.unparse(statement.test), {"sys": system})
                yield from _names(statement.body if holds else statement.orelse, platform)
            case ast.FunctionDef(name=name) | ast.ClassDef(name=name) | ast.AnnAssign(ast.Name(name)):
                yield name
            case ast.Assign(targets=[ast.Name(name)]):
                yield name
            case ast.ImportFrom(names=aliases):
                yield from (alias.asname for alias in aliases if alias.asname)
