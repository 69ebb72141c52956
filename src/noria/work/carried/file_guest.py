"""Correct the Python runtime's answers about files."""

from typing import Any


def install(disk_code: bytes) -> None:
    """Change `os` and the import system. `disk_code` is the compressed bytecode of `disk_guest`."""
    _correct_os()
    _emulate_on_demand(disk_code)


def _emulate_on_demand(disk_code: bytes) -> None:
    import marshal
    import os
    import sys
    import zlib

    loaded: Any = {}

    def load(name: str, *given: Any) -> Any:
        if name not in globals():
            exec(marshal.loads(zlib.decompress(disk_code)), globals())
        if name not in loaded:
            loaded[name] = globals()[name](*given)
        return loaded[name]

    def lazy(name: str, *first: Any) -> Any:
        return lambda *given, **named: load(name, *first)(*given, **named)

    class Finder:
        def find_spec(self, name: str, *_: Any) -> Any:
            return load("imports", load, lazy)(name) if name in names else None

    names = "sqlite3", "mmap", "fcntl", "dbm"
    vars(os).update(access=lazy("access", os.access), chmod=lazy("chmod", load), fchmod=lazy("chmod", load))
    sys.meta_path.insert(0, Finder())
    for name in filter(sys.modules.get, names):
        Finder().find_spec(name)


def _correct_os() -> None:
    import errno
    import os
    import stat

    change_folder = os.chdir

    def chdir(path: Any) -> None:
        change_folder(path)
        # The C library would keep `..` and links in the working folder's name.
        change_folder(os.path.realpath(os.getcwd()))  # noqa: PTH109

    def with_modes(describe: Any) -> Any:
        def described(path: Any, **options: Any) -> Any:
            # The C library takes the empty path for the working folder.
            if path in ("", b""):
                raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
            kind, ((mode, *rest), times) = describe(path, **options).__reduce__()
            # Archives store the mode, and nobody could read a member whose mode is 0.
            return kind((mode | (0o755 if stat.S_ISDIR(mode) else 0o644), *rest), times)

        return described

    # NumPy's `fromfile` and `tofile` call `dup`.
    vars(os).update(chdir=chdir, dup=lambda fd: os.open(f"/dev/fd/{fd}", os.O_RDONLY))
    vars(os).update({name: with_modes(vars(os)[name]) for name in ("stat", "lstat", "fstat")})
