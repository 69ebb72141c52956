"""Copy a future's value without running the code of its classes.

`copy.deepcopy` would lose what ``__getstate__`` omits, pass an exception's message through its ``__init__``
again, and call an attribute ``__deepcopy__`` that a miner has set.
"""

from __future__ import annotations

import copy
from abc import ABC
from collections import Counter, OrderedDict, defaultdict, deque
from contextlib import suppress
from functools import lru_cache
from pathlib import Path, PurePosixPath
from types import MemberDescriptorType, SimpleNamespace
from typing import Any, Final, Generic

from noria.client.remote import Remote
from noria.work.carried.object_guest import is_standard
from noria.work.guest.encoder import SCALARS
from noria.work.science_guest.libraries import is_library_class

IMMUTABLE: Final = SCALARS | {type(Path()), PurePosixPath, Remote}
COLLECTIONS: Final = frozenset({list, deque, set, dict, OrderedDict, defaultdict, Counter})
OPEN_BASES: Final = (object, tuple, SimpleNamespace, ABC, Generic)
"""The standard classes whose instances hold only attributes, or the items of a tuple."""


def copied(value: Any, done: dict[int, Any]) -> Any:
    """Return a deep copy that shares only immutable values and exceptions. `done` has the copies by `id`."""
    kind: Any = type(value)
    if kind in IMMUTABLE or issubclass(kind, BaseException | Remote):
        return value
    if id(value) in done:
        return done[id(value)]
    if kind in COLLECTIONS:
        return _collection(value, done)
    if not _is_open(kind):
        return copy.deepcopy(value, done)
    if issubclass(kind, tuple):
        made = tuple.__new__(kind, [copied(item, done) for item in tuple.__iter__(value)])
    else:
        made = (SimpleNamespace if issubclass(kind, SimpleNamespace) else object).__new__(kind)
    # A tuple's items may lead back to it.
    if done.setdefault(id(value), made) is made:
        if kind.__dictoffset__:
            vars(made).update({name: copied(item, done) for name, item in vars(value).items()})
        for slot in slots_of(kind):
            with suppress(AttributeError):
                slot.__set__(made, copied(slot.__get__(value), done))
    return done[id(value)]


def has_only_attributes(kind: Any) -> bool:
    """Whether `vars` gives the whole state of the instances of a user's class."""
    return bool(_is_open(kind) and kind.__dictoffset__ and not slots_of(kind) and not issubclass(kind, tuple))


def _collection(value: Any, done: dict[int, Any]) -> Any:
    made = done[id(value)] = type(value).copy(value)
    is_mapping = isinstance(value, dict)
    if IMMUTABLE.issuperset(map(type, [*value, *value.values()] if is_mapping else value)):
        return made
    made.clear()
    if is_mapping:
        for key, item in value.items():
            made[copied(key, done)] = copied(item, done)
    else:
        (made.update if type(value) is set else made.extend)([copied(item, done) for item in value])
    return made


@lru_cache(maxsize=1024)
def _is_open(kind: Any) -> bool:
    """Whether the attributes and slots of an instance, and a tuple's items, are its whole state."""
    # Compiled classes are immutable.
    is_compiled = 1 << 8
    return not is_library_class(kind) and all(
        base in OPEN_BASES or not (is_standard(base) or base.__flags__ & is_compiled) for base in kind.__mro__
    )


@lru_cache(maxsize=1024)
def slots_of(kind: Any) -> list[MemberDescriptorType]:
    """Return the slots that a class and its bases declare."""
    members = (member for base in kind.__mro__ if base not in OPEN_BASES for member in vars(base).values())
    return [member for member in members if type(member) is MemberDescriptorType]
