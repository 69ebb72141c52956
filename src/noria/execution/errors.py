"""Errors of the execution chain that do not come from the engine."""

from __future__ import annotations

from noria.primitives.errors import Error


class ChainStopped(Error):
    """The chain has stopped or is stopping."""

    def __init__(self) -> None:
        super().__init__("the chain has been stopped")


class InvalidTimestamp(Error, ValueError):
    """A block timestamp is out of range. The message gives the value and the limit."""


class TransactionNotMined(Error, TimeoutError):
    """A transaction was not mined in time. The message gives its hash and the timeout."""
