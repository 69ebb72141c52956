"""Error reporting: one line on standard error and an exit code, without a traceback."""

from __future__ import annotations

import os
import sys
import traceback
from typing import Final

from noria.cli.shared.columns import fitted_text
from noria.primitives.diagnostics.error_text import DEBUG_VARIABLE, describe
from noria.primitives.errors import OperationError
from noria.primitives.text import one_line

EXIT_FAILURE: Final = OperationError.exit_code
EXIT_INTERRUPTED: Final = 130


def report(error: BaseException, *, is_fitted: bool = False) -> None:
    """Print ``error: ...`` on standard error; with ``NORIA_DEBUG=1`` the traceback comes first."""
    if os.environ.get(DEBUG_VARIABLE) == "1":
        traceback.print_exception(error, file=sys.stderr)
    print_error(describe(error), is_fitted=is_fitted)


def print_error(message: str, *, is_fitted: bool) -> None:
    """Print an error. A fitted one keeps within 80 columns, but only on a terminal: scripts search lines."""
    text = f"error: {message}"
    print(fitted_text(text) if is_fitted and sys.stderr.isatty() else text, file=sys.stderr)


def show_warning(message: Warning | str, *_: object, **__: object) -> None:
    """Print a warning on one line, without the source location. It replaces `warnings.showwarning`."""
    print(f"warning: {one_line(str(message))}", file=sys.stderr)
