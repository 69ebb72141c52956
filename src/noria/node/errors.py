"""Errors that prevent a node from starting."""

from __future__ import annotations


class NodeError(Exception):
    """A node cannot start. The one-line message names the wrong value and the remedy."""


class InvalidConfiguration(NodeError):
    """A configuration value is invalid."""


class ChainMismatch(NodeError):
    """The data directory holds a different chain from the requested one."""
