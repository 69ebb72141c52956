"""Makes a repeated start-up harmless, and asks for one if that reloads what a request has changed.

A server starts once. So a repeated start-up may only rebuild the memory: its changes to existing files are
undone. If it has read its own changes, it fails, and the hosts undo the request that caused it.
"""

import json
import os
import sqlite3
import sys
import time
from collections import Counter
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote, urlsplit

from . import databases, memory, open_files, seeds
from .advice import advise

RECORD: Final = Path("/noria-start")
"""Names the version that started last. A request that changes this file causes a start-up."""
DIGEST: Final = Path("/noria/digest")
LINK: Final = Path("/tmp/noria-link")
UNWATCHED: Final = ("/packages/", "/noria", "/commands/", "/tmp/", "/dev/", "/usr/")
PAGE_BYTES: Final = 4096

_record: dict[str, Any] = {}
_is_repeated = False
_is_busy = False
_request_began = 0
_originals: Final[dict[str, bytes | None]] = {}
"""What the files held before a repeated start-up touched them. None stands for a folder."""
_read_after_change: Final[set[str]] = set()
_loaded: Final[set[str]] = set()
_sought: Final[dict[str, bool]] = {}
_listed: Final[dict[str, list[str]]] = {}
_stat: Final = os.stat


def begin() -> None:
    """Begin to note which files the start-up uses."""
    global _record, _is_repeated
    with suppress(FileNotFoundError, ValueError):
        _record = json.loads(RECORD.read_bytes())
    # A restore brings the version's own record. But it begins at a whole second, and a request ends in one.
    _is_repeated = _record.get("version") == DIGEST.read_text() and DIGEST.stat().st_mtime_ns % 10**9 > 0
    if not _is_repeated:
        _record = {"version": DIGEST.read_text(), "futile": []}
        open_files.POSITIONS.unlink(missing_ok=True)
    # A command may have run before.
    for tables in (databases.read, databases.changed, databases.read_after_change):
        tables.clear()
    sys.addaudithook(_hook)
    vars(os)["stat"] = staticmethod(_noting_stat)


def end() -> None:
    """Undo a repeated start-up's changes, or raise `RuntimeError` if its memory rests on them."""
    global _is_busy
    _is_busy = True
    # An audit hook cannot be removed, so it becomes a compiled function that does nothing.
    _hook.__setstate__(({}.get, (), {}, None))  # type: ignore[attr-defined]
    vars(os)["stat"] = _stat
    for path, old in sorted(_originals.items()):
        new = _content(path)
        if new == old:
            continue
        if not (old and new and old.startswith(b"SQLite format 3")):
            _put_back(path, old, new)
        elif _must_go_back(path, old, new):
            _put_back(path, old, new)
            databases.drop_cached_pages()
    if _read_after_change:
        raise RuntimeError(
            f"the request is undone, because the start-up would overwrite {min(_read_after_change)} and "
            "then load it; let the imports create only what is missing"
        )
    _sought.update({path: os.path.exists(path) for path in _sought})  # noqa: PTH110
    _listed.update({path: _names(path) for path in _listed})


def check_reload() -> None:
    """Warn of the variables that this start-up was to reload, but has not."""
    for name, before in _record.pop("variables", {}).items():
        if memory.fingerprint(name) == before:
            memory.warn(name)
            _record["futile"] += [[name, source] for source in _record["sources"]]
    _record.pop("sources", None)
    # The owner's machine then looks for the values that were drawn.
    _record["has_drawn"] = seeds.has_drawn()
    try:
        _save()
    except OSError:
        advise("the state is full, so a repeated start-up may overwrite files; remove some, and deploy again")


def begin_request() -> None:
    """Note the time, which tells the request's files from older ones."""
    global _request_began
    _request_began = time.time_ns()


def changed_tables() -> list[str]:
    """Return the tables that the start-up has read and the request has changed."""
    return sorted(databases.read & databases.changed)


def end_request(variables: list[str]) -> None:
    """Warn of these changed variables, unless the start-up may load them from what the request has saved."""
    if not variables:
        return
    sources = [f"the table {name}" for name in changed_tables()] + _changed_files()
    reloadable = []
    for name in variables:
        if any([name, source] not in _record["futile"] for source in sources):
            reloadable.append(name)
        else:
            memory.warn(name)
    if reloadable:
        _record["sources"] = sources
        _record["variables"] = {name: memory.fingerprint(name) for name in reloadable}
        _save()
        if changed_tables():
            advise(
                f"the start-up must load {reloadable[0]} again after each change to {sources[0]}, which is "
                "slow and costly; query the table in each request instead"
            )


def _save() -> None:
    data = json.dumps(_record).encode()
    if _content(str(RECORD)) != data:
        RECORD.write_bytes(data)


def _changed_files() -> list[str]:
    found = [path for path, existed in _sought.items() if os.path.exists(path) != existed]  # noqa: PTH110
    found += [path for path, names in _listed.items() if _names(path) != names]
    for path in _loaded:
        with suppress(OSError):
            if Path(path).stat().st_mtime_ns >= _request_began:
                found.append(path)
    return sorted(set(found))[:10]


def _names(folder: str) -> list[str]:
    with suppress(OSError):
        return sorted(os.listdir(folder))  # noqa: PTH208
    return []


def _absolute(path: Any) -> str:
    """Return nothing for a descriptor, and for a path that holds no data of the application."""
    if not isinstance(path, str | bytes | os.PathLike):
        return ""
    absolute = os.path.abspath(os.fsdecode(path))  # noqa: PTH100
    return "" if absolute.startswith(UNWATCHED) or absolute.endswith((".py", ".pyc")) else absolute


def _noting_stat(path: Any, **options: Any) -> os.stat_result:
    if not _is_busy and (absolute := _absolute(path)):
        _sought[absolute] = False
    return _stat(path, **options)


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    global _is_busy
    if event in HANDLERS and not _is_busy:
        _is_busy = True
        try:
            HANDLERS[event](*arguments)
        finally:
            _is_busy = False


def _on_open(given: Any, mode: str | None, flags: int) -> None:
    if not (path := _absolute(given)):
        return
    if flags & os.O_RDONLY == os.O_RDONLY:
        _loaded.add(path)
        _sought[path] = False
        is_changed = path in _originals and not flags & os.O_TRUNC and _content(path) != _originals[path]
        # Filling an empty file only creates what is missing.
        if is_changed and _originals.pop(path):
            _read_after_change.add(path)
    if flags & os.O_WRONLY:
        _keep(path)
        if mode is None and not flags & os.O_APPEND:
            open_files.opened_bare.add(path)


def _on_listing(given: Any) -> None:
    if path := _absolute("." if given is None else given):
        _listed[path] = []


def _on_rename(source: Any, target: Any, *_: object) -> None:
    _keep(source)
    _keep(target)


def _on_connect(given: Any) -> None:
    name = os.fsdecode(given)
    _keep(unquote(urlsplit(name).path) if name.startswith("file:") else name, files_only=True)


def _keep(given: Any, *, files_only: bool = False) -> None:
    """Remember a file or a folder that a repeated start-up is about to change."""
    path = _absolute(given)
    if not _is_repeated or not path or path in _originals:
        return
    content = _content(path)
    if isinstance(content, bytes):
        _originals[path] = content
    elif content is None and not files_only:
        _originals[path] = None
        for name in _names(path):
            _keep(f"{path}/{name}")


def _content(path: str) -> Any:
    """Return a file's bytes, None for a folder, or False. A link hides this reading from the hosts."""
    try:
        os.link(path, LINK)
    except FileNotFoundError:
        return False
    except OSError:
        return None if Path(path).is_dir() else False
    try:
        return LINK.read_bytes()
    finally:
        LINK.unlink()


def _put_back(path: str, old: bytes | None, new: Any) -> None:
    """Write only the pages that differ, because a run may change only 16 MiB."""
    if old is None:
        Path(path).mkdir(parents=True, exist_ok=True)
        return
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT)
    os.ftruncate(descriptor, len(old))
    for at in range(0, len(old), PAGE_BYTES):
        page = old[at : at + PAGE_BYTES]
        if not new or page != new[at : at + PAGE_BYTES]:
            os.pwrite(descriptor, page, at)
    os.close(descriptor)


def _must_go_back(path: str, old: bytes, new: bytes) -> bool:
    """Return whether a repeated start-up has done more to a database than to create what it needs."""
    before = _rows(old)
    differing = {name for name, rows in _rows(new).items() if rows != before[name]}
    loaded = differing & databases.read_after_change
    if loaded and not any(before[name] for name in differing):
        return False
    _read_after_change.update(f"the table {name} of {path}" for name in loaded)
    return bool(differing)


def _rows(database: bytes) -> dict[str, Counter[Any]]:
    """Return the rows of the tables that the start-up may have changed."""
    rows: dict[str, Counter[Any]] = {name: Counter() for name in databases.changed}
    with closing(databases.PlainConnection(":memory:")) as connection:
        connection.deserialize(database)
        connection.text_factory = bytes
        for name in rows:
            with suppress(sqlite3.OperationalError):
                rows[name].update(connection.execute('select * from "{}"'.format(name.replace('"', '""'))))
    return rows


HANDLERS: Final[dict[str, Any]] = {
    "open": _on_open,
    "os.listdir": _on_listing,
    "os.scandir": _on_listing,
    "os.remove": lambda path, _: _keep(path),
    "os.rmdir": lambda path, _: _keep(path),
    "os.truncate": lambda path, _: _keep(path),
    "os.rename": _on_rename,
    "sqlite3.connect": _on_connect,
}
_hook: Final = partial(_audit)
