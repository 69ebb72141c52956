"""Add the builtins that edited source calls. Unit ids depend on the text and line of each function.

The patches search a call's text for `int32` and for sources of positions, so these functions name neither.
"""

from typing import Any


def warn(notices: bytes) -> None:  # noqa: D103
    import builtins
    import sys

    own: dict[str, Any] = {}

    def tell(text: str) -> None:
        if "noria_patches" in sys.modules:
            own.update(vars(sys.modules["noria_patches"].notices))
        elif not own:
            exec(__import__("marshal").loads(__import__("zlib").decompress(notices)), own)
        frame = sys._getframe(2)
        own["warn"](f"{text} [used by {frame.f_code.co_filename.rpartition('/')[2]}, line {frame.f_lineno}]")

    vars(builtins)["_noria_warn"] = tell


def order(warning: str) -> None:  # noqa: D103
    import builtins
    import sys

    visits: dict[Any, int] = {}
    sets = set, frozenset

    def is_number(item: Any) -> bool:
        return all(map(is_number, item)) if isinstance(item, tuple) else hasattr(item, "imag")

    def has_other_hash(item: Any) -> bool:
        return isinstance(item, tuple) or item not in (hash(item), -1)

    def check(items: Any) -> Any:
        if isinstance(items, sets) and len(items) > 1:
            frame = sys._getframe(1)
            place = frame.f_code.co_filename, frame.f_lineno
            visits[place] = visit = visits.get(place, 0) + 1
            # A loop pays for only a few searches. Texts and objects have no fixed order natively either.
            if not visit & visit - 1 and all(map(is_number, items)) and any(map(has_other_hash, items)):
                vars(builtins)["_noria_warn"](warning)
        return items

    vars(builtins)["_noria_order"] = check


def errno(warning: str) -> None:  # noqa: D103
    import builtins

    def check(error: Any) -> Any:
        if isinstance(error, OSError) and type(error.errno) is int:
            vars(builtins)["_noria_warn"](warning)
        return error

    vars(builtins)["_noria_errno"] = check


def size(warning: str) -> None:  # noqa: D103
    import builtins
    import sys
    import weakref

    known: Any = weakref.WeakValueDictionary()

    def owner(value: Any) -> Any:
        """Return the array or scalar that holds the memory of signed 32-bit integers."""
        np: Any = sys.modules.get("numpy")
        value = getattr(value, "_values", None) if type(value).__module__.startswith("pandas") else value
        if np and isinstance(value, np.dtype):
            value = np.empty(0, value)
        if not (np and isinstance(value, (np.ndarray, np.generic))) or value.dtype.char not in "li":
            return None
        return value.base if isinstance(value.base, np.ndarray) else value

    def exact(result: Any) -> Any:
        """Remember an array that has 32 bits on every machine."""
        if hasattr(array := owner(result), "__len__"):
            known[id(array)] = array
        return result

    def check(value: Any) -> Any:
        array = owner(value)
        # The call's own data is a view of bytes, and has the type that it was sent with.
        memory = getattr(array, "base", None)
        is_data = isinstance(getattr(memory, "obj", memory), (bytes, bytearray))
        if not (array is None or id(array) in known or is_data):
            vars(builtins)["_noria_warn"](warning)
        return value

    vars(builtins).update(_noria_exact=exact, _noria_size=check)
