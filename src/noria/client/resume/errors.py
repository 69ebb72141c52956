"""The errors of ``resume=``."""

from noria.primitives.errors import Error, OperationError


class ResumeError(OperationError):
    """A resume folder is in use, damaged, unwritable or from a newer release."""

    is_disk_full = False


class RunChanged(Error, ValueError):
    """A resume folder has results of a function that has changed since. The option ``changed`` decides."""
