"""Emulate what the runtimes lack: modes, memory maps, WAL databases, `dbm` and locks.

`file_guest` loads this module when a call first needs one of them, and calls each function at most once.
"""

# ruff: noqa: D103, PTH116

from typing import Any


def imports(load: Any, lazy: Any) -> Any:
    import sys
    from importlib.machinery import ModuleSpec

    seen = set()

    class Loader:
        def create_module(self, spec: Any) -> Any:
            return spec.loader_state

        def exec_module(self, module: Any) -> None:
            if module.__name__ != "mmap":
                vars(module).update(load("locks" if module.__name__ == "fcntl" else "shelves"))

    def find(name: str) -> Any:
        if name in seen and (name in sys.modules or name in ("mmap", "sqlite3")):
            return None
        seen.add(name)
        if name == "mmap":
            module: Any = __import__(name)
            module.mmap.__new__, module.mmap.__init__ = lazy("maps"), lambda *_, **__: None
            vars(module).update(ACCESS_DEFAULT=0, MAP_SHARED=1, MAP_PRIVATE=2, PROT_READ=1, PROT_WRITE=2)
            # The import that is under way must take this module, and not load another.
            module.__spec__ = ModuleSpec(name, Loader(), loader_state=module)  # type: ignore[arg-type]
            return module.__spec__
        elif name == "sqlite3":
            connect = __import__("_sqlite3").connect

            def connected(database: Any, *given: Any, **named: Any) -> Any:
                opener = connect if database in (":memory:", "") else load("databases", connect)
                return opener(database, *given, **named)

            for each in filter(sys.modules.get, ("_sqlite3", "sqlite3", "sqlite3.dbapi2")):
                vars(sys.modules[each])["connect"] = connected
        elif name not in sys.modules:
            # Only the scientific runtime has a search path, and a `dbm` of its own.
            return None if name == "dbm" and sys.path else ModuleSpec(name, Loader())  # type: ignore[arg-type]
        elif not hasattr(sys.modules[name], "open"):
            Loader().exec_module(sys.modules[name])
        return None

    return find


def access(allows: Any) -> Any:
    import os

    def check(path: Any, mode: int, **options: Any) -> bool:
        try:
            return os.stat(path, **options).st_mode >> 6 & mode == mode and allows(path, mode & 6, **options)
        except OSError:
            return False

    return check


def chmod(load: Any) -> Any:
    import os

    def change(path: Any, mode: int, **options: Any) -> None:
        found = os.stat(path, **options)
        if (found.st_mode ^ mode) & 0o7777:
            load("modes")[found.st_ino] = mode & 0o7777

    return change


def modes() -> dict[int, int]:
    import errno
    import os
    import sys

    class Modes(dict[int, int]):
        is_guarded = False

        def __setitem__(self, inode: int, mode: int) -> None:
            super().__setitem__(inode, mode)
            # The hook slows every audited operation.
            if mode & 0o600 != 0o600 and not self.is_guarded:
                self.is_guarded = True
                sys.addaudithook(guard)

    chosen, describe = Modes(), os.stat

    def with_mode(describe: Any) -> Any:
        def described(path: Any, **options: Any) -> Any:
            found = describe(path, **options)
            if found.st_ino not in chosen:
                return found
            kind, ((mode, *rest), times) = found.__reduce__()
            return kind((mode & ~0o7777 | chosen[found.st_ino], *rest), times)

        return described

    def require(path: Any, bits: int, named: Any) -> bool:
        try:
            inode = describe(path).st_ino
        except OSError:
            return False
        if chosen.get(inode, bits) & bits != bits:
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), named)
        return True

    def guard(event: str, given: Any) -> None:
        changed = ()
        if event == "open":
            path, _, flags = given
            if isinstance(path, int) or os.fsdecode(path).startswith("/dev/"):
                return
            bits = 0o400 * bool(flags & os.O_RDONLY) | 0o200 * bool(flags & (os.O_WRONLY | os.O_TRUNC))
            if not require(path, bits, path) and flags & os.O_CREAT:
                changed = given[:1]
        elif event == "os.truncate" and not isinstance(given[0], int):
            require(given[0], 0o200, given[0])
        elif event in ("os.remove", "os.rmdir", "os.rename") or (
            event == "os.mkdir" and not require(given[0], 0, None)
        ):
            changed = given[: 1 + (event == "os.rename")] * (given[-1] == -1)
        for path in changed:
            require(os.path.dirname(path) or ".", 0o200, path)  # noqa: PTH120

    def forgetting(remove: Any, is_rename: bool) -> Any:
        # A new file takes the inode of a removed one.
        def removed(*paths: Any, **options: Any) -> None:
            target = paths[is_rename] if len(paths) > is_rename else options["dst" if is_rename else "path"]
            folder = options.get("dst_dir_fd" if is_rename else "dir_fd")
            try:
                old = describe(target, dir_fd=folder, follow_symlinks=False)
            except OSError:
                old = None
            remove(*paths, **options)
            if old and paths[:1] != paths[1:] and (old.st_nlink < 2 or old.st_mode & 0o40000):
                chosen.pop(old.st_ino, None)

        return removed

    for name in ("remove", "unlink", "rmdir", "rename", "replace"):
        vars(os)[name] = forgetting(vars(os)[name], name in ("rename", "replace"))
    vars(os).update({name: with_mode(vars(os)[name]) for name in ("stat", "lstat", "fstat")})
    return chosen


def locks() -> dict[str, Any]:
    import errno
    import os

    held: dict[int, tuple[int, int]] = {}
    close = os.close

    def closed(fd: int) -> None:
        close(fd)
        held.pop(fd, None)
        owners.pop(fd, None)

    def lockf(file: Any, *_: Any) -> None:
        # A process never conflicts with its own record locks.
        os.fstat(file if isinstance(file, int) else file.fileno())

    def is_open(fd: int, inode: int) -> bool:
        try:
            return bool(owners[fd]().fileno() == fd if fd in owners else os.fstat(fd).st_ino == inode)
        except (AttributeError, OSError, ValueError):
            return False

    def flock(file: Any, operation: int) -> None:
        import weakref

        fd = file if isinstance(file, int) else file.fileno()
        inode = os.fstat(fd).st_ino
        held.pop(fd, None)
        owners.pop(fd, None)
        if operation & 8:
            return
        for other, (locked, kind) in held.items():
            if locked == inode and (kind | operation) & 2 and is_open(other, inode):
                # Nothing could release the lock while the call waits.
                code = errno.EAGAIN if operation & 4 else errno.EDEADLK
                raise OSError(code, os.strerror(code))
        held[fd] = inode, operation
        if not isinstance(file, int):
            owners[fd] = weakref.ref(file)

    owners: dict[int, Any] = {}
    os.close = closed
    return {"flock": flock, "lockf": lockf, "LOCK_SH": 1, "LOCK_EX": 2, "LOCK_NB": 4, "LOCK_UN": 8}


def databases(connect: Any) -> Any:
    import os
    import sqlite3
    import sys
    import weakref
    from contextlib import suppress

    # These keep a rollback journal during the call, and become WAL databases at its end.
    promised: set[str] = set()
    opened: Any = weakref.WeakSet()

    def file_of(connection: Any) -> str:
        cursor = sqlite3.Cursor(connection)
        return os.fsdecode(cursor.execute("pragma database_list").fetchall()[0][2])

    class Cursor(sqlite3.Cursor):
        def execute(self, sql: str, values: Any = (), /) -> Any:
            super().execute(sql, values)
            if "_mode" not in sql and "_MODE" not in sql:
                return self
            name, _, mode = "".join(sql.lower().split()).rstrip(";").partition("=")
            if name != "pragmajournal_mode" or not (path := file_of(self.connection)):
                return self
            if mode.strip("'\"") == "wal":
                if not os.stat(path).st_size:
                    super().execute("pragma user_version=0")
                promised.add(path)
            elif mode:
                promised.discard(path)
            return super().execute("select 'wal' as journal_mode") if path in promised else self

    class Connection(sqlite3.Connection):
        def cursor(self, factory: Any = Cursor) -> Any:
            return super().cursor(factory)

        def execute(self, sql: str, values: Any = (), /) -> Any:
            return self.cursor().execute(sql, values)

    def is_wal(path: Any) -> bool:
        with suppress(OSError), open(path, "rb", 0) as file:  # noqa: PTH123
            head = file.read(20)
            return head.startswith(b"SQLite format 3\0") and head[18:] == b"\2\2"
        return False

    def connected(database: Any, *given: Any, **options: Any) -> Any:
        path, query = os.fsdecode(database), ""
        if options.get("uri") and path.startswith("file:"):
            from urllib.parse import unquote, urlsplit

            path, query = unquote(urlsplit(path).path), urlsplit(path).query
        if len(given) < 4:
            options.setdefault("factory", Connection)
        is_read_only = os.access(path, os.F_OK) and not os.access(path, os.W_OK)
        if is_shared := "immutable=" not in query and is_wal(path):
            # Without shared memory, WAL needs an exclusive lock. The connections share it with their cache.
            is_read_only |= "mode=ro" in query
            escaped = os.path.realpath(path).replace("%", "%25").replace("?", "%3f").replace("#", "%23")
            database, options["uri"] = f"file:{escaped}?cache=shared", True
        connection = connect(database, *given, **options)
        if is_shared:
            sqlite3.Cursor(connection).execute("pragma locking_mode=exclusive").fetchall()
        if is_read_only:
            sqlite3.Cursor(connection).execute("pragma query_only=1")
        if type(connection) is sqlite3.Connection:
            plain.extend([connection] * is_shared)
        else:
            opened.add(connection)
        return connection

    def finish() -> None:
        flush()
        for connection in (*opened, *plain):
            sqlite3.Connection.close(connection)
        for path in sorted(promised):
            with suppress(OSError), open(path, "r+b") as file:  # noqa: PTH123
                if (head := file.read(20)).startswith(b"SQLite format 3\0") and head[18:] == b"\1\1":
                    file.seek(18)
                    file.write(b"\2\2")

    plain: list[Any] = []
    harness: Any = sys.modules["noria_guest.harness"]
    flush, harness.flush = harness.flush, finish
    return connected


def shelves() -> dict[str, Any]:
    import os
    import sqlite3
    from collections.abc import MutableMapping

    # The format is that of `dbm.sqlite3`.
    class Database(MutableMapping[object, bytes]):
        def __init__(self, file: Any, flag: str = "r", mode: int = 0o666) -> None:
            path = os.fsdecode(file)
            if flag not in ("r", "w", "c", "n"):
                raise ValueError("Flag must be one of 'r', 'w', 'c', or 'n'")
            if any(os.access(path + end, os.F_OK) for end in (".dat", ".db", ".pag")):
                raise OSError(f"{path} is not in the format of dbm.sqlite3; convert it, or use SQLite")
            if flag in "rw" and not os.access(path, os.F_OK):
                raise OSError("db file doesn't exist; use 'c' or 'n' flag to create a new db")
            self.connection = sqlite3.connect(path, isolation_level=None)
            if flag == "n":
                self.run("DROP TABLE IF EXISTS Dict")
            table = "CREATE TABLE IF NOT EXISTS Dict (key BLOB UNIQUE NOT NULL, value BLOB NOT NULL)"
            self.run("pragma query_only=1" if flag == "r" else table)

        def run(self, sql: str, *values: Any) -> list[Any]:
            try:
                return self.connection.execute(sql.replace("?", "CAST(? AS BLOB)"), values).fetchall()
            except sqlite3.Error as error:
                raise OSError(str(error)) from None

        def __getitem__(self, key: Any) -> Any:
            if rows := self.run("SELECT value FROM Dict WHERE key = ?", key):
                return rows[0][0]
            raise KeyError(key)

        def __setitem__(self, key: Any, value: Any) -> None:
            self.run("REPLACE INTO Dict (key, value) VALUES (?, ?)", key, value)

        def __delitem__(self, key: Any) -> None:
            if not self.run("DELETE FROM Dict WHERE key = ? RETURNING 1", key):
                raise KeyError(key)

        def __iter__(self) -> Any:
            return (key for (key,) in self.run("SELECT key FROM Dict"))

        def __len__(self) -> int:
            return int(self.run("SELECT COUNT(key) FROM Dict")[0][0])

        def __enter__(self) -> Any:
            return self

        def close(self, *_: object) -> None:
            self.connection.close()

        __exit__ = close

    return {"open": Database, "error": (OSError,)}


def maps() -> Any:
    import errno
    import io
    import mmap as module
    import os
    import sys
    import weakref

    step, monitoring = 1 << 16, vars(sys)["monitoring"]
    images: Any = weakref.WeakValueDictionary()
    stale: list[str] = []

    class Image:
        # All maps of a file share one copy of it. `saved` is what the file holds, once a map can write.
        def __init__(self, fd: int) -> None:
            self.fd, self.is_writable = os.dup(fd), False
            self.data = bytearray(os.fstat(fd).st_size)
            self.saved = self.data
            for at in range(0, len(self.data), step):
                self.data[at : at + step] = os.pread(fd, step, at)

        def allow_writes(self, fd: int) -> None:
            if not self.is_writable:
                os.close(self.fd)
                self.fd, self.is_writable, self.saved = os.dup(fd), True, self.data.copy()

        def save(self, start: int = 0, end: int | None = None) -> None:
            end = len(self.data) if end is None else end
            for at in range(start, end * self.is_writable, step):
                part = slice(at, min(at + step, end))
                if self.data[part] != self.saved[part]:
                    self.check(at, part.stop)
                    os.pwrite(self.fd, self.data[part], at)
                    self.saved[part] = self.data[part]

        def check(self, start: int, end: int) -> None:
            for at in range(start, end, step):
                if os.pread(self.fd, min(step, end - at), at) != self.saved[at : min(at + step, end)]:
                    stale.append(
                        "a file changed while it was mapped; close or delete the map before you write"
                    )
                    raise OSError(errno.ENOTSUP, stale[0])

        def end(self) -> None:
            try:
                self.check(0, len(self.data))
                self.save()
            except OSError as error:
                stale.append(str(error))

        def __del__(self) -> None:
            if self.fd >= 0:
                self.end()
                os.close(self.fd)
                self.fd = -1

    def save(file: Any) -> None:
        try:
            image = images.get(os.stat(file.fileno() if isinstance(file, io.IOBase) else file).st_ino)
        except (OSError, TypeError, ValueError):
            return
        if image and image.fd >= 0:
            image.save()

    def before_open(event: str, given: Any) -> None:
        if event == "open" and images:
            save(given[0])

    def before_call(_code: Any, _offset: int, called: Any, first: Any) -> Any:
        if type(called) not in (type(len), type(io.FileIO.read)):
            return monitoring.DISABLE
        if not called.__name__.startswith(("read", "pread", "seek", "lseek", "peek")):
            return monitoring.DISABLE
        owner = getattr(called, "__self__", None)
        if images:
            save(owner if isinstance(owner, io.IOBase) else first)
        return None

    class mmap(module.mmap):
        __new__ = object.__new__  # type: ignore[assignment]
        _image: Any
        _view: Any
        _offset: int
        _at = 0
        closed = property(lambda self: self._view is None)

        def _bytes(self, start: int = 0, end: int = 0) -> Any:
            if self._view is None:
                raise ValueError("mmap closed or invalid")
            if self._image:
                self._image.check(self._offset + start, self._offset + min(end, len(self._view)))
            return self._view

        def _span(self, key: Any) -> tuple[int, int]:
            chosen = range(len(self))[key]
            ends = [chosen] if isinstance(chosen, int) else [*chosen[:1], *chosen[-1:]]
            return (min(ends), max(ends) + 1) if ends else (0, 0)

        def __buffer__(self, _: int) -> Any:
            return self._bytes()[:]

        def __len__(self) -> int:
            return len(self._bytes())

        def __getitem__(self, key: Any) -> Any:
            found = self._bytes(*self._span(key))[key]
            return found if isinstance(found, int) else bytes(found)

        def __iter__(self) -> Any:
            return (self[at : at + 1] for at in range(len(self)))

        def __setitem__(self, key: Any, value: Any) -> None:
            start, end = self._span(key)
            self._bytes()[key] = value
            if self._image:
                self._image.save(self._offset + start, self._offset + end)

        def __enter__(self) -> Any:
            return self

        def __exit__(self, *_: object) -> None:
            self.close()

        def close(self) -> None:
            if self._view is not None:
                self.flush()
            self._view = self._image = None

        def flush(self, *_: Any) -> None:
            self._bytes()
            if self._image:
                self._image.save()

        def size(self) -> int:
            return os.fstat(self._image.fd).st_size if self._image else self._size  # type: ignore[attr-defined]

        def tell(self) -> int:
            return self._at

        def seek(self, at: int, whence: int = 0) -> Any:
            at += (0, self._at, len(self))[whence]
            if not 0 <= at <= len(self):
                raise ValueError("seek out of range")
            self._at = at
            return at

        def read(self, count: int | None = None) -> bytes:
            data: bytes = self[self._at : None if count is None or count < 0 else self._at + count]
            self._at += len(data)
            return data

        def readline(self) -> bytes:
            end = self.find(b"\n")
            return self.read(None if end < 0 else end + 1 - self._at)

        def write(self, data: Any) -> int:
            data = bytes(memoryview(data))
            if self._at + len(data) > len(self):
                raise ValueError("data out of range")
            self[self._at : self._at + len(data)] = data
            self._at += len(data)
            return len(data)

        def _search(self, name: str, part: Any, start: int | None = None, end: int | None = None) -> int:
            start, end, _ = slice(self._at if start is None else start, end).indices(len(self))
            shift = self._offset if self._image else 0
            found: int = getattr(self._view.obj, name)(part, start + shift, end + shift)
            return found - shift if found >= 0 else -1

        def find(self, *given: Any) -> int:
            return self._search("find", *given)

        def rfind(self, *given: Any) -> int:
            return self._search("rfind", *given)

    def mapped(
        _: Any, fileno: int, length: int, flags: int = 1, prot: int = 3, access: int = 0, offset: int = 0
    ) -> Any:
        made: Any = object.__new__(mmap)
        is_read_only, is_private = access == 1 or not prot & 2, access == 3 or flags & 2
        size = length if fileno == -1 else os.fstat(fileno).st_size
        if length < 0 or offset < 0 or offset % module.ALLOCATIONGRANULARITY:
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        if offset >= size or offset + length > size:
            raise ValueError("mmap length is greater than file size" if size else "cannot mmap an empty file")
        end, image = offset + length if length else size, None
        if fileno == -1:
            view = memoryview(bytearray(size))
        else:
            inode = os.fstat(fileno).st_ino
            image = images.get(inode) or images.setdefault(inode, Image(fileno))
            if end > len(image.data):
                raise OSError(
                    errno.ENOTSUP, "a file grew while it was mapped; close or delete the older map first"
                )
            view = memoryview(image.data)[offset:end]
            if is_private:
                image.check(offset, end)
                view, image = memoryview(bytearray(view)), None
            elif not is_read_only:
                try:
                    os.pwrite(fileno, b"", 0)
                except OSError:
                    raise PermissionError(errno.EACCES, os.strerror(errno.EACCES)) from None
                image.allow_writes(fileno)
                if not hooks:
                    hooks.append(before_open)
                    sys.addaudithook(before_open)
                    monitoring.use_tool_id(4, "noria")
                    monitoring.register_callback(4, monitoring.events.CALL, before_call)
                    monitoring.set_events(4, monitoring.events.CALL)
        view = view.toreadonly() if is_read_only else view
        vars(made).update(_view=view, _image=image, _offset=offset, _size=size)
        return made

    def finish() -> None:
        flush()
        for image in list(images.values()):
            image.__del__()
        if stale:
            # The call may have computed with old bytes, so its result must not count.
            os.write(2, f"OSError: {stale[0]}\n".encode())
            os._exit(1)

    hooks: list[Any] = []
    harness: Any = sys.modules["noria_guest.harness"]
    flush, harness.flush = harness.flush, finish
    return mapped
