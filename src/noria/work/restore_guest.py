"""Open a pickle of `object_guest`, and use its object. Unit ids depend on each function's text and line."""

from typing import Any


def restore_object(data: bytes, code: tuple[Any, ...], is_host: bool) -> Any:
    """Unpickle an object that refers to the user's functions and classes by their positions in `code`."""
    import io
    import pickle
    import types

    def inner_function(outer: Any, place: Any, variables: Any, defaults: Any, named: Any) -> Any:
        codes = [outer.__code__]
        for each in codes:
            codes += [one for one in each.co_consts if type(one) is types.CodeType]
        matches = [one for one in codes[1:] if (one.co_name, one.co_firstlineno) == place]
        if len(matches) != 1:
            raise LookupError(f"{outer.__name__} has changed: line {place[1]} had the function {place[0]}")
        cells = tuple(types.CellType(variables[name]) for name in matches[0].co_freevars)
        made = types.FunctionType(matches[0], outer.__globals__, None, defaults, cells)
        made.__kwdefaults__ = named
        return made

    def set_state(made: Any, parts: Any) -> None:
        state, added = parts
        if state is not None and hasattr(made, "__setstate__"):
            made.__setstate__(state)
        elif type(state) is tuple:
            for name, item in state[1].items():
                object.__setattr__(made, name, item)
        vars(made).update(added)

    class Unpickler(pickle.Unpickler):
        def persistent_load(self, key: Any) -> Any:
            if key == "generator":
                return __import__("numpy.random.mtrand").random.mtrand._rand
            helpers = {"inner_function": inner_function, "set_state": set_state}
            return code[key] if type(key) is int else helpers[key]

        def find_class(self, module: str, name: str) -> Any:
            if is_host and module.startswith("pathlib") and name == "PosixPath":
                # The next call would upload a `Path`.
                name = "PurePosixPath"
            return super().find_class(module, name)

    return Unpickler(io.BytesIO(data)).load()


def use_object(target: Any, action: Any, positional: Any, named: Any, items_max: int) -> tuple[Any, ...]:
    """Apply a function to the object, or call its method of this name. Return (form, answer, parts, files).

    The form is "value", "items" for an iterator, "method" for such an attribute, "changed", or "argument" if
    an argument changed. `parts` are the paths in the answer to the object's own mutable parts. `files` has
    the content and position of each argument that is a file in memory.
    """
    import collections.abc
    import functools
    import io
    import itertools
    import pickle
    import sys
    import types
    import zlib

    caches = {
        "matplotlib": {"_cid_gen"},
        "networkx": {"__networkx_cache__"},
        "pandas": {"_cache"},
        "scipy": {"_has_canonical_format", "_has_sorted_indices"},
        "statsmodels": {
            "_cache",
            "diagn",
            "het_scale",
            "_summary_cache",
            "_nobs_int",
            "_wexog_singular_values",
        }
        | {"_summary_statistics_cache", "_tmp_like_exog", "predict_start", "predict_end", "predict_dates"}
        | {"_colwidths"},
    }
    fixed = {type(None), bool, int, float, complex, str, bytes}
    seen: dict[int, Any] = {}

    @functools.cache
    def cached_names(kind: Any) -> set[str]:
        members = (pair for base in kind.__mro__ for pair in vars(base).items())
        names = {name for name, one in members if isinstance(one, functools.cached_property)}
        return names.union(*(caches.get(str(one.__module__).partition(".")[0], ()) for one in kind.__mro__))

    def owner(value: Any) -> Any:
        array: Any = getattr(sys.modules.get("numpy"), "ndarray", ())
        while isinstance(value, array) and value.base is not None:
            value = value.base
        return value

    def without(state: Any, names: set[str]) -> Any:
        if type(state) is tuple:
            return tuple(without(one, names) or None if type(one) is dict else one for one in state)
        if type(state) is not dict:
            return state
        for name in names & state.keys():
            held = state[name].values() if type(state[name]) is dict else ()
            seen.update({id(one): one for one in map(owner, (state[name], *held))})
        return {name: item for name, item in state.items() if name not in names} or None

    class Snapshot(pickle.Pickler):
        def persistent_id(self, value: Any) -> Any:
            kind = type(value)
            if kind in fixed:
                return None
            if type(kind).__name__ == "_DTypeMeta":
                # It makes no difference whether arrays share their equal types.
                return value.str, value.names
            is_new = id(value) not in seen
            seen[id(value)], seen[id(owner(value))] = value, owner(value)
            if kind is types.FunctionType and is_new and "<locals>" in value.__code__.co_qualname:
                return id(value), [cell.cell_contents for cell in value.__closure__ or ()]
            # The search trees of scikit-learn count their queries.
            is_tree = kind.__name__.startswith(("KDTree", "BallTree"))
            is_shared = value is getattr(sys.modules.get("numpy.random.mtrand"), "_rand", self)
            is_code = isinstance(value, (type, types.FunctionType, types.ModuleType))
            return id(value) if is_tree or is_shared or is_code else None

        def reducer_override(self, value: Any) -> Any:
            kind: Any = type(value)
            if not (names := cached_names(kind)) or type(parts := value.__reduce_ex__(5)) is str:
                return NotImplemented
            return *parts[:2], without(parts[2] if parts[2:] else None, names), *parts[3:]

    def snapshot(value: Any) -> Any:
        seen.clear()
        file, sums = io.BytesIO(), []
        try:
            Snapshot(file, 5, buffer_callback=lambda data: sums.append(zlib.crc32(data.raw()))).dump(value)
        except (pickle.PicklingError, TypeError, AttributeError, ValueError):
            return None
        return file.getvalue(), sums

    def paths(value: Any, path: tuple[int, ...]) -> Any:
        kind = type(value)
        if kind is not tuple and id(owner(value)) in seen:
            yield path
        elif kind in (list, tuple, dict) and len(path) < 32:
            for place, item in enumerate(value.values() if kind is dict else value):
                if type(item) not in fixed:
                    yield from paths(item, (*path, place))

    given = [*positional, *named.values()]
    files = [one for one in given if type(one) in (io.BytesIO, io.StringIO)]
    given = [one for one in given if type(one) not in (io.BytesIO, io.StringIO)]
    given_before, before = snapshot(given), snapshot(target)
    if before is None:
        raise TypeError("the object cannot be checked for changes: use it inside a submitted function")
    if type(action) is str:
        name, function = action, getattr(target, action)
        answer = function(*positional, **named)
    else:
        name, function, answer = "", None, action(target, *positional)
    form = "items" if isinstance(answer, collections.abc.Iterator) else "value"
    if form == "items" or isinstance(answer, collections.abc.MappingView):
        answer = list(itertools.islice(answer, items_max + 1))
        if len(answer) > items_max:
            raise ValueError(
                f"the object gives more than {items_max} items: use it inside a submitted function"
            )
    if action is getattr:
        function = getattr(type(target), positional[0], None)
        is_bound = getattr(answer, "__self__", None) is target if callable(answer) else False
        # Descriptors such as scikit-learn's `available_if` may bind a method in a closure.
        if is_bound or type(answer) is types.MethodType or (type(answer) is types.FunctionType and function):
            return "method", None, [], []
    if snapshot(given) != given_before:
        return "argument", None, [], []
    # Matplotlib computes ticks and layout when they are read or drawn, and keeps them all over the figure.
    is_drawing = str(getattr(getattr(function, "fget", function), "__module__", "")).startswith("matplotlib.")
    is_reading = is_drawing and (action is getattr or name.startswith(("get_", "savefig")))
    if snapshot(target) != before and not is_reading:
        return "changed", None, [], []
    return form, answer, list(paths(answer, ())), [(one.getvalue(), one.tell()) for one in files]
