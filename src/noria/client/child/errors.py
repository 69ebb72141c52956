"""Errors on the user's side of a child chain. Each message gives the remedy."""


class ChildError(Exception):
    """An operation on a child chain failed."""


class InvalidChildName(ChildError, ValueError):
    """The text is neither a name nor a number of a child."""


class UnknownChild(ChildError):
    """This machine does not know the name, or the main chain does not know the number."""
