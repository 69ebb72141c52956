"""A comparison case: a small user module, one call and its expected result."""

import ast
import contextlib
import importlib
import linecache
import re
import sys
import traceback
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from types import ModuleType
from typing import Any

from noria.functions.results.decode import RemoteTraceback
from noria.work.guest.kinds import UnencodableValue
from tests.functions.comparison.description import Description, described


@dataclass(frozen=True, slots=True)
class Case:
    """A call that runs both natively and in the sandbox.

    Parameters
    ----------
    title
        The feature that the module exercises.
    call
        An expression that calls a function of the module.
    want
        An expression for the expected result.
    source
        The module's source code.
    look
        An expression over ``result`` or ``error``, which is compared with `want`.
    refusable
        Whether a refusal with a reason and a remedy also passes.
    is_partial
        Whether to compare only `look`, because other parts cannot be sent.
    others
        The source of other modules that it imports, by name.
    """

    title: str
    call: str
    want: str
    source: str
    look: str = "result"
    refusable: bool = False
    is_partial: bool = False
    others: dict[str, str] = field(default_factory=dict)

    @property
    def name(self) -> str:
        """A module name."""
        return "case_" + re.sub(r"\W+", "_", self.title.lower()).strip("_")


@dataclass(frozen=True, slots=True)
class Outcome:
    """How a call ended: with a result or an exception."""

    result: Any = None
    error: Exception | None = None

    def is_refused(self, allowed: bool) -> bool:
        """Whether the call was refused. A refusal must give a reason and a remedy."""
        if not isinstance(self.error, UnencodableValue):
            return False
        assert allowed, str(self.error)
        assert self.error.reason
        assert self.error.remedy
        return True

    @property
    def description(self) -> Description:
        """The observable state of the outcome, ignoring object identity."""
        if self.error is not None:
            return "raised", described(self.error, identity=False)
        return described(self.result, identity=False)

    @property
    def frames(self) -> list[tuple[int, str, str]]:
        """Line number, function and line of each frame of the user's files in an exception's traceback."""
        if self.error is None or isinstance(self.error, ExceptionGroup):
            return []
        if isinstance(self.error.__cause__, RemoteTraceback):
            last = str(self.error.__cause__).rpartition("Traceback (most recent call last)")[2]
            found = re.findall(r'File "(?:case_|generated_|<cell).*", line (\d+), in (.+)\n +(.*)', last)
            return [(int(line), name, text) for line, name, text in found]
        return [
            (frame.lineno or 0, frame.name, frame.line or "")
            for frame in traceback.extract_tb(self.error.__traceback__)
            if Path(frame.filename).name.startswith(("case_", "generated_", "<ipython-input"))
            and frame.filename != __file__
        ]

    def look(self, expression: str, names: dict[str, Any]) -> Any:
        """Evaluate an expression over ``result`` or ``error``."""
        bound = {"result": self.result} if self.error is None else {"error": self.error}
        return eval(expression, {**names, **bound})


def outcome_of(call: Callable[[], Any]) -> Outcome:
    """Run a call and return its outcome."""
    try:
        return Outcome(result=call())
    except Exception as error:
        return Outcome(error=error)


@contextlib.contextmanager
def importable(folder: Path, modules: dict[str, str]) -> Iterator[None]:
    """Write modules to files and make them importable within the block."""
    for name, source in modules.items():
        (folder / f"{name}.py").write_text(source, encoding="utf-8")
        sys.modules.pop(name, None)
    importlib.invalidate_caches()
    sys.path.insert(0, str(folder))
    try:
        yield
    finally:
        sys.path.remove(str(folder))


def load(name: str, source: str, folder: Path) -> ModuleType:
    """Import a module from a file, as a user does."""
    with importable(folder, {name: source}):
        return importlib.import_module(name)


def load_cells(name: str, source: str) -> ModuleType:
    """Run each statement as a notebook's cell: a file of its own that only `linecache` knows."""
    module = sys.modules[name] = ModuleType(name)
    for number, statement in enumerate(ast.parse(source).body):
        first = min([statement.lineno, *(one.lineno for one in getattr(statement, "decorator_list", ()))])
        text = "\n".join(source.splitlines()[first - 1 : statement.end_lineno]) + "\n"
        file = f"<ipython-input-{number}-{name}>"
        linecache.cache[file] = (len(text), None, text.splitlines(keepends=True), file)
        exec(compile(text, file, "exec"), vars(module))
    return module


def parts_of(call: str, names: dict[str, Any]) -> tuple[Callable[..., Any], list[Any], dict[str, Any]]:
    """Evaluate function and arguments of a call, but do not call."""
    node = ast.parse(call, mode="eval").body
    assert isinstance(node, ast.Call), call

    def value(part: ast.expr) -> Any:
        return eval(compile(ast.Expression(part), "<case>", "eval"), names)

    named = {str(keyword.arg): value(keyword.value) for keyword in node.keywords}
    return value(node.func), [value(part) for part in node.args], named
