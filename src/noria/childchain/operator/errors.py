"""Errors that stop an operator."""

from __future__ import annotations

from noria.primitives.errors import Error


class OperatorError(Error):
    """An operator cannot go on. The one-line message gives the cause and the remedy."""
