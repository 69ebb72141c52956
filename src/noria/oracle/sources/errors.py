"""The errors of a source's document and arguments."""

from noria.primitives.errors import Error


class InvalidSource(Error, ValueError):
    """A document does not describe a source. The message names the field and the remedy."""


class InvalidArguments(Error, ValueError):
    """Arguments are malformed, missing or unknown to the source."""
