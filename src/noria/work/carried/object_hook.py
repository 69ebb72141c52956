"""Guest code that hands a result to `object_guest` if the codec refuses it."""

import marshal
import sys
import zlib
from typing import Any


def install(code: bytes, shared: list[int], is_strict: bool) -> None:
    """Define ``begin``, which precedes each call. `code` is the compressed bytecode of `object_guest`."""
    harness: Any = sys.modules["noria_guest.harness"]
    # Tracebacks omit the frames of the harness's package.
    names: dict[str, Any] = {"__package__": "noria_guest", "__name__": __name__}

    def begin(position: int, numbers: list[int]) -> None:
        plain = harness.encode

        def encode(value: Any, **options: Any) -> Any:
            if options.get("path") != "result":
                return plain(value, **options)
            try:
                if not is_strict:
                    return plain(value, **options)
            except harness.UnencodableValue:
                pass
            program = options["class_name"].__self__
            if "Packer" not in names:
                exec(marshal.loads(zlib.decompress(code)), names)
            return names["Packer"](plain, program, position, shared + numbers).encode(value)

        harness.encode = encode
        hook = getattr(sys.modules.get("noria_patches.notices"), "_hook", [None])
        if hook[0] is plain:
            hook[0] = encode

    globals().update(begin=begin, __package__="noria_guest")
