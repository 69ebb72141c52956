"""The error of a job that Noria does not start."""

from noria.primitives.errors import Error


class RuleRefused(Error):
    """A rule could give another result on a miner. The message says why, and what to do."""
