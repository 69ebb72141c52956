"""Keep the attributes of named tuples in results.

The runtime's codec writes only a named tuple's fields. `keep_attributes` makes it pass a tuple that also has
attributes to `results_guest`. Units carry the function's source, line number and file name, so changing any
of them changes unit ids.
"""

from typing import Any


def keep_attributes() -> None:  # noqa: D103
    import sys

    encoder: Any = sys.modules["noria_guest.encoder"].Encoder
    write_fields = encoder.instance

    def instance(self: Any, value: Any, fields: Any) -> None:
        if isinstance(value, tuple) and type(value).__dictoffset__ and vars(value) and not self.naming:
            self.refer(value, ("a named tuple with extra attributes", "return them separately"))
        else:
            write_fields(self, value, fields)

    encoder.instance = instance
