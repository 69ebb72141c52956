"""Encode results that the Python runtime's codec refuses. Units carry this file's code.

It handles exceptions as values, instances with slots, subclasses of builtin types, classes, added attributes
and times in a named zone. `noria.work.result_parts` decodes them. After a change to the code, which changes
unit ids, run `noria.work.results_text`. Comments and docstrings are not sent.
"""

from __future__ import annotations

import errno
import linecache
import opcode
import os
import re
import types
from typing import Any

from noria_guest import harness  # type: ignore[import-not-found]
from noria_guest.encoder import Encoder  # type: ignore[import-not-found]
from noria_guest.kinds import UnencodableValue  # type: ignore[import-not-found]

plainly: Any = None
described: Any = None
"""The harness's original `encode` and `describe`, set by `extend`."""

EXTENDED = b"\x02"
"""First byte of an encoding with parts."""

PLAIN = {"int": "__pos__", "float": "__pos__", "complex": "__pos__", "str": "__str__"}
"""Methods that extract the builtin value from an instance of a subclass. Other types are copied."""

probing: list[Any] = []
"""The attribute whose encoding is being tried."""


class Part:
    """Stands for an object that the host makes from a name and a content."""

    __slots__ = ("taken",)

    def __init__(self, name: str, *content: Any) -> None:
        self.taken: Any = name, content, {}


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
    if kind is Part:
        return item.taken  # type: ignore[no-any-return]
    if isinstance(item, type):
        return "type", (named(item, class_name),), {}
    if kind.__module__ == "zoneinfo" and item.key:
        return "zoneinfo:ZoneInfo", (item.key,), {}
    if kind.__module__.partition(".")[0] in ("dateutil", "pytz") and (zone := library_zone(item)):
        return zone  # type: ignore[no-any-return]
    if kind.__module__ == "datetime":
        names = ("year", "month", "day", "hour", "minute", "second", "microsecond", "tzinfo", "fold")
        fields = {one: getattr(item, one) for one in names if hasattr(item, one)}
        if kind.__name__ == "datetime":
            return "zone:moment", (item.utcoffset(),), fields
        return f"datetime:{kind.__name__}", (), fields
    if kind.__module__ == "types" and kind.__name__ == "SimpleNamespace":
        return "types:SimpleNamespace", (), dict(vars(item))
    if kind.__module__ == "_io" and kind.__name__ in ("BytesIO", "StringIO"):
        return "io:stream", (item.getvalue(), item.tell()), {}
    if kind.__module__ == "collections" and kind.__name__ in ("Counter", "OrderedDict"):
        return "attributes", (kind(item),), dict(vars(item))
    if kind.__module__ == "random" and kind.__name__ == "Random":
        bare = kind(0)
        bare.setstate(item.getstate())
        return "attributes", (bare,), dict(vars(item))
    base: Any = next(one for one in kind.__mro__ if one.__module__ == "builtins")
    if isinstance(item, BaseException):
        kind, content, state = exception_parts(item, class_name.__self__)
        if item.__cause__ is not None:
            state["__cause__"] = item.__cause__
        return named(kind, class_name), content, sendable(state, class_name.__self__)
    if kind.__module__.partition(".")[0] in harness.sys.stdlib_module_names:
        return None
    state = state_of(item)
    if hasattr(kind, "__dataclass_fields__"):
        # The host computes a cached value again if it cannot be sent.
        for name in list(state):
            is_cached = type(getattr(kind, name, None)).__name__ == "cached_property"
            if is_cached and not can_encode(state[name], class_name.__self__):
                del state[name]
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


def state_of(item: Any) -> dict[str, Any]:
    """Return an object's attributes and slots."""
    state = dict(getattr(item, "__dict__", {}))
    for owner in type(item).__mro__:
        for name, slot in vars(owner).items() if "__slots__" in vars(owner) else ():
            if isinstance(slot, types.MemberDescriptorType) and hasattr(item, name):
                state[name] = getattr(item, name)
    return state


def library_zone(zone: Any) -> Any:
    """Reduce a zone of dateutil or pytz to what defines it, or return None."""
    name = type(zone).__name__
    if type(zone).__module__.startswith("pytz") and hasattr(zone, "localize"):
        if hasattr(zone, "_tzinfos"):
            return "zone:pytz", (zone.zone, zone._utcoffset, zone._dst, zone._tzname), {}
        return "zone:pytz", (zone.zone, zone.utcoffset(None)), {}
    if name == "tzfile":
        key = (getattr(zone, "key", None) or zone._filename).rpartition("zoneinfo/")[2]
        if not re.fullmatch(r"\w[\w+/-]{0,63}", key):
            raise UnencodableValue("a time zone without a name", "use astimezone() with a named zone")
        return "zone:dateutil", ("named", key, None), {}
    if name in ("tzutc", "tzlocal", "tzoffset") and zone.utcoffset(None) is not None:
        label = zone._tznames[0] if name == "tzlocal" else zone.tzname(None)
        kind = "UTC" if label == "UTC" and not zone.utcoffset(None) else "fixed"
        return "zone:dateutil", (kind, label, zone.utcoffset(None)), {}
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
    kind, content, state = exception_parts(error, program)
    state.pop("__notes__", None)
    state = sendable(state, program)
    return raised._replace(
        kind=f"{kind.__module__}:{kind.__qualname__}",
        notes=(*raised.notes, *state.pop("__notes__", ())),
        arguments=harness.encoded(content, program),
        attributes=harness.encoded(state, program),
    )


def can_encode(value: Any, program: Any) -> bool:
    """Whether an attribute has an encoding. One that is nested in another is judged with it."""
    if probing:
        return True
    probing.append(value)
    try:
        return harness.encoded(value, program) is not None
    finally:
        probing.clear()


def sendable(state: dict[str, Any], program: Any) -> dict[str, Any]:
    """Replace the attributes of an exception that cannot be encoded with a note."""
    sent = {name: value for name, value in state.items() if type(name) is str and can_encode(value, program)}
    if lost := [str(name) for name in state if name not in sent]:
        note = f"These attributes could not be sent from the sandbox: {', '.join(lost)}"
        sent["__notes__"] = [*sent.get("__notes__", ()), note]
    return sent


def exception_parts(error: Any, program: Any) -> Any:
    """Return an exception's class, arguments and attributes."""
    kind = type(error)
    base: Any = next(one for one in kind.__mro__ if one.__module__ == "builtins")
    _, content, *more = base.__reduce__(error)
    state = {**state_of(error), **((more[0] or {}) if more else {})}
    if isinstance(error, NameError) and error.name is not None:
        state["name"] = error.name
    if not isinstance(error, OSError):
        return kind, tuple(content), state
    names = ("errno", "strerror", "filename", "winerror", "filename2")
    given = dict(zip(names, content, strict=False)) if 2 <= len(content) <= 5 else {}
    for name in names:
        if getattr(error, name, None) is not None and getattr(error, name) is not given.get(name):
            state[name] = getattr(error, name)
    program.show_sources()
    cache: Any = linecache.cache
    sources = {file: entry[2] for file, entry in cache.items() if entry[1:2] == (None,)}
    code = "".join("".join(lines) for lines in sources.values())
    is_ours = has_our_number(error, sources, code)
    for fields in (given, state):
        translate(fields, error.errno, is_ours)
    # `OSError` chooses a subclass by the number, which the host must do for a number of its own.
    is_chosen = given and not is_ours and kind is type(OSError(content[0], ""))
    is_named = (
        f"{kind.__name__}({error.errno}," in code if "OSError(" in code else f"{kind.__name__}(" in code
    )
    if is_chosen and not is_named and kind not in program.classes.values():
        kind = OSError
    return kind, tuple(given.values() or content), state


def translate(fields: dict[str, Any], number: Any, is_ours: bool) -> None:
    """Let the host choose the number and the system's message, which differ between systems."""
    for name, value in fields.items():
        if name in ("filename", "filename2") and isinstance(value, os.PathLike):
            fields[name] = Part("os:path", os.fspath(value))
    if type(number) is int and 0 < number < 256:
        local = errno.errorcode.get(number, "") if is_ours else number
        if is_ours and fields.get("errno") is number:
            fields["errno"] = Part("os:errno", local)
        if type(fields.get("strerror")) is str and fields["strerror"] == os.strerror(number):
            fields["strerror"] = Part("os:strerror", local)


def has_our_number(error: Any, sources: Any, code: str, depth: int = 0) -> bool:
    """Whether an `OSError` has a number of the sandbox's system, and not one that the user wrote or sent."""
    number, frames = error.errno, error.__traceback__
    if type(number) is not int or not 0 < number < 256:
        return False
    while frames is not None and frames.tb_next is not None:
        frames = frames.tb_next
    if frames is not None:
        raiser = frames.tb_frame.f_code
        is_statement = raiser.co_code[frames.tb_lasti] == opcode.opmap["RAISE_VARARGS"]
        if not is_statement or raiser.co_filename not in (*sources, "<string>"):
            return number in errno.errorcode or error.strerror == os.strerror(number)
    if any(getattr(errno, word, None) == number for word in re.findall(r"\bE[A-Z0-9]+\b", code)):
        return True
    if re.search(r"(getattr|vars)\(errno|errorcode", code):
        return number in errno.errorcode
    if error.strerror == os.strerror(number) and "strerror(" not in code:
        return True
    earlier = error.__context__
    is_copied = isinstance(earlier, OSError) and earlier.errno == number and depth < 16
    return is_copied and has_our_number(earlier, sources, code, depth + 1)
