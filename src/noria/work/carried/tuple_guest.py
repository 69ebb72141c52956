"""Keep the attributes of named tuples, and the cached values and slots of dataclasses, in results.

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


def keep_state() -> None:  # noqa: D103
    import sys

    encoder: Any = sys.modules["noria_guest.encoder"].Encoder
    write_fields = encoder.instance

    def instance(self: Any, value: Any, fields: Any) -> None:
        state = None if isinstance(value, tuple) or self.naming else object.__getstate__(value)
        tables: Any = state if isinstance(state, tuple) else [state]
        if any(name not in fields for table in tables for name in table or ()):
            self.refer(value, ("a dataclass with state beyond its fields", "make it a field"))
        else:
            write_fields(self, value, fields)

    encoder.instance = instance
