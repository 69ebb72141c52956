"""Give the usual system errors their native numbers where edited source reads a number or a text.

Units carry it in compiled form. After a change, run ``python -m noria.functions.preludes.patch_code``.
"""

import builtins
import errno
import os
from typing import Any

NUMBERS = {
    **{errno.EPERM: 1, errno.ENOENT: 2, errno.EBADF: 9, errno.EACCES: 13, errno.EEXIST: 17},
    **{errno.ENOTDIR: 20, errno.EISDIR: 21, errno.EINVAL: 22, errno.ENOSPC: 28, errno.EROFS: 30},
}
"""The errors of files that have the same number and message on Linux and macOS."""


def translate() -> None:
    """Put a translation before the check of `checks_guest`, which reports the errors that remain."""
    check = vars(builtins).get("_noria_errno")
    if check is None:
        return

    def translated(error: Any) -> Any:
        kind = type(error)
        is_known = issubclass(kind, OSError) and kind.__module__ == "builtins" and error.errno in NUMBERS
        if not is_known or error.strerror != os.strerror(error.errno):
            return check(error)
        files = (error.filename, None, error.filename2) if error.filename is not None else ()
        # `OSError` would choose a subclass by the sandbox's numbers, so the number follows later.
        copy = kind(None, error.strerror, *files)
        copy.errno = NUMBERS[error.errno]
        copy.args = copy.errno, error.strerror
        return copy

    vars(builtins)["_noria_errno"] = translated
