"""Refuse a call that reaches the sandbox's own `hash` through its data, where no edit can replace it."""

from __future__ import annotations

import builtins
from itertools import chain
from types import BuiltinMethodType, FunctionType
from typing import Final

from noria.functions.capture.analysis.warnings import EVALUATORS, Risk, has_hash
from noria.functions.capture.dependencies import is_users
from noria.functions.capture.graph import FunctionCapture
from noria.functions.capture.source import function_source
from noria.work.guest import container

BUILT_IN: Final = {id(one): one for one in vars(builtins).values() if type(one) is BuiltinMethodType}
TABLE_MIN: Final = 16
"""Ordinary data holds a few built-in functions, such as `min`. With this many, it has a table of them."""


def check_hash_in_data(name: str, function: FunctionCapture, walk: FunctionCapture, data: bytes) -> None:
    """Check the finished walk of a function or of its arguments, and the data that it has encoded."""
    # An interpreter of formulas has `hash` in its table of built-in functions. Only a formula would call it.
    is_interpreter = len(BUILT_IN.keys() & walk.numbers.keys()) >= TABLE_MIN
    if (
        not is_interpreter
        and id(hash) in walk.numbers
        and (walk is function or id(hash) not in function.numbers)
    ):
        Risk.HASH.check(name, walk.options.setup.allowed)
    values = (step[-1] for step in walk.steps if step[0] in (container.GLOBAL, container.FILL))
    sources = (
        function_source(value)
        for value, _ in chain(function.by_value, walk.by_value)
        if isinstance(value, FunctionType) and is_users(str(value.__globals__.get("__name__")), walk)
    )
    if any(map(has_hash, (data, *values))) and (
        is_interpreter
        or id(eval) in walk.numbers
        or id(exec) in walk.numbers
        or any(each in source.uses.names for source in sources for each in EVALUATORS)
    ):
        Risk.HASH.check(name, walk.options.setup.allowed)
