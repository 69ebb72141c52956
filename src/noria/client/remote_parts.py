"""Watch the copies that a `Remote` gave of its own parts, because a change to them would be lost."""

from __future__ import annotations

import hashlib
import pickle
from types import FunctionType, SimpleNamespace
from typing import Any

from noria.functions.capture.pickled import Pickled
from noria.work.guest.encoder import SCALARS


class LentParts:
    """Notices if the user changes a copy that a `Remote` gave of one of its parts, such as an attribute.

    The change would not reach the closed object, so its next use raises an error. Each `Remote` among the
    answers shares this record.
    """

    def __init__(self) -> None:
        self._copies: dict[object, tuple[Any, bytes, str]] = {}

    def lend(self, answer: Any, paths: list[tuple[int, ...]], use: object, label: str) -> Any:
        """Watch the parts at these untrusted paths. A repeated `use` gives the same part, as natively."""
        levels: dict[int, list[Any]] = {}
        parts = []
        for path in paths:
            part = answer
            for place in path:
                if id(part) not in levels:
                    levels[id(part)] = _items(part)
                # A container that returned whole is a `Remote`, which refuses changes itself.
                part = levels[id(part)][place] if 0 <= place < len(levels[id(part)]) else None
            if part is not None and not isinstance(part, Pickled):
                parts.append(part)
        if not parts:
            return answer
        is_whole = parts[0] is answer
        key = (is_whole and _digest(use)) or object()
        entry = (parts, _digest(parts), label)
        kept = self._copies.setdefault(key, entry)[0]
        return kept[0] if is_whole else answer

    def take_change(self) -> str | None:
        """Forget a copy that has changed, and return its label."""
        for key, (parts, digest, label) in self._copies.copy().items():
            if _digest(parts) != digest:
                self._copies.pop(key, None)
                return label
        return None

    def share(self, answer: Any) -> None:
        """Let each `Remote` in an answer use this record."""
        waiting = [answer]
        seen = set()
        while waiting:
            if isinstance(value := waiting.pop(), Pickled):
                object.__setattr__(value, "_lent", self)
            elif id(value) not in seen:
                seen.add(id(value))
                waiting += [item for item in _items(value) if type(item) not in SCALARS]


def _items(value: Any) -> list[Any]:
    if isinstance(value, dict):
        return list(dict.values(value))
    return list(value) if isinstance(value, list | tuple) else []


class _PartDigestPickler(pickle.Pickler):
    """A pickler that only serves to hash a lent part. It calls no attribute that a miner has set."""

    def reducer_override(self, value: Any) -> Any:
        if isinstance(value, Pickled):
            return bytes, (value._pickle.data,)
        if value is not bytes and isinstance(value, type | FunctionType):
            return bytes, (b"%d" % id(value),)
        state = getattr(value, "__dict__", {}) if value is not bytes else {}
        if any(str(name).startswith("__") for name in state):
            # `pickle` would call an attribute such as `__reduce_ex__` that a miner has set.
            return bytes, (), dict(state)
        if type(value).__module__.startswith("scipy.sparse."):
            # A sparse matrix notes facts about its format when it is read.
            return bytes, (), {name: item for name, item in state.items() if not name.startswith("_has_")}
        return NotImplemented


def _digest(value: object) -> bytes:
    """Hash a value's state. A value that `pickle` refuses has the empty digest."""
    digest = hashlib.sha256()
    try:
        _PartDigestPickler(SimpleNamespace(write=digest.update), 4).dump(value)
    except Exception:
        return b""
    return digest.digest()
