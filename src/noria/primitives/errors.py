"""The base of Noria's errors, and the errors that several layers raise."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import ClassVar, Self


class Error(Exception):
    """The base of every error that Noria defines. Your own function's exceptions keep their class."""

    def _render_traceback_(self) -> list[str]:
        """Return what IPython shows. Its own traceback buries the message under Noria's frames."""
        from noria.primitives.diagnostics.short_tracebacks import short_traceback

        return short_traceback(self)


class OperationError(Error):
    """An operation failed. The message names the wrong value and the remedy.

    A command that ends with this error exits with its `exit_code`.
    """

    exit_code = 1


class BadArgument(OperationError):
    """A value from the user is invalid. The exit code is 2, as for any usage error."""

    exit_code = 2


@contextmanager
def bad_argument(*kinds: type[Exception], prefix: str = "") -> Iterator[None]:
    """Turn these errors into `BadArgument`, with `prefix` before their message."""
    try:
        yield
    except kinds as error:
        raise BadArgument(f"{prefix}{error}") from None


class NodeError(Error):
    """A node cannot start. The one-line message names the wrong value and the remedy."""


class SettingError(Error):
    """One setting has a wrong value. The message is its name, `setting`, followed by the `problem`."""

    separator: ClassVar[str] = ": "

    def __init__(self, setting: str, problem: str) -> None:
        super().__init__(f"{setting}{self.separator}{problem}")
        self.setting = setting
        self.problem = problem

    def __reduce__(self) -> tuple[type[Self], tuple[str, str]]:
        return type(self), (self.setting, self.problem)

    def for_flag(self) -> str:
        """Return the message for a command whose flag has the setting's name."""
        return f"--{self.setting.replace('_', '-')}{self.separator}{self.problem}"


class InvalidOption(SettingError, ValueError):
    """An executor's option is invalid, or contradicts another."""

    separator = " "
