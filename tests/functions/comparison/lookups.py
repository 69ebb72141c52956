"""Names, modules and types that a program looks up while it runs."""

from typing import Final

from tests.functions.comparison.case import Case

CASES: Final = (
    Case(
        "module looked up by its name",
        "f()",
        "(5, 5)",
        """
import sys
OTHER = 5
def get(module): return module.OTHER
def f(): return get(sys.modules[__name__]), getattr(sys.modules[__name__], "OTHER")
""",
        refusable=True,
    ),
    Case(
        "names looked up in globals",
        "f()",
        "(3, 3, 3)",
        """
LEVEL = 3
def f(): return globals()["LEVEL"], eval("LEVEL"), globals().get("LEVEL", 0)
""",
        refusable=True,
    ),
    Case(
        "functions that convert by annotations",
        "f('3', '4.5')",
        "(3, 4.5)",
        """
import functools, inspect
def converted(function):
    @functools.wraps(function)
    def wrapper(*given):
        kinds = [each.annotation for each in inspect.signature(function).parameters.values()]
        return function(*(kind(value) for kind, value in zip(kinds, given)))
    return wrapper
@converted
def f(x: int, y: float): return x, y
""",
    ),
    Case(
        "types read at run time",
        "f()",
        "['int', 'list[str]', 'Other']",
        """
import typing
class Other:
    pass
class Item:
    x: int
    names: list[str]
    other: "Other"
def f(): return [getattr(kind, "__name__", "") if isinstance(kind, type) and not hasattr(kind, "__args__")
                 else str(kind) for kind in typing.get_type_hints(Item).values()]
""",
    ),
    Case(
        "module imported again while its older function lives",
        "f()",
        "(1, 2)",
        """
import sys
from case_again import get as old_get
old_module = sys.modules.pop("case_again")
from case_again import get as new_get
old_module.K = 1
def f(): return old_get(), new_get()
""",
        refusable=True,
        others={"case_again": "K = 2\ndef get():\n    return K\n"},
    ),
    Case(
        "one function over two sets of globals",
        "f()",
        "(1, 5)",
        """
import types
K = 1
def own(): return K
names = {"K": 5, "__name__": __name__, "__builtins__": __builtins__}
other = types.FunctionType(own.__code__, names, "other")
def f(): return own(), other()
""",
        refusable=True,
    ),
)
