"""Correct the Python runtime's answers about files. Unit ids depend on the text of `install`."""

from typing import Any


def install() -> None:  # noqa: D103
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
