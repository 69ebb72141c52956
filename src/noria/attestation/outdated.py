"""Advice for the operator of a machine that no longer meets Intel's requirements."""

from __future__ import annotations

from noria import _core
from noria.attestation.quotes import InvalidQuote


def outdated_components(quote: bytes, collateral: bytes) -> list[str]:
    """Name each outdated component with its version, the required version and the remedy.

    This checks no signature, so it also works for a machine whose quotes are rejected.

    Raises
    ------
    InvalidQuote
        If the quote or the collateral is malformed, or if the collateral is for another kind of machine.
    """
    try:
        return _core.quote_outdated(quote, collateral)
    except _core.QuoteError as error:
        raise InvalidQuote(*error.args) from None
