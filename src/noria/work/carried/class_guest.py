"""Rebuild enumerations inside the Python runtime.

Units carry each function's source, line number and file name, so changing any of them changes unit ids.
The functions are short, do their own imports, and are documented here instead of in docstrings.

`enumeration` creates members with exactly the given values, bypassing their constructors. It takes `meta`,
`name`, `bases` and `names` as `type` does. `data` is the mixed-in type, or `object`. Each entry of `members`
is a name, a value and the arguments that construct the mixed-in value. An alias has the value of an earlier
member.

`annotate` sets the members' other attributes.
"""

from typing import Any


def enumeration(  # noqa: D103
    meta: Any, name: Any, bases: Any, names: Any, data: Any, members: Any, **options: Any
) -> Any:
    import enum

    def make(kind: Any, *place: Any) -> Any:
        which: Any = place
        while isinstance(which, tuple):
            (which,) = which
        made = data.__new__(kind, *members[which][2])
        made._value_ = members[which][1]
        return made

    held: Any = enum.EnumMeta.__prepare__(name, bases)
    if members:
        names |= {"__new__": make, "__init__": lambda self, *place: None}
    names |= {member[0]: place for place, member in enumerate(members)}
    for key, value in names.items():
        held[key] = value
    kind = enum.EnumMeta.__new__(meta, name, bases, held, **options)
    if members:
        type.__delattr__(kind, "__init__")
        type.__delattr__(kind, "__new_member__")
    return kind


def annotate(kind: Any, notes: Any) -> None:  # noqa: D103
    for name, attributes in notes.items():
        vars(kind._member_map_[name]).update(attributes)
