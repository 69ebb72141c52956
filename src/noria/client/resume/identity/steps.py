"""Divide the steps of a sandbox unit among the key and the parts of the fingerprint.

Each step is assigned to one place. A change to a step in the key makes a new call. A change in any part of
the fingerprint makes a changed call, and the choice among these parts decides only how the error names it.

A step is a tuple whose first item is its kind. `noria.work.guest.container.SHAPES` lists the other items.
Those of a function begin with the number of its module's step, its name and its qualified name. The first of
a module is its name.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from types import FunctionType
from typing import Final

from noria.client.resume.identity.encodings import EncodingHasher, HashedValue
from noria.client.resume.identity.fingerprint import (
    ENV,
    INITIALIZER,
    NORIA,
    STATE,
    STRUCTURE,
    FingerprintBuilder,
    digest_of,
    is_unnamed,
    part_name,
)
from noria.client.resume.identity.sources import SourceLayout, is_salted, syntax_of
from noria.functions.capture.origins import Origin, origin_of
from noria.functions.captured import SCIENCE
from noria.work.guest.container import (
    ATTRIBUTE,
    CALL,
    CLASS,
    DEFAULTS,
    FILL,
    FUNCTION,
    GLOBAL,
    IMPORT,
    MODULE,
    Step,
)

SALT: Final = re.compile(r"(?<= )-?\d+,")
KEY: Final = "key"
HELPERS_MODULE: Final = "noria_calls"
"""The module of the helper functions that Noria sends with the user's. It exists only in the sandbox."""
BUNDLE: Final = "bundle"
OF_AN_OPTION: Final = {"set_environment": ENV, "initialized": INITIALIZER, "mount": BUNDLE}
"""The helpers that apply an executor's options."""


class StepOutline:
    """The steps of a function, or of a call's arguments, each assigned to the key or to a named part.

    A step that defines a function, a class or a global has a part of that name. A step that only builds data
    belongs to whatever holds the data. For arguments, `below` is the outline of their function.

    Parameters
    ----------
    last
        The callable, or the arguments.
    code
        The functions and classes that the steps rebuild, by step number.

    Attributes
    ----------
    fingerprint, layout
        They cover the steps that are not in `key`, except the one that mounts the executor's packages.
    """

    def __init__(
        self,
        steps: Sequence[Step],
        last: HashedValue,
        encodings: EncodingHasher,
        code: Mapping[int, object],
        below: StepOutline | None = None,
    ) -> None:
        self.layout = SourceLayout()
        self._steps: list[Step] = [*(below._steps if below else ()), *steps]
        self._owners: dict[int, str] = dict(below._owners) if below else {}
        """The part of each step."""
        self._names: dict[int, object] = dict(below._names) if below else {}
        """What stands for each step's number."""
        self._counts: Counter[object] = Counter(below._counts if below else ())
        self._contents: dict[int, HashedValue] = {}
        for number, step in enumerate(steps, len(self._steps) - len(steps)):
            self._contents[number] = self._content(step, encodings, code.get(number))
            self._name_definition(number, step, code.get(number))
        roots = self._without_initializer(last.references)
        self._assign_data(roots)

        parts = FingerprintBuilder()
        for number, content in self._contents.items():
            owner = self._owners[number]
            parts[owner].append((content.digest, [self._names[one] for one in content.references]))
            if owner != KEY:
                parts[STRUCTURE].append(owner)
        # Lambdas and closures share their names. As arguments, only their contents can tell their calls
        # apart, so these go into the key.
        unnamed = [parts[part] for part in self._held(roots) if is_unnamed(part)] if below else []
        self._data = digest_of((parts.pop(KEY, []), [self._names[one] for one in roots], unnamed))
        parts.pop(BUNDLE, None)
        self.fingerprint = parts.fingerprint()

    def key(self, last: HashedValue) -> bytes:
        """Hash the callable or the arguments. Any value with the references of the first can be given."""
        return digest_of((self._data, last.digest))

    def _held(self, roots: tuple[int, ...]) -> list[str]:
        """Return the parts that the key refers to."""
        data = (content for number, content in self._contents.items() if self._owners[number] == KEY)
        numbers = set(roots).union(*(content.references for content in data))
        return sorted({self._owners[number] for number in numbers})

    def _content(self, step: Step, encodings: EncodingHasher, made: object) -> HashedValue:
        kind = step[0]
        if kind == FUNCTION:
            _, home, name, qualified, inner, file, line, text, variables, cells = step
            if type(made) is FunctionType and is_salted(made.__code__):
                text = SALT.sub("0,", text)
            syntax = self._source(home, file, line, text)
            return HashedValue(digest_of((kind, name, qualified, inner, syntax, variables)), (home, *cells))
        if kind == MODULE and step[1] == "__main__":
            self.layout.files.append(step[2])
            return HashedValue(digest_of(step[:2]), ())
        if kind == CALL:
            return encodings.content(step[1])
        if kind in (FILL, DEFAULTS, GLOBAL):
            value = encodings.content(step[-1])
            return HashedValue(digest_of((kind, step[2:-1], value.digest)), (step[1], *value.references))
        if kind in (ATTRIBUTE, CLASS):
            return HashedValue(digest_of((kind, step[2:])), (step[1],))
        return HashedValue(digest_of(step), ())

    def _source(self, home: int, file: str, line: int, text: str) -> bytes:
        module = self._steps[home][1].partition(" ")[0]
        if module == HELPERS_MODULE or origin_of(module, SCIENCE) in (Origin.INSTALLED, Origin.RUNTIME):
            return syntax_of(text).digest
        self.layout.lines.append(line)
        self.layout.files.append(file)
        return self.layout.add_source(text)

    def _name_definition(self, number: int, step: Step, made: object) -> None:
        """Give a step its part, if it defines something that has a name."""
        kind = step[0]
        if kind in (MODULE, IMPORT):
            self._own(number, STATE, self._contents[number].digest)
            if kind == IMPORT:
                self.layout.names.add(step[2])
        elif kind == FUNCTION and self._steps[step[1]][1] == HELPERS_MODULE:
            # The user does not know Noria's helpers, so an error names the option that a helper applies.
            # `_without_initializer` and the removal of `BUNDLE` also find their steps by these parts.
            self._own(number, OF_AN_OPTION.get(step[2], NORIA), step[2])
        elif kind == FUNCTION:
            self._own(number, part_name("function", self._steps[step[1]][1], step[3]))
        elif isinstance(made, type):
            self._own(number, part_name("class", made.__module__, made.__qualname__))
        elif kind == GLOBAL:
            self._own(number, part_name("global", self._steps[step[1]][1], step[2]))

    def _own(self, number: int, owner: str, detail: object = None) -> None:
        self._owners[number] = owner
        self._names[number] = owner, detail, self._counts[owner, detail]
        self._counts[owner, detail] += 1

    def _without_initializer(self, roots: tuple[int, ...]) -> tuple[int, ...]:
        """Take the `functools.partial` that runs the initializer out of the key. The function comes last."""
        if len(roots) == 1 and roots[0] not in self._owners:
            references = self._contents[roots[0]].references
            if INITIALIZER in map(self._owners.get, references[1:2]):
                self._own(roots[0], INITIALIZER, "wrapper")
                return references[-1:]
        return roots

    def _assign_data(self, roots: tuple[int, ...]) -> None:
        """Give each connected group of the other steps to what holds it, or else to what it fills in."""
        free = [number for number in self._contents if number not in self._owners]
        claims = [(root, KEY) for root in roots]
        fills = []
        neighbours = defaultdict(list)
        for number, content in self._contents.items():
            for other in content.references:
                if number in self._owners:
                    claims.append((other, self._owners[number]))
                elif other not in self._owners:
                    neighbours[number].append(other)
                    neighbours[other].append(number)
                elif self._owners[other] not in (STATE, NORIA):
                    fills.append((number, self._owners[other]))
        for start, owner in (*claims, *fills, *((number, STATE) for number in free)):
            waiting = [start]
            while waiting:
                if (number := waiting.pop()) not in self._owners:
                    self._owners[number] = owner
                    waiting += neighbours[number]
        for number in free:
            self._own(number, self._owners[number], "data")
