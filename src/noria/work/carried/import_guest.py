"""Stand in for the modules that the user's code imports inside ``try``, and that cannot be sent.

Such an import succeeds on the user's machine, so it must succeed in the call too. Otherwise the call would
silently take its fallback. Only a use of the module fails. Code that asks ``find_spec`` instead of
importing is watched too. Unit ids depend on the text of each function.
"""

from typing import Any


def stand_in(modules: Any) -> None:  # noqa: D103
    import builtins

    plain: Any = builtins.__import__
    # Each call of a scientific group repeats its steps.
    if hasattr(plain, "absent"):
        plain.absent.update(modules)
        return
    absent = set(modules)
    operations = """
        call getitem setitem iter len contains enter exit bool str repr format eq hash lt le gt ge int float
        index neg abs add sub mul truediv floordiv mod pow radd rsub rmul rtruediv rfloordiv rmod rpow
        reduce_ex
    """

    def placeholder(module: str) -> Any:
        def use(*_: Any) -> Any:
            raise ImportError(f"the optional module {module} was not sent")

        def attribute(_: Any, name: str) -> Any:
            return use() if name.startswith("__") else part()

        methods: dict[str, Any] = {f"__{name}__": lambda *_, **__: use() for name in operations.split()}
        # No object in the sandbox belongs to a class of the absent module.
        part = type(
            "Absent", (), {**methods, "__getattr__": attribute, "__instancecheck__": lambda *_: False}
        )
        return type("Absent", (part,), {"__bool__": lambda _: True})()

    def guarded(
        name: str, globals: Any = None, locals: Any = None, fromlist: Any = (), level: int = 0
    ) -> Any:
        # Only the modules that steps build have the module itself under this name, and not its dictionary.
        if not globals or globals.get("__builtins__") is not builtins or name not in absent:
            return plain(name, globals, locals, fromlist, level)
        try:
            module = plain(name, globals, locals, fromlist, level)
        except ImportError:
            return placeholder(name)
        return module if all(hasattr(module, one) for one in fromlist or ()) else placeholder(name)

    vars(guarded)["absent"] = absent
    vars(builtins)["__import__"] = guarded


def watch_specs(modules: Any) -> None:  # noqa: D103
    import sys
    from importlib import machinery, util

    names = vars(util)
    plain = names.setdefault("plain_find_spec", names["_find_spec"])
    miss = globals()["_noria_miss"]

    def find(name: str, path: Any) -> Any:
        return plain(name, path) or miss("module", name)

    # The code may already hold `find_spec` itself, which calls this.
    names["_find_spec"] = find
    for name in modules:
        held = vars(type(sys))["__dict__"].__get__(sys.modules[name])
        held["__spec__"] = held["__spec__"] or machinery.ModuleSpec(name, None, is_package="__path__" in held)
