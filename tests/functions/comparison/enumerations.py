"""Enumerations of every kind."""

from typing import Final

from tests.functions.comparison.case import Case

CASES: Final = (
    Case(
        "members worked out here",
        "described(Level.HIGH)",
        "(7, 'HIGH', [Level.LOW, Level.HIGH], Level.HIGH)",
        """
import os
from enum import Enum
os.environ["CASE_HIGH"] = "7"
class Level(Enum):
    LOW = 1
    HIGH = int(os.environ.get("CASE_HIGH", "2"))
def described(level):
    return level.value, level.name, list(Level), Level(7)
""",
    ),
    Case(
        "auto and aliases",
        "described(Colour.ROT)",
        "('RED', [1, 2], ['RED', 'ROT', 'GREEN'], True, Colour.RED)",
        """
from enum import Enum, auto
class Colour(Enum):
    RED = auto()
    ROT = RED
    GREEN = auto()
def described(colour):
    values, names = [each.value for each in Colour], list(Colour.__members__)
    return colour.name, values, names, colour is Colour.RED, colour
""",
    ),
    Case(
        "own rule for automatic values",
        "described()",
        "(['red', 'green'], 'red')",
        """
from enum import Enum, auto
class Colour(Enum):
    def _generate_next_value_(name, start, count, last_values): return name.lower()
    RED = auto()
    GREEN = auto()
def described():
    return [each.value for each in Colour], Colour("red").value
""",
    ),
    Case(
        "own constructor methods and properties",
        "described(Planet.EARTH)",
        "(5.972, 9.8, 'Earth', Planet.MARS)",
        """
from enum import Enum
class Planet(Enum):
    EARTH = (5.972, 6371)
    MARS = (0.642, 3390)
    def __init__(self, mass, radius):
        self.mass, self.radius = mass, radius
    @property
    def gravity(self): return round(667430 * self.mass / self.radius / self.radius * 100, 1)
    def title(self): return self.name.capitalize()
    @classmethod
    def smallest(cls): return min(cls, key=lambda each: each.radius)
def described(planet):
    return planet.mass, planet.gravity, planet.title(), Planet.smallest()
""",
    ),
    Case(
        "own new with another value",
        "described(Coordinate.PX)",
        "(0, 'P.X', Coordinate.PY, [0, 1])",
        """
from enum import Enum
class Coordinate(bytes, Enum):
    def __new__(cls, value, label):
        one = bytes.__new__(cls, [value])
        one._value_ = value
        one.label = label
        return one
    PX = (0, "P.X")
    PY = (1, "P.Y")
def described(coordinate):
    return coordinate.value, coordinate.label, Coordinate(1), [each.value for each in Coordinate]
""",
    ),
    Case(
        "integers and text",
        "described(Size.SMALL, Word.YES)",
        "(2, True, 'yes!', 'YES', [Size.SMALL, Size.LARGE], 'yes')",
        """
from enum import IntEnum, StrEnum, auto
class Size(IntEnum):
    SMALL = 1
    LARGE = 5
class Word(StrEnum):
    YES = auto()
    NO = auto()
def described(size, word):
    return size + 1, size < Size.LARGE, word + "!", word.name, sorted(Size), str(word)
""",
    ),
    Case(
        "flags",
        "described(Access.READ | Access.WRITE)",
        "(3, True, False, Access.WRITE, Access(0), Access.ALL, 7)",
        """
from enum import Flag, auto
class Access(Flag):
    READ = auto()
    WRITE = auto()
    RUN = auto()
    ALL = READ | WRITE | RUN
def described(access):
    combined = access & ~Access.READ, access & Access.RUN, access | Access.RUN
    return access.value, Access.READ in access, Access.RUN in access, *combined, Access.ALL.value
""",
    ),
    Case(
        "integer flags with unknown bits",
        "described(Mode.R | 64)",
        "(68, True, Mode.R | Mode.W)",
        """
from enum import IntFlag
class Mode(IntFlag):
    R = 4
    W = 2
def described(mode):
    return int(mode), bool(mode & Mode.R), Mode.R | Mode.W
""",
    ),
    Case(
        "functional enumerations",
        "described(Animal.CAT, Shade.DARK)",
        "(2, Animal.ANT, Shade.DARK, 'dark')",
        """
from enum import Enum
Animal = Enum("Animal", "ANT CAT")
Shade = Enum("Shade", {"DARK": "dark", "LIGHT": "light"}, module=__name__)
def described(animal, shade):
    return animal.value, Animal["ANT"], Shade("dark"), shade.value
""",
    ),
    Case(
        "attributes set after the statement",
        "described(Colour.RED)",
        "('#f00', 'red!', 3)",
        """
from enum import Enum
class Colour(Enum):
    RED = 1
Colour.RED.code = "#f00"
Colour.count = 3
Colour.loud = lambda self: self.name.lower() + "!"
def described(colour):
    return colour.code, colour.loud(), Colour.count
""",
    ),
    Case(
        "lookup of a missing value",
        "described()",
        "(Colour.RED, Colour.NONE)",
        """
from enum import Enum
class Colour(Enum):
    NONE = 0
    RED = "red"
    @classmethod
    def _missing_(cls, value):
        return next((each for each in cls if str(each.value) == str(value).lower()), cls.NONE)
def described():
    return Colour("RED"), Colour("blue")
""",
    ),
    Case(
        "members that are functions of others and unhashable",
        "described(Route.LONG)",
        "(['a', 'b'], 2, Route.SHORT)",
        """
from enum import Enum, unique
@unique
class Route(Enum):
    SHORT = ["a"]
    LONG = [*SHORT, "b"]
    @property
    def size(self): return len(self.value)
def described(route):
    return route.value, route.size, Route(["a"])
""",
    ),
    Case(
        "dataclass as members",
        "described(Creature.DOG)",
        "('dog', 4, Creature.BEETLE)",
        """
from dataclasses import dataclass
from enum import Enum
@dataclass(frozen=True)
class Kind:
    name_: str
    legs: int
class Creature(Enum):
    BEETLE = Kind("beetle", 6)
    DOG = Kind("dog", 4)
def described(creature):
    return creature.value.name_, creature.value.legs, Creature(Kind("beetle", 6))
""",
    ),
    Case(
        "enumeration as key default and attribute",
        "described()",
        "({Colour.RED: 1}, Colour.GREEN, Colour.RED, True)",
        """
from enum import Enum
class Colour(Enum):
    RED = 1
    GREEN = 2
TABLE = {Colour.RED: 1}
class Brush:
    colour = Colour.RED
def described(colour=Colour.GREEN):
    return TABLE, colour, Brush.colour, Brush.colour is Colour(1)
""",
    ),
)
