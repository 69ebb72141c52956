"""Random user modules with classes, functions and values, all inspected by one call."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final, TypeAlias

from hypothesis import strategies as st

Draw: TypeAlias = Callable[[st.SearchStrategy[Any]], Any]

HEAD: Final = """
import abc, enum, functools, itertools, os, random, sys, time, typing
from collections import Counter, OrderedDict, defaultdict, deque, namedtuple
from dataclasses import InitVar, dataclass, field
from datetime import date, timedelta
from decimal import Decimal
from fractions import Fraction
os.environ["CASE_WORD"] = "word"
KNOWN = []
def known(kind):
    KNOWN.append(kind.__name__)
    return kind
class Named:
    def __set_name__(self, owner, name): self.name = owner.__name__ + "." + name
    def __get__(self, instance, owner=None): return self.name
class Meta(type):
    made = []
    def __new__(meta, name, bases, members):
        kind = super().__new__(meta, name, bases, members)
        meta.made.append(name)
        return kind
class Parent:
    children = {}
    def __init_subclass__(cls): cls.children[cls.__name__] = cls
    def __eq__(self, other): return type(self) is type(other)
    def __hash__(self): return 1
class Bag:
    def __init__(self, box=None): self.box = [] if box is None else box
    def append(self, item): self.box.append(item)
    def __len__(self): return len(self.box)
T = typing.TypeVar("T")
def gone(value, name):
    found = getattr(value, name, "gone")
    return found() if callable(found) else found
"""

LITERALS: Final = st.one_of(
    st.integers(-300, 2**70),
    st.floats().map(lambda number: f"float('{number!r}')"),
    st.text(st.characters(exclude_categories=["Cs"]), max_size=5),
    st.binary(max_size=3),
    st.sampled_from([None, True, False, ...]),
).map(lambda value: value if isinstance(value, str) and value.startswith("float('") else repr(value))

WORKED_OUT: Final = st.sampled_from(
    [
        "os.environ.pop('CASE_WORD', 'popped')",
        "random.random()",
        "time.time()",
        "len(sys.argv)",
        "next(iter(KNOWN), 'first')",
        "tuple(random.sample(range(9), 4))",
        "date.today() + timedelta(days=random.randrange(99))",
        "Fraction(random.randrange(99), 7)",
        "Decimal('1.10') * random.randrange(9)",
    ]
)
"""Expressions whose value changes if they are evaluated again or on another machine."""


def nested(parts: st.SearchStrategy[str]) -> st.SearchStrategy[str]:
    """Containers of expressions."""
    lists = st.lists(parts, max_size=3)
    return st.one_of(
        lists.map(lambda items: f"[{', '.join(items)}]"),
        lists.map(lambda items: f"({''.join(item + ', ' for item in items)})"),
        lists.map(
            lambda items: "{" + ", ".join(f"{place}: {item}" for place, item in enumerate(items)) + "}"
        ),
        lists.map(lambda items: f"deque([{', '.join(items)}], maxlen=9)"),
        lists.map(lambda items: f"OrderedDict(zip('cab', [{', '.join(items)}]))"),
        st.sets(st.integers(0, 99), min_size=1, max_size=4).map(repr),
    )


LASTING: Final = st.recursive(LITERALS, nested, max_leaves=5)
ONCE: Final = st.recursive(st.one_of(LITERALS, WORKED_OUT), nested, max_leaves=5)


@dataclass
class Module:
    """A module that is being written."""

    lines: list[str] = field(default_factory=list)
    values: list[str] = field(default_factory=list)
    """Expressions of instances, members and functions so far."""
    looks: list[str] = field(default_factory=list)
    """Expressions that the call evaluates."""
    bases: list[str] = field(default_factory=list)
    arguments: list[str] = field(default_factory=list)
    """Expressions for the call's arguments."""
    ending: str = "return seen"
    refusable: bool = False
    is_notebook: bool = False
    count: int = 0

    def name(self, start: str) -> str:
        """Return a name that is not used yet."""
        self.count += 1
        return f"{start}{self.count}"

    def value(self, draw: Draw) -> str:
        """Draw an expression that gives the same value whenever it is evaluated."""
        if self.values and draw(st.booleans()):
            return str(draw(st.sampled_from(self.values)))
        return str(draw(LASTING))

    def once(self, draw: Draw) -> str:
        """Draw an expression that the module evaluates only once, at import."""
        return str(draw(ONCE)) if draw(st.booleans()) else self.value(draw)

    @property
    def source(self) -> str:
        """The module's source, including the function ``call``."""
        body = ["def call(*given):", "    seen = []", *(f"    seen.append({look})" for look in self.looks)]
        arguments = "".join(f"{argument}, " for argument in self.arguments)
        return "\n".join([HEAD, *self.lines, *body, f"    {self.ending}", f"GIVEN = ({arguments})", ""])


def members(draw: Draw, module: Module) -> tuple[list[str], list[str]]:
    """Draw the body of a class, and the names to look at."""
    lines, names = [], []
    for _ in range(draw(st.integers(0, 4))):
        name, value, once = module.name("m"), module.value(draw), module.once(draw)
        lines += draw(
            st.sampled_from(
                [
                    [f"{name} = {once}"],
                    [f"{name} = {draw(WORKED_OUT)}"],
                    [f"def {name}(self, x={once}): return x, self.size"],
                    ["@property", f"def {name}(self): return self.size, {value}"],
                    ["@staticmethod", f"def {name}(*, x={once}): return x"],
                    ["@classmethod", f"def {name}(cls): return cls.__name__, __class__.__name__"],
                    ["@functools.cached_property", f"def {name}(self): return [self.size]"],
                    [f"__{name} = {once}", f"def {name}(self): return self.__{name}"],
                    [f"class {name}:", f"    def __new__(cls): return {value}"],
                    [f"{name} = Named()"],
                    [f"{name} = [number * 2 for number in range(3)]"],
                    [f"def {name}(self): return [*(number for number in range(self.size))]"],
                    [f"{name} = functools.partialmethod(lambda self, x: (x, self.size), 3)"],
                    [f"for {name} in range(3): pass"],
                    [f"{name}: int = 5"],
                ]
            )
        )
        names.append(name)
    return lines, names


def changes(draw: Draw, module: Module, kind: str, names: list[str]) -> None:
    """Draw changes to a class after its definition."""
    for _ in range(draw(st.integers(0, 2))):
        name = draw(st.sampled_from([*names, module.name("later")]))
        value, once = module.value(draw), module.once(draw)
        line = draw(
            st.sampled_from(
                [
                    f"{kind}.{name} = {once}",
                    f"{kind}.{name} = lambda self: (self.size, {value})",
                    f"{kind}.{name} = property(lambda self: self.size)",
                    f"{kind}.{name} = staticmethod(lambda: {value})",
                    f"if {name!r} in vars({kind}): del {kind}.{name}",
                ]
            )
        )
        module.lines.append(line)
        names.append(name)


def look_at(draw: Draw, module: Module, value: str, names: list[str]) -> None:
    """Store a value in a randomly chosen way and make the call inspect it."""
    place = draw(
        st.sampled_from(["global", "closure", "default", "attribute", "table", "inline", "argument"])
    )
    kept = module.name("kept")
    if place == "argument":
        module.arguments.append(value)
    module.lines += {
        "global": [f"{kept} = {value}"],
        "closure": [f"{kept} = (lambda value: lambda: value)({value})"],
        "default": [f"def {kept}(value={value}): return value"],
        "attribute": [f"def {kept}(): return {kept}.value", f"{kept}.value = {value}"],
        "table": [f"{kept} = {{'a': [{value}]}}"],
        "inline": [f"def {kept}(): return {value}"],
        "argument": [],
    }[place]
    found = {
        "global": kept,
        "table": f"{kept}['a'][0]",
        "argument": f"given[{len(module.arguments) - 1}]",
    }.get(place, f"{kept}()")
    module.looks += [f"gone({found}, {name!r})" for name in dict.fromkeys(names)]
    if draw(st.booleans()):
        module.looks.append(found)


def ordinary_class(draw: Draw, module: Module) -> None:
    """A class statement with a dictionary of attributes."""
    kind = module.name("Thing")
    lines, names = members(draw, module)
    extra = ["", "abc.ABC", "typing.Generic[T]", "Parent", "Parent, metaclass=Meta", "typing.Protocol"]
    base = draw(st.sampled_from([*extra, *module.bases]))
    if draw(st.booleans()):
        module.lines.append("@known")
    size = draw(st.integers(0, 5))
    body = [f"size = {size}", *lines]
    if draw(st.booleans()):
        body += [f"def __init__(self, own={module.once(draw)}): self.own, self.size = own, {size + 1}"]
    module.lines += [f"class {kind}({base}):", *(f"    {line}" for line in body)]
    changes(draw, module, kind, names)
    if "Protocol" not in base:
        module.bases.append(kind)
        module.values.append(f"{kind}()")
        look_at(draw, module, f"{kind}()", [*names, "own"])


def data_class(draw: Draw, module: Module) -> None:
    """A dataclass of any options."""
    kind = module.name("Data")
    options = {name: draw(st.booleans()) for name in ("order", "frozen", "slots", "kw_only")}
    given = ", ".join(f"{name}=True" for name, is_on in options.items() if is_on)
    names = [module.name("f") for _ in range(draw(st.integers(1, 3)))]
    body = []
    for name in names:
        value = module.value(draw)
        body.append(
            draw(
                st.sampled_from(
                    [
                        f"{name}: object = field(default_factory=lambda: {value})",
                        f"{name}: float = {draw(WORKED_OUT)}",
                        f"{name}: int = field(default=3, repr=False, compare=False)",
                        f"{name}: typing.ClassVar[int] = 4",
                    ]
                )
            )
        )
    if draw(st.booleans()) and not options["frozen"]:
        body += ["given: InitVar[int] = 2", "made: int = field(init=False, default=0)"]
        body += ["def __post_init__(self, given): self.made = given + 1"]
        names.append("made")
    module.lines += [f"@dataclass({given})", f"class {kind}:", *(f"    {line}" for line in body)]
    module.values.append(f"{kind}()")
    look_at(draw, module, f"{kind}()", names)


def enumeration(draw: Draw, module: Module) -> None:
    """An enumeration of any kind."""
    kind = module.name("Kind")
    base = draw(st.sampled_from(["Enum", "IntEnum", "StrEnum", "Flag", "IntFlag"]))
    body = ["ONE = enum.auto()", "TWO = enum.auto()", "ALSO = ONE"]
    if base in ("Enum", "IntEnum"):
        body.append("LATE = random.randrange(9, 10**9)")
    body += [
        "@property",
        "def loud(self): return self.name + '!'",
        f"def more(self): return {module.value(draw)}",
    ]
    module.lines += [f"class {kind}(enum.{base}):", *(f"    {line}" for line in body)]
    if draw(st.booleans()):
        module.lines.append(f"{kind}.extra = lambda self: (self.value, {kind}.TWO.value)")
    module.values += [f"{kind}.ONE", f"{kind}.ALSO"]
    module.looks.append(f"[each.value for each in {kind}]")
    member = draw(st.sampled_from([f"{kind}.TWO", f"{kind}({kind}.ALSO.value)"]))
    look_at(draw, module, member, ["name", "value", "loud", "more", "extra"])


def tuple_class(draw: Draw, module: Module) -> None:
    """A named tuple, by statement or by call."""
    kind = module.name("Row")
    if draw(st.booleans()):
        module.lines += [
            f"class {kind}(typing.NamedTuple):",
            f"    x: object = {module.once(draw)}",
            f"    y: float = {draw(WORKED_OUT)}",
            "    def both(self): return self.y, self.x",
        ]
    else:
        module.lines.append(f"{kind} = namedtuple({kind!r}, 'x y', defaults=[{module.once(draw)}, 2])")
    module.values.append(f"{kind}()")
    look_at(draw, module, f"{kind}()", ["x", "y", "both", "_fields"])


def function(draw: Draw, module: Module) -> None:
    """Functions of many kinds, called by the call."""
    name, value, other = module.name("f"), module.value(draw), module.value(draw)
    once, again = module.once(draw), module.once(draw)
    lines, look = draw(
        st.sampled_from(
            [
                ([f"def {name}(x, y={once}, *, z={again}): return x, y, z"], f"{name}(1)"),
                ([f"{name} = lambda *x, **y: (x, y, {value})"], f"{name}(1, a=2)"),
                (["@functools.lru_cache(maxsize=3)", f"def {name}(x): return x, {value}"], f"{name}(1)"),
                (["@functools.singledispatch", f"def {name}(x): return {value}"], f"{name}(1)"),
                ([f"{name} = functools.partial(lambda x, y: (x, y), {once})"], f"{name}(y=1)"),
                ([f"def {name}(n): return [] if n == 0 else [*{name}(n - 1), {value}]"], f"{name}(3)"),
                ([f"def {name}():", f"    yield {value}", f"    yield from [{other}]"], f"list({name}())"),
                (
                    [
                        f"def make_{name}(total):",
                        "    def add(x):",
                        "        nonlocal total",
                        "        total += x",
                        f"        return total, {value}",
                        "    return add, lambda: total",
                        f"{name}, read_{name} = make_{name}(1)",
                    ],
                    f"({name}(2), read_{name}())",
                ),
                (
                    [
                        f"shared_{name} = [{once}]",
                        f"def {name}(items=shared_{name}):",
                        "    items.append(1)",
                        f"    return len(shared_{name})",
                    ],
                    f"({name}(), {name}())",
                ),
                ([f"{name} = {once}", f"def g_{name}(): return {name}", f"{name} = {again}"], f"g_{name}()"),
            ]
        )
    )
    module.lines += lines
    module.looks.append(look)


def shared(draw: Draw, module: Module) -> None:
    """One object in several places, changed in one and read in the others."""
    name = module.name("box")
    module.lines.append(f"{name} = {draw(st.sampled_from(['[]', 'Bag()', 'deque()', 'Bag(Bag())']))}")
    kept = [module.name("place") for _ in range(draw(st.integers(2, 4)))]
    found = []
    for place in kept:
        lines, look = draw(
            st.sampled_from(
                [
                    ([f"{place} = {name}"], place),
                    ([f"{place} = (lambda box: lambda: box)({name})"], f"{place}()"),
                    ([f"def {place}(*, box={name}): return box"], f"{place}()"),
                    ([f"def {place}(): return {place}.box", f"{place}.box = {name}"], f"{place}()"),
                    ([f"class {place}:", f"    box = {name}"], f"{place}.box"),
                    ([f"class {place}:", "    pass", f"{place}.box = {name}"], f"{place}().box"),
                    ([f"{place} = Bag({name})"], f"{place}.box"),
                    ([f"{place} = {{'a': ({name}, 1)}}"], f"{place}['a'][0]"),
                    ([f"{place} = functools.partial(lambda box: box, {name})"], f"{place}()"),
                    (
                        [
                            "@dataclass",
                            f"class {place}:",
                            f"    box: object = field(default_factory=lambda: {name})",
                        ],
                        f"{place}().box",
                    ),
                ]
            )
        )
        module.lines += lines
        found.append(look)
    if draw(st.booleans()):
        module.lines.append(
            f"del {name}" if not any("lambda: " + name in line for line in module.lines) else "pass"
        )
    module.looks += [f"({found[0]}.append(1), {', '.join(f'len({one})' for one in found)})"]
    module.looks += [f"{found[0]} is {one}" for one in found[1:]]


def defined_again(draw: Draw, module: Module) -> None:
    """A redefined class, with an instance of the earlier definition."""
    kind = module.name("Again")
    for age in ("old", "new"):
        size, get = module.once(draw), f"    def get(self): return {age!r}, self.size"
        module.lines += draw(
            st.sampled_from(
                [
                    [f"class {kind}:", f"    size = {size}", get],
                    [f"class {kind}(typing.NamedTuple):", f"    size: object = {size}", get],
                    [
                        "@dataclass",
                        f"class {kind}:",
                        f"    size: object = field(default_factory=lambda: {age!r})",
                        get,
                    ],
                    [
                        f"class {kind}:",
                        "    __slots__ = 'size'",
                        f"    def __init__(self, size={size}): self.size = size",
                        get,
                    ],
                ]
            )
        )
        module.lines += [f"{age}_{kind} = {kind}()"]
    module.refusable = True
    module.looks.append(f"(old_{kind}.get(), new_{kind}.get(), {kind}().get())")


def failure(draw: Draw, module: Module) -> None:
    """An exception that ends the call."""
    kind, value, other = module.name("Failed"), module.value(draw), module.value(draw)
    argument = draw(LITERALS)  # its text is part of the exception's
    base = draw(st.sampled_from(["Exception", "ValueError", "KeyError", "OSError", "RuntimeError"]))
    body = draw(
        st.sampled_from(
            [
                ["pass"],
                [f"code = {value}", "def __str__(self): return type(self.code).__name__"],
                [
                    "def __init__(self, *given):",
                    "    super().__init__('made', len(given))",
                    f"    self.code = {other}",
                ],
            ]
        )
    )
    module.lines += [
        f"class {kind}({base}):",
        *(f"    {line}" for line in body),
        "def fail(seen):",
        f"    error = {draw(st.sampled_from([kind, base]))}({argument}, 'text')",
        "    error.seen = seen",
        f"    error.add_note({draw(st.text('ab', max_size=3))!r})",
        "    raise error",
        "class Runner:",
        f"    def before(self): return {value}",
        "    def run(self, seen):",
        "        fail(seen)",
        "    @staticmethod",
        f"    def after(): return {other}",
    ]
    module.ending = draw(st.sampled_from(["fail(seen)", "Runner().run(seen)"]))


PARTS: Final = (
    ordinary_class,
    data_class,
    enumeration,
    tuple_class,
    function,
    function,
    shared,
    defined_again,
)


@st.composite
def modules(draw: Draw) -> Module:
    """Modules whose function ``call`` returns its observations of all their objects."""
    module = Module()
    for _ in range(draw(st.integers(1, 4))):
        draw(st.sampled_from(PARTS))(draw, module)
    if draw(st.integers(0, 4)) == 4:
        failure(draw, module)
    module.looks += ["KNOWN", "Meta.made", "list(Parent.children)"]
    module.is_notebook = draw(st.booleans())
    return module
