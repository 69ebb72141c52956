"""The ways in which a unit can fail outside its program: through its input, its machine or its output."""

from __future__ import annotations

from noria._core import MachineFailure
from noria.primitives.errors import Error


class ArchiveTooLarge(Error, ValueError):
    """A function or call exceeds a size limit. The message gives the size and the limit."""


class NodeFault(MachineFailure):
    """A machine's own fault, such as a full disk. The same work would run on a sound one."""


class MalformedResult(Error, ValueError):
    """A unit's output is not a valid result of a Python function."""
