"""Add `gap_guest`, `tie_guest` and `lookup_guest` to a unit's input, to observe the sandbox's gaps.

Code that cannot catch an error, read a clock, look for a file or sort is not observed.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from noria.functions.capture import archive
from noria.functions.captured import STANDARD, Call
from noria.functions.preludes.bytecode import assigning, call_steps, installing, module_steps, packed, pickled
from noria.functions.preludes.patch_code import FOLDER
from noria.primitives.syntax import parse_quietly
from noria.work.guest import container
from noria.work.guest.container import FUNCTION_TAG, Step
from noria.work.science_guest import layout

SIGNS: Final = {
    "errors": re.compile(r"\b(except|suppress|__exit__|ExitStack)\b"),
    "clocks": re.compile(
        r"\b(time(?!\.)|time_ns|monotonic(_ns)?|perf_counter|process_time(_ns)?"
        r"|clock_gettime(_ns)?|default_timer|now|utcnow)\b"
    ),
    "files": re.compile(
        r"exists|is_?(file|dir)|glob\b|(list|scan|iter)dir|\bf?walk\b|\baccess\b|\bl?stat\b|get(size|.time)"
        r"|open\b|\b(im)?read(?!y)|\bload(txt|mat)?\b|from_?(file|txt)|\bconnect\b|\bshutil\b"
    ),
    "times": re.compile(r"(?si)(get|st_)[amc]time|stat\(.*\[(-[123]|[789])\b"),
    "prints": re.compile("__stdout__"),
    "ties": re.compile(r"argsort|sort_values|sort_index"),
}
"""The words without which code cannot do what is observed. A false alarm only costs some fuel."""
INDIRECT: Final = re.compile(r"\b(getattr|eval|exec|attrgetter|methodcaller)\b")
"""With these, a string may name a function."""
SOURCE_FIELDS: Final = {container.FUNCTION: 7, container.CLASS: 5}
"""The position of a step's source, which follows its file and its first line."""
PRINTING: Final = re.compile(
    r"print\((?!.*\bfile=(?!(sys\.)?std))|(sys\.)?std(out|err)\.(write|flush)\("
    r"|[\w.]+\.(debug|info|warning|set_description|set_postfix)\("
)
"""Matches the statements whose only effect is a line in the log."""
ASSIGNMENTS: Final = (ast.Assign, ast.AugAssign, ast.AnnAssign)
VARIABLES: Final = (ast.Name, ast.Attribute, ast.Subscript)


class GapWatcher:
    """Chooses what to observe in the calls that belong to one function part."""

    def __init__(self, function: bytes, *, has_packages: bool) -> None:
        steps = container.parse_part(function, FUNCTION_TAG)[0]
        self._first = len(steps)
        self._helpers = _helper_modules(steps, 0)
        self._subjects = frozenset(_subjects(steps, self._helpers))
        if has_packages:
            # Packages are compressed, so their code cannot be searched. Only the user's own ties count.
            self._subjects |= {"errors", "clocks", "files"}

    def subjects(self, call: Call) -> frozenset[str]:
        """Return what must be observed in a call or a group."""
        subjects = self._subjects
        if any(call.code.arguments):
            subjects = subjects | self._subjects_of_arguments(call)
        if "ties" in subjects and call.runtime == STANDARD.runtime:
            return subjects - {"ties"}
        return subjects

    def _subjects_of_arguments(self, call: Call) -> set[str]:
        last = call.pieces[-1]
        parts = (last,) if call.runtime == STANDARD.runtime else layout._parse_tail(last[:-4]).calls
        subjects: set[str] = set()
        for part in parts:
            steps = archive.parse_arguments(part, self._first)[0]
            subjects |= _subjects(steps, self._helpers | _helper_modules(steps, self._first))
        return subjects


@lru_cache(maxsize=4)
def watcher_of(head: bytes, *, has_packages: bool) -> GapWatcher:
    """Return the watcher for the first piece of a call. Each ``submit`` captures its function anew."""
    return GapWatcher(head[12 : 12 + int.from_bytes(head[8:12])], has_packages=has_packages)


def _helper_modules(steps: Iterable[Step], first: int) -> set[int]:
    """Return the numbers of the modules that hold Noria's own guest code."""
    numbered = enumerate(steps, first)
    return {
        number for number, step in numbered if step[0] == container.MODULE and step[1].startswith("noria_")
    }


def _subjects(steps: Iterable[Step], helpers: set[int]) -> set[str]:
    names, sources = [], []
    for step in steps:
        if step[0] == container.IMPORT:
            names.append(step[2])
        elif step[0] in SOURCE_FIELDS and step[1] not in helpers:
            at = SOURCE_FIELDS[step[0]]
            sources.append(step[at - 2 : at + 1])
    return subjects_in(sources, names)


def subjects_in(sources: list[tuple[str, int, str]], names: Iterable[str] = ()) -> set[str]:
    """Return what must be observed in these (file, first line, text), which also use the imported `names`."""
    texts = [*names, *(text for _, _, text in sources)]
    subjects = {subject for subject, sign in SIGNS.items() if any(map(sign.search, texts))}
    if "clocks" in subjects:
        subjects.update(*(_progress_lines(*source) for source in sources))
    return subjects if may_look_for_files(texts) else subjects - {"files"}


def may_look_for_files(texts: Iterable[str]) -> bool:
    """Return whether the code in these sources has a sign of that.

    Watching files doubles a short call's fuel, so words in strings, comments and variables do not count.
    """
    sign = SIGNS["files"].search
    return any(sign(text) and (INDIRECT.search(text) or sign(_foreign_names(text))) for text in texts)


@lru_cache(maxsize=256)
def _foreign_names(text: str) -> str:
    """Return the names that a source may take from elsewhere, or all its text if it does not parse alone."""
    if not (nodes := _nodes(text)):
        return text
    called = {id(node.func) for node in nodes if isinstance(node, ast.Call)}
    variables = {node.arg for node in nodes if isinstance(node, ast.arg)}
    variables |= {node.id for node in nodes if isinstance(node, ast.Name) and type(node.ctx) is ast.Store}
    names = []
    for node in nodes:
        if isinstance(node, ast.Name) and (node.id not in variables or id(node) in called):
            names.append(node.id)
        # Tables of prices have a column of this name.
        elif isinstance(node, ast.Attribute) and (node.attr != "open" or id(node) in called):
            names.append(node.attr)
        elif isinstance(node, ast.Import | ast.ImportFrom):
            names.append(ast.unparse(node))
    return " ".join(names)


def _nodes(text: str) -> list[ast.AST]:
    try:
        return list(ast.walk(parse_quietly(text)))
    except (SyntaxError, ValueError, RecursionError):
        return []


@lru_cache(maxsize=256)
def _progress_lines(file: str, first: int, text: str) -> frozenset[str]:
    """Return the subjects that name the lines on which a comparison only decides whether to print."""
    nodes = _nodes(text) if PRINTING.search(text) else []
    branches = (node for node in nodes if isinstance(node, ast.If) and _only_prints(node, nodes))
    lines = (line for one in branches for line in range(one.lineno, (one.end_lineno or 0) + 1))
    return frozenset(f"{file.rpartition('/')[2]!a}:{first + line - 1}".replace(" ", "") for line in lines)


def _only_prints(branch: ast.If, nodes: list[ast.AST]) -> bool:
    """Return whether a branch prints, and otherwise only sets variables that serve this branch or prints."""
    body = [*branch.body, *branch.orelse]
    setting = [one for one in body if not _is_print(one)]
    if setting == body or not all(isinstance(one, ASSIGNMENTS) for one in setting):
        return False
    assigned = _variables(setting, ast.Store)
    # Code elsewhere may read a flag, or a variable that this source never reads.
    if not assigned <= _variables(nodes[:1], ast.Load) or any(map(_sets_flag, setting)):
        return False
    others = [node for node in nodes if isinstance(node, ASSIGNMENTS)]
    serving: list[ast.AST] = [branch, *filter(_is_print, nodes)]
    while users := [one for one in others if one not in serving and _variables([one], ast.Load) & assigned]:
        serving += users
        assigned |= _variables(users, ast.Store)
    inside = {node for one in serving for node in ast.walk(one)}
    outside = [node for node in nodes if isinstance(node, VARIABLES) and node not in inside]
    return assigned.isdisjoint(_variables(outside, ast.Load))


def _is_print(node: ast.AST) -> bool:
    return isinstance(node, ast.Expr) and bool(PRINTING.match(ast.unparse(node)))


def _sets_flag(assignment: ast.AST) -> bool:
    return ast.unparse(assignment).endswith(("= True", "= False"))


def _variables(trees: Iterable[ast.AST], use: type[ast.expr_context]) -> set[str]:
    nodes = (node for tree in trees for node in ast.walk(tree))
    return {ast.unparse(node) for node in nodes if isinstance(node, VARIABLES) and type(node.ctx) is use}


def installation(first: int, subjects: str) -> tuple[Step, ...]:
    """Return the steps that observe these subjects, numbered from `first`."""
    names = subjects.split()
    gaps = " ".join(name for name in names if name not in ("ties", "files", "prints"))
    steps = lookup_installation(first) if "files" in names else ()
    if "prints" in names:
        # The real standard output carries the result, so lines that are printed to it would be lost.
        steps += _loading(first + len(steps), assigning("sys", "__stdout__", b"csys\nstderr\n") + b".", ())
    if gaps:
        steps += _gap_installation(first + len(steps), gaps)
    return (*steps, *_tie_installation(first + len(steps))) if "ties" in names else steps


@lru_cache(maxsize=16)
def lookup_installation(first: int) -> tuple[Step, ...]:
    """Return the steps that run `lookup_guest`, numbered from `first`."""
    return module_steps(first, "noria_lookups", installing("noria_lookups", "lookup_guest"))


def _gap_installation(first: int, subjects: str) -> tuple[Step, ...]:
    """Return the steps that run `gap_guest`, numbered from `first`."""
    values = packed("gap_guest"), (FOLDER / "notices.z").read_bytes(), subjects.encode()
    # This pickle runs `exec(marshal.loads(zlib.decompress(code)), {"NOTICES": ..., "SUBJECTS": ...})`, for
    # less fuel than further steps would. Only the sandbox loads it.
    template = (
        b"cbuiltins\nexec\n(cmarshal\nloads\n(czlib\ndecompress\n(%btRtR}VNOTICES\n%bsVSUBJECTS\n%bstR."
    )
    return _loading(first, template, values)


def _tie_installation(first: int) -> tuple[Step, ...]:
    """Return the steps that run `tie_guest` likewise. It stands apart, so that only sorting calls load it."""
    template = b"cbuiltins\nexec\n(cmarshal\nloads\n(czlib\ndecompress\n(%btRtR}tR."
    return _loading(first, template, [packed("tie_guest")])


def _loading(first: int, template: bytes, values: Iterable[bytes]) -> tuple[Step, ...]:
    return call_steps(first, "pickle", "loads", template % tuple(map(pickled, values)))
