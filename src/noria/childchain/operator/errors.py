"""Errors that stop an operator."""

from __future__ import annotations


class OperatorError(Exception):
    """An operator cannot go on. The one-line message gives the cause and the remedy."""
