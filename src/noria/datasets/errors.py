"""The errors of private data sets. A command prints the message, so it must never hold a record."""

from noria.primitives.errors import Error


class DataError(Error):
    """Work with a data set failed. The message names the wrong value and the remedy."""


class NoDataMarket(DataError):
    """The chain has not activated the fork ``data``."""


class BadEnvelope(DataError):
    """A question or a reply is too long, malformed, or sealed for another key or request."""


class BadSample(DataError):
    """A sample holds a real record, or a script that works on it could fail on the data."""
