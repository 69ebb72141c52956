"""Errors that several layers raise: a node that refuses to start, and a setting with a wrong value."""

from __future__ import annotations

from typing import ClassVar, Self


class NodeError(Exception):
    """A node cannot start. The one-line message names the wrong value and the remedy."""


class SettingError(Exception):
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
