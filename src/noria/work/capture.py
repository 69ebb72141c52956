"""Follows a function to everything that it needs, and writes down the steps that build it elsewhere.

The walk is the same in every process: names are taken in order, never as a set happens to hold them.
Functions and classes are built first and filled afterwards, so that they may need one another in every
direction.
"""

from __future__ import annotations

import abc
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any, Final

from noria.work import extend_guest, recipes
from noria.work.capture_classes import reach_class
from noria.work.capture_functions import PLAIN_MODULES, bind, reach_function
from noria.work.copying import DataWriter, Seen, SharingWriter
from noria.work.guest import container
from noria.work.guest.container import Step
from noria.work.guest.kinds import HEAP_TYPE, UnencodableValue
from noria.work.origins import (
    CannotTravel,
    GuestModules,
    Origin,
    check_origin,
    find_import,
    is_compiled,
    is_written,
    origin_of,
)
from noria.work.recipes import Made, Recipe
from noria.work.results_text import results_text

GROWING: Final = (
    *("steps", "numbers", "kept", "homes", "bound", "classes", "names", "abstract", "registered", "spaces"),
    *("values", "addresses", "unsent", "later"),
)
"""What a walk only ever adds to."""
PLACE: Final = re.compile(r"^\[\d\](\[[^]]*\])?")
"""What the codec says of a place in a call that makes something."""
EXTEND: Final = recipes.guests_function(extend_guest.extend)
ABSENT: Final = """class Absent:
    def __init__(self, why):
        self.__dict__["why"] = why
    def __call__(self, *positional, **named):
        raise ImportError(self.__dict__["why"])
    def __getattr__(self, name):
        raise ImportError(self.__dict__["why"])
"""


@dataclass(frozen=True, slots=True)
class Known:
    """What must be known before a walk begins; an earlier one has found it out."""

    shared: dict[int, object] = field(default_factory=dict)
    """Changeable objects that several names lead to, by identity."""
    looks: frozenset[str] = frozenset()
    """What the code finds out about functions and classes: see `source.LOOKS`."""


class FunctionCapture:
    """What has been reached so far, as steps.

    Parameters
    ----------
    guest
        What the runtime offers.
    known
        What earlier walks have found out.
    """

    def __init__(self, guest: GuestModules, known: Known) -> None:
        self.guest = guest
        self.known = known
        self.seen = Seen(known.shared)
        self.looks: set[str] = set()
        self.steps: list[Step] = []
        self.first = 0
        """Number of the first of `steps`."""
        self.numbers: dict[int, int] = {}
        self.kept: list[object] = []
        """Keeps alive what `numbers` knows by identity."""
        self.homes: dict[str, int] = {}
        self.bound: dict[tuple[str, str], None] = {}
        self.classes: dict[str, type] = {}
        """Classes of which instances can come back, by name."""
        self.names: dict[int, str] = {}
        """Names by which data refers to classes, by identity: two classes may be called the same."""
        self.abstract: list[type] = []
        """Classes with which others may be registered."""
        self.registered: dict[tuple[int, int], None] = {}
        self.returns_more = False
        """Whether something may come back that the runtime's own codec does not carry."""
        self.names_errno = False
        self.spaces: dict[str, dict[str, Any]] = {}
        """Globals for which modules stand."""
        self.values: list[tuple[ModuleType, str]] = []
        """The user's modules that the code handles as values, and what does so."""
        self.addresses: dict[int, tuple[object, int, str]] = {}
        """Values of globals and attributes: object, step of the holder, name. An argument may be one of
        them."""
        self.named: set[str] = set()
        """All names in the code so far, attributes too."""
        self.unsent: list[tuple[str, CannotTravel]] = []
        """Attributes of classes that cannot be sent, which matters if something names them."""
        self.making: list[type] = []
        self.may_lock = False
        """Whether a lock is made anew: in attributes of classes. Who passes one to calls wants them to
        wait."""
        self.later: list[tuple[bool, Callable[[], object]]] = []
        """What was put off, with `forgiving` as it was then."""
        self.done = 0
        """How much of `later` has been done."""
        self.forgiving = True
        """Whether what cannot be sent is left out. A library that wraps the user's function brings much
        that such a call never touches; the user's own code gets all that it names."""
        self.cells: dict[str, str] = {}

    def expect_globals(self) -> None:
        """Have an argument that is also a global or an attribute found again."""
        self.seen.met.update((key, value) for key, (value, _, _) in self.addresses.items())

    def news(self) -> Known | None:
        """Return what another walk must know from its beginning, if anything."""
        if not self.seen.again and self.looks <= self.known.looks:
            return None
        return Known({**self.known.shared, **self.seen.again}, self.known.looks | self.looks)

    def fork(self, known: Known) -> FunctionCapture:
        """Return a graph that goes on where this one stands, with steps of its own."""
        graph = FunctionCapture(self.guest, known)
        graph.first = self.first + len(self.steps)
        graph.numbers, graph.kept = dict(self.numbers), list(self.kept)
        graph.homes, graph.bound = dict(self.homes), dict(self.bound)
        graph.classes, graph.names = dict(self.classes), dict(self.names)
        graph.abstract, graph.registered = list(self.abstract), dict(self.registered)
        graph.cells = dict(self.cells)
        graph.addresses = dict(self.addresses)
        graph.named, graph.unsent = set(self.named), list(self.unsent)
        graph.values, graph.spaces = list(self.values), dict(self.spaces)
        return graph

    def mark(self) -> tuple[int, ...]:
        """Return where the walk stands, for `back`."""
        return (self.done, *(len(getattr(self, name)) for name in GROWING))

    def back(self, mark: tuple[int, ...]) -> None:
        """Forget what has been reached since a mark, so that nothing half made is ever found."""
        self.done, *sizes = mark
        for name, size in zip(GROWING, sizes, strict=True):
            held: Any = getattr(self, name)
            if isinstance(held, list):
                del held[size:]
            else:
                while len(held) > size:
                    held.popitem()

    def set_context(self) -> None:
        """Have `decimal` calculate there as it does here."""
        decimal = sys.modules.get("decimal")
        if decimal is not None:
            context = decimal.getcontext().copy()
            context.clear_flags()
            if repr(context) != repr(decimal.Context()):
                self.do("the context of decimal", "", decimal.setcontext, context)

    def finish(self) -> None:
        """Do everything that was put off, and register classes with the abstract ones that know them."""
        self.drain()
        self.complete_modules()
        for name, error in self.unsent:
            if name in self.named:
                raise error
        if self.returns_more and id(EXTEND) not in self.numbers:
            self.do("results", "", EXTEND, results_text(), self.names_errno)
        for kind in self.abstract:
            known = [found for reference in abc._get_dump(kind)[0] if (found := reference()) is not None]  # type: ignore[attr-defined]
            for one in sorted(known, key=lambda one: f"{one.__module__}:{one.__qualname__}"):
                is_there = id(one) in self.numbers or origin_of(one.__module__, self.guest) is Origin.RUNTIME
                if is_there and (id(kind), id(one)) not in self.registered:
                    self.registered[(id(kind), id(one))] = None
                    self.do(f"class {kind.__qualname__}", "", abc.ABCMeta.register, kind, one)

    def encode(self, value: object, path: str, user: str) -> bytes:
        """Encode data that may hold functions and classes, which are reached on the way."""
        try:
            return self.encode_plainly(value, path, user)
        except CannotTravel:
            raise
        except UnencodableValue as error:
            raise CannotTravel(error.path, error.reason, error.remedy or "leave it out", user) from None

    def encode_plainly(self, value: object, path: str, user: str) -> bytes:
        """Encode like `encode`, with the codec's own errors."""
        writer = (SharingWriter if self.seen.shared else DataWriter)(
            class_name=lambda kind: self.class_name(kind, user),
            reference=lambda item: self.reach(item, user),
            seen=self.seen,
            complete=lambda kind: self.complete(kind, user),
        )
        return writer.encode(value, path)

    def class_name(self, kind: type, user: str) -> str:
        """Return the name of a class whose instances are sent, after reaching it."""
        if id(kind) not in self.names:
            self.reach(kind, user)
        return self.names[id(kind)]

    def complete(self, kind: type, user: str) -> None:
        """Finish all that waits, because the next step runs the user's own code."""
        self.reach(kind, user)
        self.drain()

    def add(self, step: Step, made: object = None) -> int:
        """Add a step and return its number."""
        number = self.first + len(self.steps)
        self.steps.append(step)
        if step[0] == container.IMPORT and step[1].partition(".")[0] not in PLAIN_MODULES:
            self.returns_more = True
        if made is not None:
            self.numbers[id(made)] = number
            self.kept.append(made)
        return number

    def reach(self, value: Any, user: str, *, name: str = "") -> int | None:
        """Return the number of an object that travels as code, after adding the steps that build it.

        Returns
        -------
        int or None
            None if the object is nothing that could travel as code.
        """
        number = self.numbers.get(id(value))
        if number is not None:
            return number
        if type(value) is Made:
            return value.number
        if id(value) in self.addresses and self.addresses[id(value)][1] < self.first:
            _, holder, attribute = self.addresses[id(value)]
            return self.add((container.ATTRIBUTE, holder, attribute), value)
        if isinstance(value, ModuleType):
            return self.module(value, user)
        if isinstance(value, FunctionType):
            return reach_function(self, value, user)
        if isinstance(value, type):
            return reach_class(self, value, user)
        made_by = recipes.recipe_of(value) or (recipes.lock_recipe(value) if self.may_lock else None)
        if made_by is not None:
            return self.call(value, made_by, user)
        found = find_import(value, name, self.guest)
        if found is not None:
            return self.add((container.IMPORT, *found), value)
        if callable(value) and is_compiled(value):
            module = str(getattr(value, "__module__", None) or type(value).__module__)
            package = module.partition(".")[0]
            if origin_of(module, self.guest) is not Origin.RUNTIME:
                what = f"{package}.{getattr(value, '__name__', type(value).__name__)}"
                raise CannotTravel(
                    what, f"{package} is {Origin.EXTENSION.value}", "use plain Python instead", user
                )
        kind = type(value)
        if not kind.__flags__ & HEAP_TYPE and origin_of(kind.__module__, self.guest) is not Origin.RUNTIME:
            return None
        if self.first and kind.__name__ in ("PosixPath", "WindowsPath"):
            # An argument that names a file wants its content there, and there are no files.
            return None
        made_by = recipes.taken_apart(value)
        return None if made_by is None else self.call(value, made_by, user)

    def call(self, value: object, made_by: Recipe, user: str) -> int:
        """Reach an object that is made by calls; what it is filled with may lead back to it."""
        what = type(value).__qualname__
        if made_by.otherwise is not None:
            mark = self.mark()
            try:
                return self.call(value, replace(made_by, otherwise=None), user)
            except CannotTravel:
                self.back(mark)
                made_by = made_by.otherwise
        if made_by.runs_users_code:
            self.complete(type(value), user)
        number = self.add((container.CALL, self.call_data(made_by, what, user)), value)
        if made_by.attributes:
            held = Made(self.do(what, user, vars, value))
            self.do(what, user, dict.update, held, made_by.attributes)
        for callee, *arguments in made_by.after:
            self.do(what, user, callee, value, *arguments)
        return number

    def call_data(self, made_by: Recipe, what: str, user: str) -> bytes:
        """Encode a call; parts of it that are calls themselves come first."""

        def part(value: object) -> object:
            if type(value) is Recipe:
                return Made(self.add((container.CALL, self.call_data(value, what, user))))
            if type(value) is dict and any(type(one) is Recipe for one in value.values()):
                return {key: part(one) for key, one in value.items()}
            return value

        positional = tuple(part(one) for one in made_by.positional)
        return self.encode_call(part(made_by.callee), positional, made_by.named, what, user)

    def do(self, what: str, user: str, callee: object, *arguments: object) -> int:
        """Add a call and return the number of its result."""
        return self.add((container.CALL, self.encode_call(callee, arguments, {}, what, user)))

    def encode_call(
        self, callee: object, positional: tuple[object, ...], named: dict[str, Any], what: str, user: str
    ) -> bytes:
        """Encode a call. Errors name `what` instead of a place among its arguments."""
        try:
            return self.encode_plainly((callee, positional, named), "", user)
        except UnencodableValue as error:
            error.path = PLACE.sub(what, error.path)
            if isinstance(error, CannotTravel):
                raise
            raise CannotTravel(error.path, error.reason, error.remedy or "leave it out", user) from None

    def module(self, module: ModuleType, user: str) -> int:
        """Reach a module of the runtime."""
        name = "os.path" if module.__name__ in ("posixpath", "ntpath") else module.__name__
        check_origin(f"module {name}", name, self.guest, user)
        if is_written(name, self.guest):
            self.values.append((module, user))
            return self.home(name, user)
        return self.add((container.IMPORT, name, ""), module)

    def complete_modules(self) -> None:
        """Bind what the code may find in modules that it handles as values: all that it names anywhere."""
        count = -1
        while count < len(self.steps):
            count = len(self.steps)
            for module, user in self.values:
                for name in sorted(self.named & vars(module).keys()):
                    bind(self, vars(module), module.__name__, name, user)
            self.drain()

    def home_of(self, names: dict[str, Any], user: str) -> str:
        """Return the name of the module for functions with these globals: two may be called the same."""
        name, count = str(names.get("__name__")), 1
        called = name
        if name not in self.spaces and name in sys.modules:
            self.spaces[name] = vars(sys.modules[name])
        while self.spaces.setdefault(called, names) is not names:
            count += 1
            called = f"{name} {count}"
        number = self.home(called, user)
        if count > 1 and (called, "__name__") not in self.bound:
            self.bound[(called, "__name__")] = None
            self.add((container.GLOBAL, number, "__name__", self.encode(name, name, user)))
        return called

    def home(self, name: str, user: str) -> int:
        """Reach the module, empty at first, in which the user's functions and classes live."""
        number = self.homes.get(name)
        if number is not None:
            return number
        if name.partition(".")[0] in sys.stdlib_module_names:
            raise CannotTravel(
                f"module {name}", "a module of the standard library has its name", "rename the file", user
            )
        parent = name.rpartition(".")[0]
        if parent:
            self.home(parent, user)
        number = self.add((container.MODULE, name, self.file_name(name)), sys.modules.get(name))
        self.homes[name] = number
        package = getattr(sys.modules.get(name), "__package__", None)
        if name == "__main__" and package:
            # Run with `python -m`: imports within functions begin there.
            self.home(package, user)
            self.add((container.GLOBAL, number, "__package__", self.encode(package, name, user)))
        return number

    def file_name(self, module: str, code_file: str = "") -> str:
        """Return how tracebacks call a file: never where it lies on this machine."""
        file = getattr(sys.modules.get(module), "__file__", None) or ""
        if not code_file or code_file == file:
            if module != "__main__" and module in sys.modules:
                return module.replace(".", "/") + ("/__init__.py" if file.endswith("__init__.py") else ".py")
            return Path(file).name if file else "<main>"
        if code_file.startswith("<") or "ipykernel" in code_file:
            return self.cells.setdefault(code_file, f"<cell {len(self.cells) + 1}>")
        return Path(code_file).name

    def drain(self) -> None:
        """Do everything that was put off."""
        before = self.forgiving, self.may_lock
        try:
            self.may_lock = False
            while self.done < len(self.later):
                self.forgiving, action = self.later[self.done]
                self.done += 1
                action()
        finally:
            self.forgiving, self.may_lock = before

    def soon(self, module: str, action: Callable[[], object]) -> None:
        """Do something for code of a module when what is under way has a place."""
        forgiving = self.forgiving and origin_of(module, self.guest) is Origin.INSTALLED
        self.later.append((forgiving, action))

    @contextmanager
    def excused(self) -> Iterator[None]:
        """Leave out what cannot be sent where that is allowed: see `forgiving`."""
        mark = self.mark()
        try:
            yield
        except CannotTravel:
            if not self.forgiving:
                raise
            self.back(mark)

    def encode_or_excuse(self, value: object, what: str, user: str) -> bytes:
        """Encode a value or, where that is allowed, what raises when it is used in its place."""
        mark = self.mark()
        try:
            return self.encode(value, what, user)
        except CannotTravel as error:
            if not self.forgiving:
                raise
            self.back(mark)
            return self.encode(self.absent(error, user), what, user)

    def absent(self, error: CannotTravel, user: str) -> Made:
        """Return what stands for something that was not sent, and raises when it is used."""
        if id(ABSENT) not in self.numbers:
            home = self.home("noria_calls", user)
            self.add((container.CLASS, home, "Absent", "<noria>", 1, ABSENT), ABSENT)
        text = f"{error.what} was not sent: {error.reason}"
        return Made(self.do("", user, Made(self.numbers[id(ABSENT)]), text))

    def known_as(self, kind: type, name: str) -> None:
        """Note the name by which data refers to a class, and by which its instances come back."""
        self.names[id(kind)] = name
        self.kept.append(kind)
        self.classes.setdefault(name, kind)
