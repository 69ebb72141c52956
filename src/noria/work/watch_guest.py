"""Notice that a use of a returned object changes the user's modules. No miner runs this code."""

from typing import Any


def use_watched(use: Any, *arguments: Any) -> tuple[Any, ...]:
    """Call `restore_guest.use_object`, and append the name of a variable that has changed, if any."""
    import hashlib
    import pickle
    import sys
    import types

    libraries = ("/packages/", "/noria/", f"{sys.base_prefix}/lib")

    def is_own(name: str, module: Any) -> bool:
        if not issubclass(type(module), types.ModuleType) or name.partition(".")[0] == "noria":
            return False
        file = vars(module).get("__file__")
        if sys.platform != "linux":
            # The sandbox builds the user's modules without the import system.
            return type(file) is str and module.__spec__ is None and not name.startswith("noria_")
        return name == "__main__" or (type(file) is str and not file.startswith(libraries))

    class Snapshot(pickle.Pickler):
        def persistent_id(self, value: Any) -> Any:
            kind = type(value)
            is_code = issubclass(kind, (type, types.FunctionType, types.ModuleType))
            return id(value) if is_code or str(kind.__module__).startswith("noria") else None

    def digest(value: Any) -> Any:
        summary = hashlib.sha256()
        try:
            Snapshot(types.SimpleNamespace(write=summary.update), 5).dump(value)
        except Exception:
            return id(value)
        return summary.digest()

    def variables(label: str, table: Any, home: str, seen: set[int]) -> Any:
        for name, value in list(table.items()):
            kind = type(value)
            is_special = str(name).startswith("__") or (str(name).startswith("_") and name.endswith("_"))
            if kind in (staticmethod, classmethod):
                value = value.__func__
            if type(value) is types.FunctionType:
                cells = [cell for cell in value.__closure__ or () if cell != types.CellType()]
                state = value.__defaults__, value.__kwdefaults__, vars(value)
                yield f"the state of {label}.{name}", (state, [cell.cell_contents for cell in cells])
            elif issubclass(kind, type) and value.__module__ == home and id(value) not in seen:
                seen.add(id(value))
                yield from variables(value.__qualname__, vars(value), home, seen)
            elif not is_special and not issubclass(kind, types.ModuleType):
                yield f"{label}.{name}", value

    def snapshot() -> dict[str, Any]:
        found = (pair for name, module in modules for pair in variables(name, vars(module), name, set()))
        return {name: digest(value) for name, value in found}

    modules = [pair for pair in list(sys.modules.items()) if is_own(*pair)]
    before = snapshot()
    outcome: tuple[Any, ...] = use(*arguments)
    after = snapshot()
    changed = sorted(name for name in before.keys() | after.keys() if before.get(name) != after.get(name))
    return *outcome, *changed[:1]
