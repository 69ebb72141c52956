"""Install `results_guest` in the harness of the Python runtime.

Units whose results may need it carry the source, line number and file name of `extend`, so changing any of
them changes unit ids. `source` is the compressed fallback for values that the harness's codec refuses. It is
compiled at first use, because most units never need it. Its frames count as part of the harness's package,
which tracebacks omit. `whole` makes the codec refuse the `recipes.OPEN_TYPES` if they have added attributes.
The text must contain none of `streams.SIGNS`, or every such unit would pay for a stream.
"""

from typing import Any


def extend(source: bytes) -> None:  # noqa: D103
    import sys

    harness: Any = sys.modules["noria_guest.harness"]
    globals()["__package__"] = "noria_guest"
    plainly, described = harness.encode, harness.describe
    names: dict[str, Any] = {"__package__": "noria_guest"}

    def more(name: str) -> Any:
        if name not in names:
            import zlib

            exec(zlib.decompress(source), names)
            names.update(plainly=plainly, described=described)
        return names[name]

    def encode(value: Any, **options: Any) -> Any:
        try:
            return plainly(value, **options)
        except harness.UnencodableValue:
            return more("encode")(value, **options)

    def describe(error: Any, program: Any) -> Any:
        try:
            return more("describe")(error, program)
        except Exception:
            return described(error, program)

    def whole(value: Any) -> Any:
        is_generator = not isinstance(value, dict)
        if len(vars(value)) > is_generator:
            raise types.Unsupported("it has attributes")
        return (value.getstate() if is_generator else dict(value),)

    harness.encode, harness.describe = encode, describe
    types: Any = sys.modules["noria_guest.extensions"]
    for name, (_, make) in types._TABLE.items():
        if name.endswith(("Counter", "OrderedDict", "Random")):
            types._TABLE[name] = whole, make
    types._known.clear()
