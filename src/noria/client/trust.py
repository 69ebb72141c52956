"""The option ``trust_results``: whether the client unpickles the objects that calls return."""

from __future__ import annotations

from typing import Any, Final

from noria.client.remote import Remote
from noria.primitives.voice import LOGGER, Once

NETWORKS_DIFFER: Final = (
    "This local pool unpickles an object that a call has returned. On a network it would stay closed in "
    "a Remote, because unpickling lets the miners run code on your machine. To get the same in both "
    "places, give Pool trust_results=False, or True if you trust the miners."
)
_ONCE: Final = Once()


class LocalTrust:
    """The default of a local pool. It acts like True, but says that a network's default differs."""


Trust = bool | LocalTrust


def checked_trust(option: object) -> Trust:
    """Return the option, or raise `TypeError`."""
    if not isinstance(option, Trust):
        raise TypeError(f"trust_results must be True or False, not {option!r:.40}")
    return option


def load_trusted(remote: Remote, trusts: Trust) -> Any:
    """Unpickle a returned object."""
    if isinstance(trusts, LocalTrust) and _ONCE.claim():
        # This is no warning: the results are right, and a filter must not turn them into errors.
        LOGGER.warning(NETWORKS_DIFFER)
    return remote.load()
