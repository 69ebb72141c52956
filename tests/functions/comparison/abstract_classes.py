"""Generic and abstract classes, protocols and metaclasses."""

from typing import Final

from tests.functions.comparison.case import Case

CASES: Final = (
    Case(
        "generic classes",
        "described(Stack[int]())",
        "(3, 'T', 'int')",
        """
from typing import Generic, TypeVar
T = TypeVar("T")
class Stack(Generic[T]):
    def __init__(self) -> None: self.items: list[T] = []
    def push(self, item: T) -> T:
        self.items.append(item)
        return item
class Numbers(Stack[int]):
    pass
def described(stack):
    return stack.push(3), Stack.__parameters__[0].__name__, Numbers.__orig_bases__[0].__args__[0].__name__
""",
    ),
    Case(
        "protocols checked at run time",
        "described(Duck())",
        "(True, False)",
        """
from typing import Protocol, runtime_checkable
@runtime_checkable
class Quacks(Protocol):
    def quack(self) -> str: ...
class Duck:
    def quack(self): return "quack"
def described(thing):
    return isinstance(thing, Quacks), isinstance(3, Quacks)
""",
    ),
    Case(
        "abstract classes with registered ones",
        "described(Box())",
        "(True, True, False, 'Box', 'abstract')",
        """
import abc
class Shape(abc.ABC):
    @abc.abstractmethod
    def area(self): ...
    def name(self): return type(self).__name__
class Box(Shape):
    def area(self): return 1
@Shape.register
class Foreign:
    pass
Shape.register(list)
def described(box):
    try:
        Shape()
    except TypeError:
        kind = "abstract"
    return isinstance(Foreign(), Shape), isinstance([], Shape), isinstance((), Shape), box.name(), kind
""",
    ),
    Case(
        "abstract class of the library with a mixin",
        "described(Bag(['b', 'a']))",
        "(True, 2, ['b', 'a'], False)",
        """
from collections.abc import Collection, Iterable
class Bag(Collection):
    def __init__(self, items): self.items = items
    def __contains__(self, item): return item in self.items
    def __iter__(self): return iter(self.items)
    def __len__(self): return len(self.items)
def described(bag):
    return isinstance(bag, Iterable), len(bag), list(bag), 3 in bag
""",
    ),
    Case(
        "metaclass with attributes and methods",
        "described()",
        "(3, ['a', 'b', 'c'], 'Letters!', True)",
        """
class Meta(type):
    size = 3
    def __iter__(cls): return iter(cls.letters)
    def __str__(cls): return cls.__name__ + "!"
    def __contains__(cls, letter): return letter in cls.letters
class Letters(metaclass=Meta):
    letters = ["a", "b", "c"]
def described():
    return Letters.size, list(Letters), str(Letters), "a" in Letters
""",
    ),
    Case(
        "metaclass that prepares the namespace",
        "described()",
        "['FIRST', 'SECOND']",
        """
class Members(dict):
    def __init__(self): self["names"] = []
    def __setitem__(self, key, value):
        super().__setitem__(key, value)
        if key.isupper():
            self["names"].append(key)
class Meta(type):
    def __prepare__(name, bases): return Members()
class Thing(metaclass=Meta):
    FIRST = 1
    SECOND = 2
def described():
    return Thing.names
""",
    ),
    Case(
        "init subclass that takes a name only once",
        "f()",
        "(['A', 'B'], 'b')",
        """
class Base:
    names = []
    def __init_subclass__(cls):
        if cls.__name__ in Base.names:
            raise TypeError("this name is taken")
        Base.names.append(cls.__name__)
class A(Base):
    pass
class B(Base):
    def get(self): return "b"
def f(): return Base.names, B().get()
""",
    ),
    Case(
        "metaclass that takes a name only once",
        "f()",
        "(['A'], 'a', 1)",
        """
class Meta(type):
    names = []
    def __init__(cls, name, bases, members):
        super().__init__(name, bases, members)
        if name in Meta.names:
            raise TypeError("this name is taken")
        Meta.names.append(name)
        cls.number = len(Meta.names)
class A(metaclass=Meta):
    def get(self): return "a"
def f(): return Meta.names, A().get(), A.number
""",
    ),
    Case(
        "metaclass that makes single instances",
        "f()",
        "(True, 4)",
        """
class Single(type):
    made = {}
    def __call__(cls, *given):
        if cls not in cls.made:
            cls.made[cls] = super().__call__(*given)
        return cls.made[cls]
class Settings(metaclass=Single):
    def __init__(self): self.level = 3
Settings().level = 4
def f(): return Settings() is Settings(), Settings().level
""",
    ),
    Case(
        "metaclass that decides what is an instance",
        "f()",
        "(True, False, True)",
        """
class Meta(type):
    def __instancecheck__(cls, value): return value == 3
    def __subclasscheck__(cls, kind): return kind is int
class Three(metaclass=Meta):
    pass
def f(): return isinstance(3, Three), isinstance("3", Three), issubclass(int, Three)
""",
    ),
)
