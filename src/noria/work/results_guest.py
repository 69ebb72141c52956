"""Encode results that the Python runtime's codec refuses. Units carry this file's code.

It handles exceptions as values, instances with slots, subclasses of builtin types, classes, and times in a
named zone. `noria.work.result_parts` decodes them. After a change to the code, which changes unit ids, run
`noria.work.results_text`. Comments and docstrings are not sent.
"""

from __future__ import annotations

from typing import Any

from noria_guest import harness  # type: ignore[import-not-found]
from noria_guest.encoder import Encoder  # type: ignore[import-not-found]
from noria_guest.kinds import SLOTS, UnencodableValue  # type: ignore[import-not-found]

plainly: Any = None
described: Any = None
"""The harness's original `encode` and `describe`, set by `extend`."""

names_errno = False
"""Whether the user's code uses `errno`, and so the sandbox's error numbers. Set by `extend`."""

EXTENDED = b"\x02"
"""First byte of an encoding with parts."""

PLAIN = {"int": "__pos__", "float": "__pos__", "complex": "__pos__", "str": "__str__"}
"""Methods that extract the builtin value from an instance of a subclass. Other types are copied."""


def encode(value: Any, path: str = "value", class_name: Any = None, limit: int = 64 << 20) -> bytes:
    """Encode a value, with each object that the codec refuses as a separate part."""
    numbers: dict[int, int] = {}
    parts: list[Any] = []
    kept: list[Any] = []

    def reference(item: Any) -> int | None:
        if id(item) not in numbers:
            taken = apart(item, class_name)
            if taken is None:
                return None
            numbers[id(item)] = len(parts)
            kept.append(item)
            place = len(parts)
            parts.append(None)
            kind, content, state = taken
            parts[place] = (kind, written(content), written(state))
        return numbers[id(item)]

    def written(item: Any, place: str = "") -> bytes:
        encoded: bytes = Encoder(class_name, reference, limit).encode(item, place)
        return encoded

    main = written(value, path)
    whole: bytes = plainly((main, tuple(parts)), path=path, limit=limit)
    return EXTENDED + whole


def apart(item: Any, class_name: Any) -> tuple[str, tuple[Any, ...], dict[str, Any]] | None:
    """Reduce an object to (type name, content, attributes)."""
    kind: Any = type(item)
    if isinstance(item, type):
        return "type", (named(item, class_name),), {}
    if kind.__module__ == "zoneinfo" and item.key:
        return "zoneinfo:ZoneInfo", (item.key,), {}
    if kind.__module__ == "datetime":
        names = ("year", "month", "day", "hour", "minute", "second", "microsecond", "tzinfo", "fold")
        return (
            f"datetime:{kind.__name__}",
            (),
            {one: getattr(item, one) for one in names if hasattr(item, one)},
        )
    if kind.__module__ == "types" and kind.__name__ == "SimpleNamespace":
        return "types:SimpleNamespace", (), dict(vars(item))
    if kind.__module__ == "_io" and kind.__name__ in ("BytesIO", "StringIO"):
        return f"io:{kind.__name__}", (item.getvalue(),), {}
    base: Any = next(one for one in kind.__mro__ if one.__module__ == "builtins")
    state: dict[str, Any]
    if isinstance(item, BaseException):
        _, content, *more = base.__reduce__(item)
        return named(kind, class_name), tuple(content), dict(more[0] or {}) if more else {}
    if kind.__module__.partition(".")[0] in harness.sys.stdlib_module_names:
        return None
    state = dict(getattr(item, "__dict__", {}))
    for one in kind.__mro__:
        slots = vars(one).get("__slots__", ())
        for slot in (slots,) if isinstance(slots, str) else slots:
            if slot not in SLOTS:
                own = f"_{one.__name__.lstrip('_')}{slot}" if slot[:2] == "__" and slot[-2:] != "__" else slot
                if hasattr(item, own):
                    state[own] = getattr(item, own)
    if base is object:
        return named(kind, class_name), (), state
    if base.__name__ in PLAIN:
        return named(kind, class_name), (getattr(base, PLAIN[base.__name__])(item),), state
    if base in (bytes, bytearray, tuple):
        return named(kind, class_name), (base.__getitem__(item, slice(None)),), state
    if base in (list, set, frozenset):
        return named(kind, class_name), (base(base.__iter__(item)),), state
    if base is dict:
        return named(kind, class_name), (dict(dict.items(item)),), state
    return None


def named(kind: Any, class_name: Any) -> str:
    """Return the name under which the host knows a class."""
    name = f"{kind.__module__}:{kind.__qualname__}"
    return name if kind.__module__.partition(".")[0] in harness.sys.stdlib_module_names else class_name(kind)


def describe(error: BaseException, program: Any) -> Any:
    """Serialise an exception, omitting only the attributes that cannot be encoded."""
    raised = described(error, program)
    if isinstance(error, UnencodableValue):
        return raised
    base: Any = next(one for one in type(error).__mro__ if one.__module__ == "builtins")
    try:
        _, content, *more = base.__reduce__(error)
    except Exception:
        return raised
    state = {**vars(error), **((more[0] or {}) if more else {})}
    if isinstance(error, OSError) and type(error.errno) is int:
        import errno
        import os

        number, text, *files = content
        is_systems = text == os.strerror(number)
        state["errno name"] = None
        if is_systems or names_errno:
            # Error numbers and their messages differ between systems.
            state["errno name"] = errno.errorcode.get(number, "")
            content = (number, None if is_systems else text, *files)
    sent = {}
    for name, value in state.items():
        if name != "__notes__" and type(name) is str and harness.encoded(value, program) is not None:
            sent[name] = value
    return raised._replace(
        arguments=harness.encoded(tuple(content), program), attributes=harness.encoded(sent, program)
    )
