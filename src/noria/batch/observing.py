"""Observe a script's calls like those of a function, and fail one that has computed with something false.

The observers are no part of a line's id. Its record keeps their notices, so a resumed run judges it anew.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Iterable
from functools import cache
from typing import Final

from noria.client.random_streams import COUNTED_MAX, RepeatedRandomNumbers
from noria.functions.capture import archive
from noria.functions.capture.origins import SCIENCE_RUNTIME, ImportNotSent
from noria.functions.capture.scripts import Script, helper_steps
from noria.functions.preludes import gaps
from noria.functions.preludes.bytecode import call_steps, executing, installing, module_steps
from noria.functions.preludes.observers import corrections_for
from noria.functions.results.gaps import NATIVE, is_here
from noria.functions.results.misses import DREW
from noria.functions.results.notices import MISSED, SandboxWarning, judge_notice
from noria.primitives.differences import Allowed
from noria.work.carried import import_guest, state_guest
from noria.work.guest.container import FUNCTION_TAG, Step, parse_part, split

HOME: Final = "noria_script_watch"
HELPERS: Final = "noria_calls"
GENERATORS: Final = "noria_generator_guest"
LIBRARIES: Final = "noria_library_guest"
READS_VARIABLES: Final = re.compile(r"\b(environb?|getenvb?|expandvars|getuser)\b")
LIMITS_THREADS: Final = re.compile(r"""(?m)^ *os\.environ\.setdefault\(["'](\w+_THREADS)["']""")
"""Such a statement reads a variable that means nothing in the sandbox, and discards the value."""
COMPUTES_IMPORTS: Final = re.compile(r"\b(import_module|__import__)\b")
THROUGH_NATIVE: Final = "call the function through noria.NativeExecutor"
COPY_PACKAGE: Final = "copy it beside the script"
_REMEDIES: Final = {
    re.escape(NATIVE): THROUGH_NATIVE,
    r"(name|add) it (in|to) packages=": COPY_PACKAGE,
    # A line's arguments are only text, so no `Path` would help.
    r", (because writes=|which stays on).*?(?=\. To accept|\Z)": ": name it with --files",
    r", or wait for that call.*": "",
}
"""Rewrites the remedies of a function's call for a script."""


class ScriptObserver:
    """Adds observers to the units of a script, and judges what they report.

    A script without the words that an observer needs does not get it, because each costs some fuel.
    """

    def __init__(self, script: Script, allowed: Allowed) -> None:
        self._script = script
        self._allowed = allowed
        texts = [text for _, text in script.sources.values()]
        self._subjects = gaps.subjects_in([(file, 1, text) for file, text in script.sources.values()])
        self._subjects |= {"errors", "files"} if script.bundle else set()
        self._corrections: list[str] = []
        if script.runtime == SCIENCE_RUNTIME:
            self._corrections = sorted(corrections_for(script.versions(), "".join(texts).encode()))
        else:
            self._subjects -= {"ties"}
        lacking = script.lacking_imports()
        self._placeholders = frozenset() if ImportNotSent.__name__ in allowed else lacking & script.optional
        self._helpers = self._choose_helpers("\n".join(texts), lacking)
        self._steps = cache(self._make_steps)
        self._drawers: dict[str, int] = {}
        """The line that has first drawn from each state of a generator."""

    def _choose_helpers(self, text: str, lacking: frozenset[str]) -> dict[Callable[..., None], list[object]]:
        """Return the functions that a unit calls before the script, with their arguments."""
        helpers: dict[Callable[..., None], list[object]] = {}
        if READS_VARIABLES.search(text):
            idle = [name for name in LIMITS_THREADS.findall(text) if text.count(name) == 1]
            helpers[state_guest.watch_environment] = [[*idle, "TZ"] if self._script.may_read_clock else idle]
        if "errors" in self._subjects and (lacking - self._placeholders or COMPUTES_IMPORTS.search(text)):
            helpers[state_guest.watch_names] = [[]]
        if "find_spec" in text:
            helpers[import_guest.watch_specs] = [[]]
        if helpers:
            helpers = {state_guest.report: [], **helpers}
        if self._placeholders:
            helpers[import_guest.stand_in] = [sorted(self._placeholders)]
        return helpers

    def observed(self, data: bytes) -> bytes:
        """Return a unit's input with the observers, or raise `ArchiveTooLarge`."""
        if not (self._subjects or self._helpers or self._corrections or self._script.may_seed):
            return data
        function, arguments = split(data)
        first = len(parse_part(function, FUNCTION_TAG)[0])
        return archive.join(function, archive.append_steps(arguments, first, self._steps))

    def _make_steps(self, first: int) -> tuple[Step, ...]:
        steps: tuple[Step, ...] = ()
        if self._script.may_seed:
            steps += module_steps(first, GENERATORS, executing(GENERATORS, "generator_guest"))
        if self._script.may_seed or self._helpers or self._subjects - {"files", "prints"}:
            steps += module_steps(first + len(steps), HOME, installing(HOME, "script_watch_guest"))
        if self._corrections:
            steps += module_steps(first + len(steps), LIBRARIES, executing(LIBRARIES, "library_guest"))
            steps += call_steps(first + len(steps), LIBRARIES, "correct", self._corrections)
        if state_guest.report in self._helpers:
            steps += module_steps(first + len(steps), HELPERS, executing(HELPERS, "state_guest"))
        for helper, arguments in self._helpers.items():
            if helper.__module__ == state_guest.__name__:
                steps += call_steps(first + len(steps), HELPERS, helper.__name__, *arguments)
            else:
                steps += helper_steps(first + len(steps), helper, "<noria checks>", *arguments)
        return steps + gaps.installation(first + len(steps), " ".join(sorted(self._subjects)))

    def sifted(self, notices: Iterable[str]) -> list[str]:
        """Return a call's notices without the failed imports that a placeholder has then answered."""
        if not self._placeholders or state_guest.watch_names not in self._helpers:
            return list(notices)
        packages = "|".join(re.escape(name.partition(".")[0]) for name in self._placeholders)
        return [re.sub(rf" module:({packages})\b\S*", " ", notice) for notice in notices]

    def judge(self, notices: Iterable[str], line: int | None) -> None:
        """Raise the first difference in a call's untrusted notices that is not allowed.

        A call without a `line` is the only one or repeats another, so its draws do not count.
        """
        for notice in notices:
            if notice.startswith(DREW) and line is not None:
                self._judge_draw(line, *notice.removeprefix(DREW).partition(" ")[::2])
            elif notice.startswith(MISSED):
                for word in notice.removeprefix(MISSED).split(" "):
                    self._judge_miss(*word.partition(":")[::2])
            else:
                judge_notice(notice, self._allowed, self._script.sources)

    def _judge_draw(self, line: int, state: str, variable: str) -> None:
        if len(self._drawers) < COUNTED_MAX:
            self._drawers.setdefault(state[:32], line)
        if (first := self._drawers.get(state[:32], line)) != line:
            self._allowed.check(
                RepeatedRandomNumbers,
                f"line {line} drew the same numbers from {variable!r:.100} as line {first}, because the "
                "script seeds it anew for every line: remove the seed and pass --seed, or seed it from the "
                "function's arguments",
            )

    def _judge_miss(self, kind: str, name: str) -> None:
        remedy = "pass the value as an argument, or write it into the script"
        # A call has a home folder of its own, and what it misses there counts as a file.
        if kind == "variable" and name != "HOME" and name in set(os.environ):
            text = f"the script read the environment variable {name}, which calls do not get: {remedy}"
            self._allowed.check(SandboxWarning, text)
        elif kind in ("variables", "more"):
            text = f"the script searched the environment, which lacks this machine's variables: {remedy}"
            self._allowed.check(SandboxWarning, text)
        elif kind == "module" and name.partition(".")[0] not in sys.stdlib_module_names and is_here(name):
            self._allowed.check(
                ImportNotSent,
                f"the script went on without {name}, which this machine has: {COPY_PACKAGE} if it is pure "
                f"Python, or {THROUGH_NATIVE}",
            )


def for_script(text: str) -> str:
    """Reword a message about a function's call."""
    for words, remedy in _REMEDIES.items():
        text = re.sub(words, remedy, text)
    return text
