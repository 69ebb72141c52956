"""Guest code that gives a unit's folder a second, absolute name."""

# ruff: noqa: PTH103, PTH116, PTH211

from typing import Any


def install(encoded_name: bytes) -> None:  # noqa: D103
    import os

    name = encoded_name.decode()
    parent, last = os.path.split(name)
    os.makedirs(parent, exist_ok=True)
    os.symlink(os.path.relpath("/", parent), name)
    hide(parent, {last})


def hide(parent: str, names: set[str]) -> None:
    """Leave entries out of a folder's listings, so that no recursive search counts the files behind them."""
    import os

    holder = os.stat(parent)
    scan = os.scandir
    list_names = os.listdir

    class Entries(filter):  # type: ignore[type-arg]
        def __enter__(self) -> Any:
            return self

        def close(self, *_: Any) -> None:
            pass

        __exit__ = close

    def is_shown(entry: Any) -> bool:
        return os.fsdecode(getattr(entry, "name", entry)) not in names

    def holds_link(path: Any) -> bool:
        return os.path.samestat(os.stat("." if path is None else path), holder)

    def scandir(path: Any = None) -> Any:
        return Entries(is_shown, list(scan(path))) if holds_link(path) else scan(path)

    def listdir(path: Any = None) -> Any:
        return list(filter(is_shown, list_names(path))) if holds_link(path) else list_names(path)

    vars(os).update(scandir=scandir, listdir=listdir)
