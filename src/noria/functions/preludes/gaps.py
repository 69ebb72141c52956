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
    "times": re.compile("(get|st_)[amc]time"),
    "prints": re.compile("__stdout__"),
    "ties": re.compile(r"argsort|sort_values|sort_index"),
}
"""The words without which code cannot do what is observed. A false alarm only costs some fuel."""
INDIRECT: Final = re.compile(r"\b(getattr|eval|exec|attrgetter|methodcaller)\b")
"""With these, a string may name a function."""
SOURCE_FIELDS: Final = {container.FUNCTION: 7, container.CLASS: 5}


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
    texts = []
    for step in steps:
        if step[0] == container.IMPORT:
            texts.append(step[2])
        elif step[0] in SOURCE_FIELDS and step[1] not in helpers:
            texts.append(step[SOURCE_FIELDS[step[0]]])
    return subjects_in(texts)


def subjects_in(texts: list[str]) -> set[str]:
    """Return what must be observed in the code of these sources."""
    subjects = {subject for subject, sign in SIGNS.items() if any(map(sign.search, texts))}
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
    try:
        nodes = list(ast.walk(parse_quietly(text)))
    except (SyntaxError, ValueError, RecursionError):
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
