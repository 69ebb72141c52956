"""Recipes that rebuild a class from its current attributes, without its class statement.

Methods are sent as source and all other attributes as data. The class body, the user's metaclass,
``__init_subclass__`` and ``__set_name__`` do not run again: their effects are already in the attributes.
"""

from __future__ import annotations

import collections
import dataclasses
import enum
import functools
import types
import typing
from types import FunctionType
from typing import Any, Final

from noria.functions.capture.origins import attribute_of
from noria.functions.capture.recipes import Recipe, guest_function, is_standard
from noria.functions.capture.reduction import plain_value
from noria.work.carried import class_guest
from noria.work.guest.encoder import SCALARS
from noria.work.guest.kinds import HEAP_TYPE, is_ordinary

_IMPLICIT: Final = frozenset(
    {
        *("__dict__", "__weakref__", "__module__", "__qualname__", "__slots__", "__orig_bases__"),
        *("__annotations__", "__annotate__", "__annotate_func__", "__annotations_cache__"),
        "__conditional_annotations__",
        *("__static_attributes__", "__firstlineno__", "__type_params__", "__classdictcell__"),
        *("_abc_impl", "__parameters__", "_is_protocol", "_is_runtime_protocol", "__protocol_attrs__"),
        *("__non_callable_proto_members__", "__dataclass_fields__", "__dataclass_params__"),
    }
)  # fmt: skip
"""Attributes that Python sets on a new class, or that are sent separately."""

_SLOT: Final = (types.MemberDescriptorType, types.GetSetDescriptorType)

_WRAPPERS: Final = (staticmethod, classmethod, property)

_METHODS: Final = (
    FunctionType,
    staticmethod,
    classmethod,
    property,
    functools.cached_property,
    functools.partialmethod,
)
"""Attributes that a class is created with. Other values may refer back to the class, so they are set later.
"""

_DATACLASS: Final = frozenset(
    {
        *(
            "__init__",
            "__repr__",
            "__eq__",
            "__lt__",
            "__le__",
            "__gt__",
            "__ge__",
            "__hash__",
            "__replace__",
        ),
        *("__setattr__", "__delattr__", "__getstate__", "__setstate__", "__match_args__"),
    }
)
"""Attributes that `dataclasses` may generate."""

_ENUMERATION: Final = frozenset(
    {
        *("__new__", "__new_member__", "_new_member_", "_use_args_", "_member_names_", "_member_map_"),
        *("_value2member_map_", "_hashable_values_", "_unhashable_values_", "_unhashable_values_map_"),
        *("_member_type_", "_value_repr_", "_boundary_", "_flag_mask_", "_singles_mask_", "_all_bits_"),
        *("_inverted_", "_generate_next_value_"),
    }
)
"""Attributes that `enum` sets on a class."""

_MEMBER: Final = frozenset({"_value_", "_name_", "__objclass__", "_sort_order_", "_inverted_"})
"""Attributes that `enum` sets on a member."""

MAKE_ENUMERATION: Final = guest_function(class_guest.enumeration)
ANNOTATE_MEMBERS: Final = guest_function(class_guest.annotate)


def class_recipe(kind: type, name: str, annotated: dict[str, Any] | None, ignored: str = "") -> Recipe:
    """Return the recipe of a user's class. `Recipe.after` fills in the class once it exists.

    Parameters
    ----------
    kind
        The class to rebuild.
    name
        A unique qualified name to create it under.
    annotated
        Its annotations, or None if the code does not read them. Then only the necessary names are sent.
    ignored
        An attribute to leave out of the initial namespace.
    """
    if issubclass(kind, tuple) and "_fields" in vars(kind) and kind.__bases__ == (tuple,):
        return _named_tuple(kind, annotated)
    if type(kind).__module__ == "typing" and type(kind).__name__ == "_TypedDictMeta":
        return _typed_dictionary(kind, annotated)
    if isinstance(kind, enum.EnumMeta):
        return _enumeration(kind, name)
    namespace = _namespace(kind, name, annotated)
    namespace.pop(ignored, None)
    if "__dataclass_params__" in vars(kind):
        return _dataclass(kind, namespace, annotated)
    return _plain_class(kind, namespace, _attributes(kind, namespace))


def is_compiled_class(kind: type) -> bool:
    """Whether a heap type comes from an extension module, not from a class statement."""
    kinds = (types.GetSetDescriptorType, types.MethodDescriptorType, types.ClassMethodDescriptorType)
    return bool(kind.__flags__ & HEAP_TYPE) and any(
        isinstance(value, kinds) and value.__objclass__ is kind and name not in ("__dict__", "__weakref__")
        for name, value in vars(kind).items()
    )


def is_method(value: object) -> bool:
    """Whether an attribute depends only on functions, so that the class can be created with it."""
    kind = type(value)
    return kind in _METHODS or (isinstance(value, _WRAPPERS) and not hasattr(kind, "__set_name__"))


def codec_supports(kind: Any) -> bool:
    """Whether the runtime's codec can encode instances of a class."""
    if hasattr(kind, "__dataclass_fields__"):
        return bool(kind.__new__ is object.__new__)
    return is_ordinary(kind) or isinstance(kind, enum.EnumMeta) or hasattr(kind, "_fields")


def hooks_of(kind: type) -> list[type]:
    """Return the bases whose ``__init_subclass__`` would run when the class is rebuilt."""
    return [
        base
        for base in kind.__mro__[1:]
        if "__init_subclass__" in vars(base) and base.__module__ not in ("builtins", "typing")
    ]


def annotations_of(value: Any) -> dict[str, Any]:
    """Return a class's or function's own annotations, as strings if they use undefined names."""
    try:
        found = vars(value).get("__annotations__") if isinstance(value, type) else value.__annotations__
        if found is None and isinstance(value, type):
            found = value.__annotations__ if "__annotate_func__" in vars(value) else None
    except NameError:
        import annotationlib  # type: ignore[import-not-found, unused-ignore]

        found = annotationlib.get_annotations(value, format=annotationlib.Format.STRING)
    return dict(found or {})


def _namespace(kind: type, name: str, annotated: dict[str, Any] | None) -> dict[str, Any]:
    """Return the initial namespace of a class: methods and scalars, in definition order."""
    attributes = vars(kind)
    namespace: dict[str, Any] = {"__module__": kind.__module__, "__qualname__": name}
    for key in ("__slots__", "__orig_bases__"):
        if key in attributes:
            namespace[key] = attributes[key]
    if annotated is None and getattr(kind, "_is_protocol", False):
        annotated = dict.fromkeys(annotations_of(kind), "object")
    if annotated:
        namespace["__annotations__"] = annotated
    for key, value in attributes.items():
        if (
            key not in _IMPLICIT
            and key != "__doc__"
            and not isinstance(value, _SLOT)
            and not _is_of_typing(value)
        ):
            # A placeholder preserves the attribute order until the real value can be set.
            empty = type(value)() if type(value) in (list, dict, set) else None
            namespace[key] = value if is_method(value) or type(value) in SCALARS else empty
    return namespace


def _is_of_typing(value: Any) -> bool:
    """Whether `typing` added this attribute to a protocol."""
    function = attribute_of(value, "__func__", value)
    return isinstance(function, FunctionType) and function.__module__ == "typing"


def _attributes(kind: type, names: dict[str, Any]) -> tuple[tuple[object, ...], ...]:
    """Return the calls that set the attributes missing from the initial namespace."""
    return tuple(
        (type.__setattr__, key, value)
        for key, value in vars(kind).items()
        if (key in names and not is_method(value) and type(value) not in SCALARS) or key == "__doc__"
    )


def _plain_class(kind: type, namespace: dict[str, Any], after: tuple[tuple[object, ...], ...]) -> Recipe:
    """Return the call that creates a class, running only the standard library's part of its metaclass."""
    meta: Any = type(kind)
    arguments = (kind.__name__, kind.__bases__, namespace)
    if getattr(kind, "_is_runtime_protocol", False) and vars(kind).get("_is_protocol"):
        after = (*after, (typing.runtime_checkable,))
    if is_standard(meta):
        return Recipe(meta, arguments, after=after)
    maker = next(base.__new__ for base in meta.__mro__ if is_standard(base))
    return Recipe(maker, (meta, *arguments), after=after)


def _dataclass(kind: Any, namespace: dict[str, Any], annotated: dict[str, Any] | None) -> Recipe:
    """Return the recipe of a dataclass: its fields, the decorator, then the user's attributes."""
    params = kind.__dataclass_params__
    attributes = vars(kind)
    inherited = {
        id(one) for base in kind.__mro__[1:] for one in getattr(base, "__dataclass_fields__", {}).values()
    }
    fields = {key: one for key, one in kind.__dataclass_fields__.items() if id(one) not in inherited}
    generated = {key for key in _DATACLASS if key in attributes and _is_generated(attributes[key])}
    positional = tuple(one.name for one in dataclasses.fields(kind) if one.init and not one.kw_only)
    if attributes.get("__match_args__") != positional:
        generated.discard("__match_args__")
    slots = tuple(attributes.get("__slots__", ()))
    is_slotted = (
        "__slots__" in attributes
        and {*slots} - {"__weakref__"} <= fields.keys()
        and "__dict__" not in attributes
    )
    types_of: dict[str, object] = {}
    first: dict[str, Any] = {"__module__": namespace["__module__"], "__qualname__": namespace["__qualname__"]}
    for key, one in fields.items():
        role = one._field_type.name
        if role == "_FIELD_CLASSVAR":
            types_of[key] = typing.ClassVar
            continue
        types_of[key] = (
            dataclasses.InitVar(object) if role == "_FIELD_INITVAR" else (annotated or {}).get(key, "object")
        )
        given = _field(one)
        if given is not dataclasses.MISSING:
            first[key] = given
    first["__annotations__"] = types_of
    if "__slots__" in attributes and not is_slotted:
        first["__slots__"] = attributes["__slots__"]
    if "__orig_bases__" in attributes:
        first["__orig_bases__"] = attributes["__orig_bases__"]
    if not is_slotted:
        # Not with slots: `dataclass` then recreates the class and inspects its methods.
        first |= {
            key: value for key, value in namespace.items() if is_method(value) and key not in _DATACLASS
        }
    elif hasattr(kind, "__post_init__"):
        first["__post_init__"] = None
    options = {
        "init": "__init__" in generated,
        "repr": "__repr__" in generated,
        "eq": params.eq and ("__eq__" in attributes),
        "order": "__lt__" in generated,
        "unsafe_hash": params.unsafe_hash and "__hash__" in generated,
        "frozen": params.frozen,
        "match_args": "__match_args__" in attributes,
    }
    usual = {"init": True, "repr": True, "eq": True, "match_args": True}
    options = {key: value for key, value in options.items() if value != usual.get(key, False)}
    if is_slotted:
        options |= {"slots": True, **({"weakref_slot": True} if "__weakref__" in slots else {})}
    rest = {
        key
        for key in namespace
        if (key not in first or first[key] is None is not namespace[key]) and key not in generated
    }
    defaults = {key: one.default for key, one in fields.items() if one.default is not dataclasses.MISSING}
    after = [
        (type.__setattr__, key, value)
        for key, value in attributes.items()
        if (key in rest and key not in _IMPLICIT)
        or key == "__doc__"
        or (key in defaults and value is not defaults[key] and not isinstance(value, _SLOT))
    ]
    bare = _plain_class(kind, first, ())
    return Recipe(Recipe(dataclasses.dataclass, (), options), (bare,), after=tuple(after))


def _field(one: Any) -> object:
    """Return a field's default, or a `dataclasses.field` recipe if it has other options."""
    options = {
        key: getattr(one, key)
        for key, usual in (
            ("init", True),
            ("repr", True),
            ("hash", None),
            ("compare", True),
            ("kw_only", False),
        )
        if getattr(one, key) != usual
    }
    for key in ("default", "default_factory"):
        if getattr(one, key) is not dataclasses.MISSING:
            options[key] = getattr(one, key)
    if one.metadata:
        options["metadata"] = dict(one.metadata)
    if getattr(one, "doc", None) is not None:
        options["doc"] = one.doc
    if options.keys() <= {"default"}:
        return options.get("default", dataclasses.MISSING)
    return Recipe(dataclasses.field, (), options)


def _is_generated(value: Any) -> bool:
    """Whether `dataclasses` generated this attribute."""
    if not isinstance(value, FunctionType):
        return value is None or isinstance(value, tuple)
    inner = getattr(value, "__wrapped__", value)
    return inner.__code__.co_qualname.startswith("__create_fn__.") or inner.__module__ == "dataclasses"


def _named_tuple(kind: Any, annotated: dict[str, Any] | None) -> Recipe:
    """Return the recipe of a named tuple, defined with or without a class statement."""
    defaults = (kind.__new__.__defaults__ or ())[-len(kind._fields) :]
    like = collections.namedtuple(kind.__name__, kind._fields, rename=True)  # type: ignore[misc]
    usual = vars(like)  # Keep `like` referenced: garbage collection would clear this mapping.
    after: list[tuple[object, ...]] = [
        (type.__setattr__, key, value)
        for key, value in vars(kind).items()
        if key not in _IMPLICIT
        and not _is_same(value, usual.get(key, dataclasses.MISSING))
        and key != "_field_defaults"
    ]
    named = {"module": kind.__module__, **({"defaults": defaults} if defaults else {})}
    if any(field.startswith("_") for field in kind._fields):
        named["rename"] = True
    if annotated:
        after.append((type.__setattr__, "__annotations__", annotated))
    return Recipe(collections.namedtuple, (kind.__name__, list(kind._fields)), named, after=tuple(after))


def _is_same(value: Any, usual: Any) -> bool:
    """Whether an attribute of a named tuple is still the one that `collections` generated."""
    value = attribute_of(value, "__func__", value)
    usual = attribute_of(usual, "__func__", usual)
    if isinstance(value, FunctionType) and isinstance(usual, FunctionType):
        made_for = str(value.__globals__.get("__name__"))
        return made_for.startswith("namedtuple_") or made_for == "collections"
    return type(value) is type(usual) and (value == usual or not isinstance(value, str | tuple | dict))


def _typed_dictionary(kind: Any, annotated: dict[str, Any] | None) -> Recipe:
    """Return the recipe of a `typing.TypedDict`, whose instances are plain dictionaries."""
    names = ("__module__", "__qualname__", "__doc__", "__total__", "__required_keys__", "__optional_keys__")
    after = tuple((type.__setattr__, key, getattr(kind, key)) for key in names)
    return Recipe(
        typing.TypedDict,
        (kind.__name__, annotated or dict.fromkeys(kind.__annotations__, object)),
        after=after,
    )


def _enumeration(kind: Any, name: str) -> Recipe:
    """Return the recipe of an enumeration with its current members."""
    members = kind._member_map_
    base = kind.__bases__[-1]
    after: list[tuple[object, ...]] = [
        (type.__setattr__, key, value)
        for key, value in vars(kind).items()
        if key not in _IMPLICIT
        and key not in members
        and (key not in _ENUMERATION or _is_users(value))
        and getattr(base, key, dataclasses.MISSING) is not value
    ]
    more = {
        key: {note: value for note, value in vars(one).items() if note not in _MEMBER}
        for key, one in members.items()
        if one._name_ == key
    }
    more = {key: annotated for key, annotated in more.items() if annotated}
    data = kind._member_type_
    is_plain = data.__new__ is object.__new__
    standard = object if is_plain else next(one for one in data.__mro__ if is_standard(one))
    listed = [(key, one._value_, () if is_plain else _content(standard, one)) for key, one in members.items()]
    names = {"__module__": kind.__module__, "__qualname__": name}
    names |= {key: value for _, key, value in after if is_method(value) and key[0] != "_"}  # type: ignore[misc, index]
    after = [one for one in after if one[1] not in names]
    if more:
        after.append((ANNOTATE_MEMBERS, more))
    return Recipe(
        MAKE_ENUMERATION,
        (type(kind), kind.__name__, kind.__bases__, names, standard, listed),
        {"boundary": kind._boundary_} if issubclass(kind, enum.Flag) else {},
        after=tuple(after),
    )


def _is_users(value: Any) -> bool:
    """Whether a function is defined outside the standard library."""
    function = attribute_of(value, "__func__", value)
    return isinstance(function, FunctionType) and not is_standard(function)


def _content(standard: Any, member: Any) -> tuple[Any, ...]:
    """Return the arguments that rebuild a member's value of the mixed-in type `standard`."""
    plain = plain_value(standard, member)
    return (plain,) if plain is not None else tuple(standard.__reduce__(member)[1])
