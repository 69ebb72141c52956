"""Error reporting: one line on standard error and an exit code, without a traceback."""

from __future__ import annotations

import os
import sys
import traceback
from typing import Final

from noria.primitives.error_text import DEBUG_VARIABLE, describe
from noria.primitives.errors import OperationError
from noria.primitives.text import one_line

EXIT_FAILURE: Final = OperationError.exit_code
EXIT_INTERRUPTED: Final = 130


def report(error: BaseException) -> None:
    """Print ``error: ...`` on standard error; with ``NORIA_DEBUG=1`` the traceback comes first."""
    if os.environ.get(DEBUG_VARIABLE) == "1":
        traceback.print_exception(error, file=sys.stderr)
    print(f"error: {describe(error)}", file=sys.stderr)


def show_warning(message: Warning | str, *_: object, **__: object) -> None:
    """Print a warning on one line, without the source location. It replaces `warnings.showwarning`."""
    print(f"warning: {one_line(str(message))}", file=sys.stderr)
