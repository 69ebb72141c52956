"""Tell the user about the names that a call looked for in vain, if this process has them.

Such a *miss* comes from the watchers of `state_guest`, or is the call's own error. A miner writes
both, so they only choose among messages: nothing is ever sent because of them.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Collection, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from typing import Any, Final

from noria.functions.capture.origins import (
    CannotTravel,
    GuestModules,
    ImportNotSent,
    Origin,
    compiled_remedy,
    origin_of,
    package_remedy,
)
from noria.functions.capture.source import cell_name
from noria.functions.capture.versions import NATIVE_CALLS, VersionPair, python_notes, version_notes
from noria.functions.results.gaps import NATIVE, OPTIONAL, check_import, is_here
from noria.functions.results.notices import MISSED, SandboxWarning
from noria.primitives.differences import NOTHING_ALLOWED, Allowed
from noria.primitives.voice import Once
from noria.work.science_patches.notices import COUNT_MAX, LENGTH_MAX

CHANGED: Final = f"{MISSED}changed:"
DREW: Final = f"{MISSED}drew:"
NOTICES_MAX: Final = 256
WORDS_MAX: Final = 16
"""The most misses in one notice."""
COMPUTED: Final = "the call computes its name, and only what the code names is sent"
NO_ATTRIBUTE: Final = re.compile(r"module '([\w.]+)' has no attribute '(\w+)'")
NO_IMPORT: Final = re.compile(r"cannot import name '(\w+)' from '([\w.]+)'")
NO_MODULE: Final = re.compile(r"(?:No module named '|`Import )([\w.]+)['`]")
"""The second form is that of pandas. It goes on to advise pip, which does not reach a call."""
NO_NAME: Final = re.compile(r"name '(\w+)' is not defined")
NO_METADATA: Final = re.compile(r"No package metadata was found for ([\w.-]{1,100})")
NO_RESOURCES: Final = re.compile(r"resources for '(\w{1,100})[\w.]{0,200}'.{0,100}__spec__ is None")
PARTLY_SENT: Final = "only a whole package brings its data files and its metadata: {}"
ABSENT: Final = re.compile(r"^'Absent' object|^ was not sent: ")
PLACEHOLDER: Final = (
    "the call used a part of an installed package that could not be copied: name the package in "
    "packages= if it is pure Python, do this step before the call, as with OmegaConf.resolve(config), or "
    f"{NATIVE}"
)
SENT_FRAME: Final = re.compile(r'^  File "(/sent/|(?![/<])|(?=<cell|<main))([^"/.]+)', re.MULTILINE)
"""A frame of code that has travelled, and its top-level module. The runtime's files have absolute names."""
SEARCHED_LENGTH: Final = 64 << 10
"""The innermost frames are at the end of a traceback."""
IN_PARTS: Final = (
    "the error arose in {}, of which the call got only parts. If the code works on this machine, {}"
)
IN_WHOLE: Final = (
    "the error arose in {}, which may lack an optional dependency in the sandbox. If the code works on this "
    f"machine, add that to packages=, or else {NATIVE}"
)
COPIED_LIBRARY: Final = (
    "the call got a copy of parts of {}, which lacks the code that this package generates while it runs: "
    'if that is the cause, pass runtime="python-science", which has the whole package'
)
RECURSION: Final = (
    "the sandbox allows 1,000 nested calls, and this process {:,}: call sys.setrecursionlimit in the "
    "function, or in the executor's initializer="
)

Walk = tuple[Mapping[tuple[str, str], dict[str, Any]], Container[str], Mapping[str, str]]
"""The globals and modules that one walk has sent, and why it could not send some others, by full name."""


@dataclass(frozen=True, slots=True)
class UnsentState:
    """A record of what was not sent with a call, from which its misses are explained later."""

    variables: frozenset[str] = frozenset()
    walks: Sequence[Walk] = ()
    searched: Collection[str] = ()
    """The modules whose code computes the names of its globals."""
    cells: Mapping[str, str] = field(default_factory=dict)
    """The file of each notebook cell, by the name that it has in the unit."""
    copied_libraries: Collection[str] = ()
    """The packages that were sent in parts, although the scientific runtime has them whole."""
    on_change: Callable[[str], None] | None = None
    """Gets the name of a global that the call has changed."""
    on_draw: Callable[[int, str, str], None] | None = None
    """Gets each draw from a global generator: its number in the unit, the variable and its first state."""
    versions: frozenset[VersionPair] = frozenset()
    """The call's libraries that have another version in the sandbox."""
    whole_packages: Collection[str] = ()
    """The packages of ``packages=`` and their requirements, except the user's own."""
    present: Mapping[str, Collection[str]] = field(default_factory=dict)
    """The globals that each searched module had at the function's copy. No call can miss a later one."""

    def listener(self, allowed: Allowed) -> Callable[[str], None]:
        """Return a function that fails a unit for the misses in its notices, if the script has them."""
        heard = Once(NOTICES_MAX)
        draws = count()

        def hear(notice: str) -> None:
            if notice.startswith(CHANGED) and self.on_change is not None:
                self.on_change(notice.removeprefix(CHANGED))
            elif notice.startswith(DREW) and self.on_draw is not None:
                state, _, variable = notice.removeprefix(DREW).partition(" ")
                self.on_draw(next(draws), variable, state)
            elif heard.claim(notice):
                for text in self._texts(notice):
                    allowed.check(SandboxWarning, text)

        return hear

    def explain(
        self, error: Exception, notices: list[str], message: str = "", traceback: str = ""
    ) -> Exception:
        """Return the call's error with notes on its misses, or `CannotTravel` for an unsent global."""
        if type(error) is ImportError and (found := OPTIONAL.fullmatch(str(error))):
            try:
                check_import(found[1], NOTHING_ALLOWED)
            except ImportNotSent as missing:
                return missing
        for module, name in self._lookups(error):
            if refusal := self._refusal(module, name):
                return refusal
        notes = [text for notice in notices[:COUNT_MAX] for text in self._texts(notice)]
        if type(error) in (ModuleNotFoundError, ImportError) and (found := NO_MODULE.match(str(error))):
            notes.append(self._module_advice(found[1]))
        elif any(type(text) is str and ABSENT.search(text) for text in error.args):
            notes.append(PLACEHOLDER)
        elif type(error) is RecursionError and sys.getrecursionlimit() > 1000:
            notes.append(RECURSION.format(sys.getrecursionlimit()))
        elif found := NO_METADATA.search(message) or NO_RESOURCES.search(message):
            notes.append(PARTLY_SENT.format(package_remedy(found[1])))
        if self.copied_libraries and isinstance(error, ImportError | AttributeError):
            notes.append(COPIED_LIBRARY.format(min(self.copied_libraries)))
        if not any(notes):
            notes.append(self._package_advice(traceback))
        notes += version_notes(self.versions, error, NATIVE_CALLS)
        notes += [note for module, name in self._lookups(error) for note in python_notes(module, name)]
        for note in dict.fromkeys(filter(None, notes)):
            error.add_note(note)
        return error

    def with_cell_names(self, traceback: str) -> str:
        """Name a notebook's cells as the notebook does. Its numbers would make unit ids vary."""
        for name, file in self.cells.items():
            traceback = traceback.replace(f'File "{name}"', f'File "{cell_name(file) or name}"')
        return traceback

    def _texts(self, notice: str) -> Iterator[str]:
        for word in notice[:LENGTH_MAX].removeprefix(MISSED).split(" ")[:WORDS_MAX]:
            kind, _, name = word.partition(":")
            if name.isprintable() and (text := self._warning(kind, name)):
                yield text

    def _warning(self, kind: str, name: str) -> str:
        if kind == "variable" and name in self.variables:
            remedy = f'pass env={{"{name}": ...}} to the executor, or pass the value as an argument'
            return f"a call read the environment variable {name}, which stays in this process: {remedy}"
        if kind == "variables" and self.variables:
            return "a call listed the environment, which has only the variables of env=: read them by name"
        if kind == "arguments":
            return "a call parsed sys.argv, which stays in this process: pass the arguments as a list"
        if kind == "listing" and (left := [one for one in _names(name) if self._refusal(name, one)]):
            return f"a call listed the module {name}, but {left[0]} was not sent: {_remedy(name)}"
        if kind in ("attribute", "global"):
            module, _, attribute = name.rpartition(".")
            return str(self._refusal(module, attribute) or "")
        if kind == "more":
            return (
                "a call looked for more absent variables and names than it can report: see env= and packages="
            )
        return self._module_advice(name) if kind == "module" else ""

    def _lookups(self, error: Exception) -> Iterator[tuple[str, str]]:
        """Yield the (module, name) that an error may be about."""
        text = error.args[0] if len(error.args) == 1 and type(error.args[0]) is str else ""
        if type(error) is AttributeError and (found := NO_ATTRIBUTE.match(text)):
            yield found[1], found[2]
        elif type(error) is ImportError and (found := NO_IMPORT.match(text)):
            yield found[2], found[1]
        elif type(error) is NameError and (found := NO_NAME.match(text)):
            yield from ((module, found[1]) for module in sorted(self.searched))
        elif type(error) is KeyError:
            yield from ((module, text) for module in sorted(self.searched))

    def _refusal(self, module: str, name: str) -> CannotTravel | None:
        if (
            name.startswith("__")
            or name not in _names(module)
            or name not in self.present.get(module, [name])
        ):
            return None
        is_sent = any(module in modules for _, modules, _ in self.walks)
        if not is_sent or any((module, name) in bound for bound, _, _ in self.walks):
            return None
        what = f"{module}.{name}"
        reason, _, remedy = self._reason(what).partition("; ")
        return CannotTravel(what, reason or COMPUTED, remedy or _remedy(module), "")

    def _module_advice(self, name: str) -> str:
        root = name.partition(".")[0]
        if root in sys.stdlib_module_names or root.startswith("noria") or not is_here(name):
            return ""
        reason = self._reason(name).partition("; ")[0] or "no import statement of the call names it"
        # A native call has no walks, and its miners install compiled packages too.
        if self.walks and (remedy := compiled_remedy(root)):
            return f"the module {name} cannot run in the sandbox: {remedy}"
        return f'the module {name} was not sent ({reason}): name it in packages=["{root}"]'

    def _package_advice(self, traceback: str) -> str:
        """Return the remedies if the innermost frame of the sent code lies in an installed package."""
        frames = SENT_FRAME.findall(traceback[-SEARCHED_LENGTH:])
        package = frames[-1][1] if frames else ""
        if package in self.whole_packages:
            return IN_WHOLE.format(package)
        is_sent = any(package in modules for _, modules, _ in self.walks)
        if is_sent and origin_of(package, GuestModules()) is Origin.INSTALLED:
            return IN_PARTS.format(package, package_remedy(package))
        return ""

    def _reason(self, what: str) -> str:
        return next((refusals[what] for *_, refusals in self.walks if what in refusals), "")


NOTHING_UNSENT: Final = UnsentState()


def _names(module: str) -> Collection[str]:
    names: Collection[str] = getattr(sys.modules.get(module), "__dict__", ())
    return names


def _remedy(module: str) -> str:
    if module == "__main__":
        return "put the candidates in a dictionary and search that"
    root = module.partition(".")[0]
    if remedy := compiled_remedy(root):
        return f"name it in the code. Otherwise, {remedy}"
    return f'name it in the code, or send its whole module with packages=["{root}"]'
