"""Extract the exact source of one function.

`inspect.getsource` returns whole lines and follows decorators. This module returns only the function that a
code object was compiled from, with its line number. Defaults and decorators are removed, because the capture
sends their values.
"""

from __future__ import annotations

import ast
import linecache
import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any, Final

from noria.functions.capture.analysis.uses import Uses, uses_of
from noria.primitives.errors import Error
from noria.primitives.syntax import parse_quietly
from noria.work.guest.loader import ANNOTATIONS_AS_TEXT, find_code

PRIVATE: Final = re.compile(r"(?<!\w)__\w*[^\W_]_?(?!\w)")
"""A name that classes mangle: two leading underscores and at most one trailing one."""
MAX_CACHED: Final = 1 << 14

Def = ast.FunctionDef | ast.AsyncFunctionDef


class SourceMissing(Error):
    """A function's source is unavailable or does not match its code."""

    def __init__(self, reason: str, remedy: str) -> None:
        super().__init__(reason, remedy)
        self.reason = reason
        self.remedy = remedy


@dataclass(frozen=True, slots=True)
class FunctionSource:
    """The source of one function, ready to be compiled elsewhere."""

    text: str
    line: int
    """Line at which `text` begins in its file."""
    code_name: str
    uses: Uses = field(compare=False)


@dataclass(frozen=True, slots=True)
class _ParsedFile:
    """A source file or a notebook's cell, with its functions indexed by their first lines."""

    text: str
    data: bytes
    starts: tuple[int, ...]
    """The offset of each line in `data`. The syntax tree counts columns in bytes."""
    functions: dict[tuple[int, str], list[Def]] = field(default_factory=dict)
    lambdas: dict[int, list[ast.Lambda]] = field(default_factory=dict)
    owners: dict[ast.AST, str] = field(default_factory=dict)
    """The innermost class around each function, which determines name mangling."""
    imports: dict[str, tuple[str, str]] = field(default_factory=dict)
    codes: dict[tuple[int, str], list[CodeType]] = field(default_factory=dict)

    def offset(self, line: int, column: int) -> int:
        return self.starts[line - 1] + column


_files: dict[str, _ParsedFile] = {}
_sources: dict[int, tuple[CodeType, FunctionSource]] = {}


def function_source(function: FunctionType) -> FunctionSource:
    """Return the source of a function.

    Raises
    ------
    SourceMissing
        If the source is unavailable, ambiguous, or has changed since it was loaded.
    """
    code = function.__code__
    known = _sources.get(id(code))
    if known is not None and known[0] is code:
        return known[1]
    try:
        piece = _extract_source(code, function.__globals__)
    except SourceMissing:
        # The file may have been edited and its module loaded again since it was last read.
        linecache.checkcache(code.co_filename)
        piece = _extract_source(code, function.__globals__)
    if len(_sources) >= MAX_CACHED:
        _sources.clear()
    _sources[id(code)] = (code, piece)
    return piece


def imported_names(filename: str, module_globals: dict[str, object]) -> dict[str, tuple[str, str]]:
    """Map each name that a top-level ``from`` import binds to its (module, attribute)."""
    file = _read(filename, module_globals)
    return file.imports if file else {}


def _read(filename: str, module_globals: dict[str, object]) -> _ParsedFile | None:
    lines = linecache.getlines(filename, module_globals)
    if not lines:
        return None
    text = "".join(lines)
    known = _files.get(filename)
    if known is not None and known.text == text:
        return known
    file = _parse(text)
    if file is not None:
        if len(_files) >= MAX_CACHED:
            _files.clear()
        _files[filename] = file
    return file


def _parse(text: str) -> _ParsedFile | None:
    try:
        tree = parse_quietly(text)
    except (SyntaxError, ValueError):
        return None
    data = text.encode("utf-8", "surrogatepass")
    starts = [0]
    for line in data.split(b"\n"):
        starts.append(starts[-1] + len(line) + 1)
    file = _ParsedFile(text, data, tuple(starts))
    waiting: list[tuple[ast.AST, str]] = [(tree, "")]
    while waiting:
        node, owner = waiting.pop()
        if isinstance(node, Def):
            first = min([node.lineno, *(decorator.lineno for decorator in node.decorator_list)])
            file.functions.setdefault((first, node.name), []).append(node)
            file.owners[node] = owner
        elif isinstance(node, ast.Lambda):
            file.lambdas.setdefault(node.lineno, []).append(node)
            file.owners[node] = owner
        elif isinstance(node, ast.ClassDef):
            waiting += [(statement, node.name) for statement in node.body]
            waiting += [(outside, owner) for outside in (*node.decorator_list, *node.bases, *node.keywords)]
            continue
        waiting += [(child, owner) for child in ast.iter_child_nodes(node)]
    for statement in _top_level(tree.body):
        if isinstance(statement, ast.ImportFrom) and not statement.level and statement.module:
            for alias in statement.names:
                file.imports[alias.asname or alias.name] = (statement.module, alias.name)
    return file


def _top_level(body: list[ast.stmt]) -> Iterator[ast.stmt]:
    """Yield the module-level statements, including those under ``if``, ``try`` and ``with``."""
    for statement in body:
        yield statement
        if isinstance(statement, ast.If | ast.Try | ast.With):
            yield from _top_level(statement.body)
            yield from _top_level(getattr(statement, "orelse", []))
            for handler in getattr(statement, "handlers", []):
                yield from _top_level(handler.body)


def _extract_source(code: CodeType, module_globals: dict[str, Any]) -> FunctionSource:
    file = _read(code.co_filename, module_globals)
    if file is None:
        file = next((one for one in _magic_cells(module_globals) if _holds(one, code)), None)
    if file is None:
        raise SourceMissing(
            "its source is neither in a file nor in a notebook (made by exec, eval or a magic, or typed at a "
            "prompt)",
            "define it in a file or in a cell without magics",
        )
    code = _moved(code, file)
    node = _find(code, file)
    text, line = _text(code, node, file)
    sent: CodeType | None = find_code(_compile(text, ANNOTATIONS_AS_TEXT), code.co_name)
    assert sent is not None, "the text of a function holds the function"
    # pytest rewrites assertions on import and leaves this name in the module.
    rewritten = "@pytest_ar" in module_globals and any(isinstance(one, ast.Assert) for one in ast.walk(node))
    if not rewritten:
        if not _holds(file, code):
            raise SourceMissing(
                "its source is not the code in memory: the file was changed after it was loaded",
                "load the module again",
            )
        if not set(sent.co_names) <= set(code.co_names):
            raise SourceMissing("its source depends on the enclosing scope", "define it at top level")
    return FunctionSource(text, line, code.co_name, uses_of(node, sent))


def _magic_cells(module_globals: dict[str, Any]) -> Iterator[_ParsedFile]:
    """Yield the bodies of IPython magics such as ``%%time``, which `linecache` does not have."""
    history = module_globals.get("In")
    if "get_ipython" not in module_globals or not isinstance(history, list):
        return
    frame = sys._getframe()
    while frame.f_back is not None:
        frame = frame.f_back
        running = frame.f_locals.get("expr") if "IPython" in frame.f_code.co_filename else None
        file = _parse(running) if isinstance(running, str) else None
        if file is not None:
            yield file
    for text in reversed(history):
        if not isinstance(text, str) or "_magic(" not in text:
            continue
        for node in ast.walk(parse_quietly(text)):
            if isinstance(node, ast.Call) and node.args and isinstance(node.args[-1], ast.Constant):
                file = _parse(node.args[-1].value) if isinstance(node.args[-1].value, str) else None
                if file is not None:
                    yield file


@lru_cache(maxsize=MAX_CACHED)
def base_name(file: str) -> str:
    """Return a file's name without its folders. To parse the path at each submit would be slow."""
    return Path(file).name


def cell_name(file: str) -> str:
    """Return the name under which a notebook shows a cell, such as ``In[6]``; nothing for other files."""
    ipython = sys.modules.get("IPython.core.getipython")
    shell = ipython and ipython.get_ipython()
    found = shell and getattr(shell.compile, "format_code_name", lambda _: None)(file)
    return str(found[1]) if found else ""


def _holds(file: _ParsedFile, code: CodeType) -> bool:
    """Whether a file contains the source of `code`."""
    # Notebook cells may use top-level `await`. The flag does not affect functions.
    flags = code.co_flags & ANNOTATIONS_AS_TEXT | ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
    if not file.codes:
        for one in _nested(_compile(file.text, flags)):
            file.codes.setdefault((one.co_firstlineno, one.co_name), []).append(one)
    if any(_same(code, one) for one in file.codes.get((code.co_firstlineno, code.co_name), [])):
        return True
    # IPython compiles each statement alone, and a call on a name compiles differently beside its import.
    for statement in parse_quietly(file.text).body:
        if (statement.end_lineno or 0) >= code.co_firstlineno:
            for one in _nested(_compile(ast.Module([statement], []), flags)):
                if (one.co_firstlineno, one.co_name) == (code.co_firstlineno, code.co_name) and _same(
                    code, one
                ):
                    return True
        if statement.lineno > code.co_firstlineno:
            break
    return False


def _nested(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _nested(constant)


def _moved(code: CodeType, file: _ParsedFile) -> CodeType:
    """Give code the line at which its unchanged source is now, after an edit or IPython's autoreload."""
    if not _holds(file, code):
        for line, name in sorted(file.functions):
            if name == code.co_name and _holds(file, moved := code.replace(co_firstlineno=line)):
                return moved
    return code


def _find(code: CodeType, file: _ParsedFile) -> Def | ast.Lambda:
    changed = SourceMissing(
        f"line {code.co_firstlineno} does not define it: the file was changed after it was loaded",
        "load the module again",
    )
    if code.co_name != "<lambda>":
        nodes = file.functions.get((code.co_firstlineno, code.co_name), [])
        if len(nodes) != 1:
            raise changed
        return nodes[0]
    lambdas = file.lambdas.get(code.co_firstlineno, [])
    if not lambdas:
        raise changed
    matching = [node for node in lambdas if is_lambda_of(code, node)]
    if len(lambdas) == 1:
        return lambdas[0]
    if len(matching) != 1:
        raise SourceMissing("several lambdas begin on its line", "give each lambda its own line, or use def")
    return matching[0]


def is_lambda_of(code: CodeType, node: ast.AST) -> bool:
    """Return whether a node is a lambda whose body has the position of one of the code's instructions."""
    if not isinstance(node, ast.Lambda):
        return False
    body = node.body
    return (body.lineno, body.end_lineno, body.col_offset, body.end_col_offset) in code.co_positions()


def _without_defaults(node: Def | ast.Lambda, file: _ParsedFile, start: int, end: int) -> str:
    """Return the source of `node` with every default replaced by ``None``, preserving line numbers."""
    pieces: list[bytes] = []
    place = start
    defaults = [*node.args.defaults, *(default for default in node.args.kw_defaults if default is not None)]
    for default in sorted(defaults, key=lambda default: (default.lineno, default.col_offset)):
        first = file.offset(default.lineno, default.col_offset)
        last = file.offset(default.end_lineno or 0, default.end_col_offset or 0)
        pieces += [file.data[place:first], b"None", b"\n" * file.data.count(b"\n", first, last)]
        place = last
    pieces.append(file.data[place:end])
    return b"".join(pieces).decode("utf-8", "surrogatepass")


def _text(code: CodeType, node: Def | ast.Lambda, file: _ParsedFile) -> tuple[str, int]:
    """Return source that compiles on its own, and its first line number.

    A wrapper function provides the closure variables, and a wrapper class the name mangling.
    """
    is_lambda = isinstance(node, ast.Lambda)
    start = file.offset(node.lineno, node.col_offset if is_lambda else 0)
    end = file.offset(node.end_lineno or 0, node.end_col_offset or 0)
    rest = file.data[end : file.starts[node.end_lineno or 0] - 1]
    if not is_lambda and rest.strip()[:1] == b"#":
        end += len(rest)  # tracebacks show whole lines
    text = _without_defaults(node, file, start, end)
    text = f"({text})\n" if is_lambda else f"{text}\n"
    indent = "" if is_lambda else text[: node.col_offset]
    free = list(code.co_freevars)
    around: list[str] = []
    owner = file.owners[node]
    if owner and PRIVATE.search(text):
        owner = f"_{owner}"
        while owner == code.co_name:
            owner = f"_{owner}"
        around.append(f"class {owner}:")
        if "__class__" in free:
            free.remove("__class__")
    if free:
        inner = [f"{indent[:1] or ' '}{one}" for one in around]
        around = [f"def __noria_around__({', '.join(free)}):", *inner]
    elif indent and not around:
        around.append("if 1:")
    if is_lambda and around:
        text = f"{around.pop()} {text}"  # what follows a colon needs no line of its own
    elif around and not indent:
        text = f" {text}"
    lines = _spare_lines(file, node.lineno, len(around))
    for header, line, following in zip(around[::-1], lines, [node.lineno, *lines], strict=False):
        text = header + "\n" * (following - line) + text
    return text, min([node.lineno, *lines])


def _spare_lines(file: _ParsedFile, line: int, count: int) -> list[int]:
    """Return `count` lines above `line`, nearest first, that tracebacks never show and wrappers can use."""
    spare: list[int] = []
    for above in range(line - 1, max(line - 1000, 0), -1):
        if len(spare) < count:
            held = file.data[file.starts[above - 1] : file.starts[above]].strip()
            if not held or held[:1] in b"#@" or held.startswith((b"class ", b"def ")):
                spare.append(above)
    return spare if len(spare) == count else [max(line - one, 1) for one in range(1, count + 1)]


def _compile(text: str | ast.Module, flags: int) -> Any:
    try:
        return compile(text, "<piece>", "exec", flags=flags, dont_inherit=True)
    except (SyntaxError, ValueError) as error:
        raise SourceMissing(
            f"its source does not compile on its own: {error}", "define it with def at top level"
        ) from None


def _same(one: CodeType, other: CodeType) -> bool:
    """Whether two code objects are equivalent, ignoring their locations."""
    if (one.co_code, one.co_names, one.co_varnames, one.co_freevars) != (
        other.co_code,
        other.co_names,
        other.co_varnames,
        other.co_freevars,
    ) or len(one.co_consts) != len(other.co_consts):
        return False
    for mine, its in zip(one.co_consts, other.co_consts, strict=True):
        if isinstance(mine, CodeType) and isinstance(its, CodeType):
            if not _same(mine, its):
                return False
        # `repr` distinguishes 0.0 from -0.0. Frozensets are compared by equality, because their order varies.
        elif type(mine) is not type(its) or (
            mine != its if isinstance(mine, frozenset) else repr(mine) != repr(its)
        ):
            return False
    return True
