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


def number(warning: str) -> None:  # noqa: D103
    import builtins

    def check(value: Any) -> Any:
        if type(value) is int:
            vars(builtins)["_noria_warn"](warning)
        return value

    vars(builtins)["_noria_number"] = check


def packing(_: str) -> None:  # noqa: D103
    import builtins

    def call(function: Any, /, *positional: Any, **named: Any) -> Any:
        if getattr(function, "__module__", "") == "_struct" and positional:
            codes, *rest = positional
            codes = codes.decode() if type(codes) is bytes else codes
            if type(codes) is str and codes[:1] not in "<>=!":
                positional = codes.translate(str.maketrans("lLnNP", "qQqQQ")), *rest
        return function(*positional, **named)

    vars(builtins)["_noria_struct"] = lambda function: call.__get__(function)


def hashing(warning: str) -> None:  # noqa: D103
    import _imp
    import builtins

    # These are CPython's algorithms for 64 bits, with the hash seed 0 that native calls have too.
    prime, mask, plain = 2**61 - 1, 2**64 - 1, hash

    def of_tuple(items: Any) -> int:
        mixed = 2870177450012600261
        for item in items:
            mixed = mixed + native(item) * 14029467366897019727 & mask
            mixed = (mixed << 31 | mixed >> 33) * 11400714785074694791 & mask
        return mixed + (len(items) ^ 2870177450012600261 ^ 3527539)

    def of_set(items: Any) -> int:
        mixed = (len(items) + 1) * 1927868237
        for item in map(native, items):
            mixed ^= (item ^ 89869747 ^ item << 16) * 3644798167 & mask
        return (mixed ^ mixed >> 11 ^ mixed >> 25) * 69069 + 907133923

    def of_text(text: Any) -> int:
        if isinstance(text, str):
            top = ord(max(text, default="a"))
            encoding = "latin-1" if top < 256 else "utf-16-le" if top < 65536 else "utf-32-le"
            text = text.encode(encoding, "surrogatepass")
        return int.from_bytes(_imp.source_hash(0, text), "little") if text else 0

    def of_real(value: Any) -> int:
        top, bottom = value.as_integer_ratio() if hasattr(value, "as_integer_ratio") else (int(value), 1)
        return abs(top) * pow(bottom, -1, prime) % prime * (-1 if top < 0 else 1)  # type: ignore[no-any-return]

    def native(value: Any, /) -> int:
        narrow = plain(value)
        method: Any = type(value).__hash__
        if method is tuple.__hash__:
            wide = of_tuple(value)
        elif method is frozenset.__hash__:
            wide = of_set(value)
        elif isinstance(value, (str, bytes)):
            wide = of_text(value)
        elif isinstance(value, complex):
            wide = native(value.real) + 1000003 * native(value.imag)
        elif hasattr(value, "imag"):
            wide = of_real(value) if value == value and abs(value) != float("inf") else narrow
        elif hasattr(value, "__dataclass_fields__") and method is not object.__hash__:
            fields = value.__dataclass_fields__.values()
            names = [one.name for one in fields if (one.compare if one.hash is None else one.hash)]
            parts = tuple(getattr(value, name) for name in names)
            wide = of_tuple(parts) if plain(parts) == narrow else unknown(narrow)
        elif hasattr(value, "_name_") and narrow == plain(value._name_):
            wide = of_text(value._name_)
        else:
            # A hash that comes from an address is arbitrary on every machine.
            wide = narrow if value is None or method is object.__hash__ else unknown(narrow)
        wide = (wide + 2**63 & mask) - 2**63
        return -2 if wide == -1 else wide

    def unknown(narrow: int) -> int:
        vars(builtins)["_noria_warn"](warning)
        return narrow

    vars(builtins)["_noria_hash"] = lambda function: native if function is plain else function
