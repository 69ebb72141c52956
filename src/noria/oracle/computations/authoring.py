"""Makes a computation's document from a Python file, a WebAssembly command or a program. It runs none."""

from __future__ import annotations

import ast
import inspect
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from noria.functions.capture.versions import VersionReport, compare_unobserved
from noria.oracle.computations.adapter import _with_abi
from noria.oracle.sources.document import COMPUTATION_FORMAT, InvalidSource, SourceDocument, build_source
from noria.oracle.sources.file import read_bytes, read_text
from noria.oracle.terms import COMPUTATION_FUEL_MAX, DOCUMENT_BYTES_MAX
from noria.work.runtimes import SCIENCE, pinned
from noria.work.units.ids import ProgramId

DEFAULT_FUEL: Final = {SCIENCE: 5 * 10**9, "model": COMPUTATION_FUEL_MAX}
"""Other runtimes get 10**9. A default depends on no trial, so that a file always gives the same name."""
_TYPES: Final = {"int": "int256", "bool": "bool", "str": "string", "bytes": "bytes"}


def function_source(path: Path, name: str, settings: Mapping[str, object]) -> SourceDocument:
    """Return the source that holds a whole Python file and calls one function, or raise `InvalidSource`."""
    code = read_text(path)
    try:
        module = ast.parse(code)
    except (SyntaxError, ValueError, RecursionError, MemoryError) as error:
        raise InvalidSource(f"{path} is not valid Python: {error}") from None
    functions = {node.name: node for node in module.body if isinstance(node, ast.FunctionDef)}
    if name not in functions:
        raise InvalidSource(
            f"name a function at the top level of the file: write {path}:NAME with one of: "
            f"{', '.join(functions) or 'none'}"
        )
    fields: dict[str, object] = {"title": name, "runtime": _runtime(module, path), "function": name}
    VersionReport().add(compare_unobserved(code))
    if signature := _signature(functions[name]):
        takes, returns = signature
        code += f"\n\n{inspect.getsource(_with_abi)}\n\n"
        code += f"_entry = _with_abi({name}, {list(takes.values())}, {returns!r})\n"
        inputs = [f"{kind} {parameter}" for parameter, kind in takes.items()]
        fields |= {"function": "_entry", "inputs": inputs, "output": returns}
    return _source({**fields, **settings}, code.encode())


def module_source(path: Path, settings: Mapping[str, object]) -> SourceDocument:
    """Return the source that holds a WebAssembly command, or raise `InvalidSource`."""
    return _source({"title": path.stem, "runtime": "wasm", **settings}, read_bytes(path))


def program_source(program: ProgramId, settings: Mapping[str, object], *, is_model: bool) -> SourceDocument:
    """Return the source that names a program, or raise `InvalidSource`. A model's name is only local."""
    fields = {"runtime": "model", "max_tokens": 16} if is_model else {"runtime": "program"}
    title = f"{fields['runtime']} {program.hex()[:8]}"
    return _source({"title": title, "program": f"0x{program.hex()}", **fields, **settings}, b"")


def _source(fields: Mapping[str, object], code: bytes) -> SourceDocument:
    if len(code) > DOCUMENT_BYTES_MAX:
        raise InvalidSource(
            f"the code has {len(code):,} bytes, but a whole document has at most {DOCUMENT_BYTES_MAX:,}: "
            "remove unused code and data"
        )
    fuel = DEFAULT_FUEL.get(str(fields["runtime"]), 10**9)
    return build_source({"noria": COMPUTATION_FORMAT, "fuel": fuel, **fields}, code)


def _runtime(module: ast.Module, path: Path) -> str:
    runtime = "python"
    for line, name in _imports(module):
        if not name or (path.parent / f"{name}.py").exists() or (path.parent / name / "__init__.py").exists():
            raise InvalidSource(
                f"{path}, line {line}: a source holds only this file: copy the imported code into it"
            )
        if name in sys.stdlib_module_names:
            continue
        if name not in pinned(SCIENCE).packages:
            raise InvalidSource(
                f"{path}, line {line}: reporters do not have {name}: use the standard library, or a package "
                f"of {SCIENCE} such as numpy, scipy, pandas or sklearn. To call an API from your own "
                "machine, use `noria oracle gateway`"
            )
        runtime = SCIENCE
    return runtime


def _imports(node: ast.AST) -> Iterator[tuple[int, str]]:
    """Yield the line and the package of each import that can run. A relative import has no package."""
    if isinstance(node, ast.Import):
        yield from ((node.lineno, alias.name.partition(".")[0]) for alias in node.names)
    elif isinstance(node, ast.ImportFrom):
        yield node.lineno, "" if node.level else str(node.module).partition(".")[0]
    is_skipped = isinstance(node, ast.If) and ast.unparse(node.test) == "__name__ == '__main__'"
    for child in getattr(node, "orelse", ()) if is_skipped else ast.iter_child_nodes(node):
        if not isinstance(child, ast.expr):
            yield from _imports(child)


def _signature(function: ast.FunctionDef) -> tuple[dict[str, str], str] | None:
    """Return the ABI's types of the parameters and the result, or None for a function from bytes to bytes."""
    listed = function.args
    if listed.vararg or listed.kwarg or None in listed.kw_defaults:
        raise InvalidSource(f"{function.name} must take only positional parameters: remove those with *")
    parameters = [*listed.posonlyargs, *listed.args]
    annotations = [*(each.annotation for each in parameters), function.returns]
    if len(parameters) == 1 and all(each is None or _abi_type(each) == "bytes" for each in annotations):
        return None
    *takes, returns = kinds = [_abi_type(each) for each in annotations]
    names = [each.arg for each in parameters]
    if "" in kinds:
        raise InvalidSource(
            f"{function.name}: annotate {[*names, 'the result'][kinds.index('')]} as int, bool, str, bytes "
            "or a list[…] of them. Scale a float to an int, and return several numbers as a list[int]"
        )
    return dict(zip(names, takes, strict=True)), returns


def _abi_type(annotation: ast.expr | None) -> str:
    text = "" if annotation is None else ast.unparse(annotation).replace("'", "")
    suffix = ""
    text = text.replace("typing.List[", "List[")
    while text.startswith(("list[", "List[")) and text.endswith("]"):
        text = text[5:-1]
        suffix = suffix + "[]"
    return _TYPES[text] + suffix if text in _TYPES else ""
