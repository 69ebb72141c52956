"""Transport errors."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final, TypeVar

from noria._core import NetworkError
from noria.consensus.wire import InvalidMessage
from noria.primitives.errors import Error

HANDLER_TIMED_OUT: Final = "it took too long"
HANDLER_FAILED: Final = "it failed"
"""The transport's own refusals. Peers of all releases compare these words, so they must not change."""

_T = TypeVar("_T")
_HANGUPS: Final = (
    "connection reset",
    "broken pipe",
    "unexpected end of file",
    "forcibly closed",
    "was aborted",
)
"""The systems' words for a connection that the other end has closed. The swarm reports only text."""
TURNED_AWAY: Final = "it may be full, or have too many connections from this machine's address"
"""Why a node accepts a connection and closes it at once."""


class TransportError(Error):
    """A transport operation failed. The message gives the reason."""

    @property
    def cause(self) -> str:
        """The reason without the address that failed. The swarm reports both in one text."""
        return re.sub(r"^(.* )?/\S+: ", "", str(self))

    @property
    def is_hangup(self) -> bool:
        """Whether the other end accepted the connection and then closed it, which shows an open port."""
        return any(words in self.cause.lower() for words in _HANGUPS)


class InvalidTransportConfig(TransportError):
    """A configuration value is invalid."""


class ListenFailed(TransportError):
    """The node cannot listen on a configured address."""


class TransportClosed(TransportError):
    """The transport has been closed."""


class TransportBusy(TransportError):
    """Too many operations are in flight. Retry when some have finished."""


class UnknownName(TransportError):
    """The topic or protocol is not in the configuration."""


class MessageTooLong(TransportError):
    """The data exceeds the size limit of its topic or protocol."""


class InvalidAddress(TransportError):
    """An address or peer ID is malformed."""


class DialFailed(TransportError):
    """The dial did not establish a connection."""


class ReservationFailed(TransportError):
    """The relay is unreachable or full, or does not relay for this node."""


class RequestFailed(TransportError):
    """A request got no valid response. The subclass gives the reason."""


class PeerNotConnected(RequestFailed):
    """The peer is not connected, or disconnected before it responded."""


class ProtocolUnsupported(RequestFailed):
    """The peer does not support the protocol."""


class RequestTimeout(RequestFailed):
    """The peer did not answer in time."""


class RequestRefused(RequestFailed):
    """The peer refused the request. The message is the peer's reason."""

    @property
    def may_have_run(self) -> bool:
        """Whether the peer's handler broke off, so that the request may have had an effect."""
        return str(self).endswith((HANDLER_TIMED_OUT, HANDLER_FAILED))


class OverBudget(RequestRefused):
    """The caller has exhausted its rate or byte budget at the peer. A later retry may succeed."""


class AnswerMalformed(RequestFailed):
    """The response is malformed or exceeds the protocol's size limit."""


class Refusal(Error):
    """Raised by a handler to refuse a request. The peer receives the first 256 bytes of the message."""


def decoded(decode: Callable[[bytes], _T], data: bytes) -> _T:
    """Decode a peer's request, or raise `Refusal` if it is malformed."""
    try:
        return decode(data)
    except InvalidMessage as error:
        raise Refusal(str(error)) from error


_COMMAND_ERRORS: Final[dict[str, type[TransportError]]] = {
    "configuration": InvalidTransportConfig,
    "listen": ListenFailed,
    "system": TransportError,
    "closed": TransportClosed,
    "busy": TransportBusy,
    "unsupported": UnknownName,
    "malformed": MessageTooLong,
}
_OUTCOME_ERRORS: Final[dict[str, type[TransportError]]] = {
    "not-connected": PeerNotConnected,
    "unsupported": ProtocolUnsupported,
    "timeout": RequestTimeout,
    "refused": RequestRefused,
    "over-budget": OverBudget,
    "malformed": AnswerMalformed,
    "busy": TransportBusy,
    "dial": DialFailed,
    "reservation": ReservationFailed,
    "closed": TransportClosed,
}


def command_error(error: NetworkError) -> TransportError:
    """Return the exception for a command that the swarm did not accept."""
    kind, message = error.args
    return _COMMAND_ERRORS.get(kind, TransportError)(message)


def outcome_error(failure: str, message: str) -> TransportError:
    """Return the exception for an accepted command that later failed."""
    return _OUTCOME_ERRORS.get(failure, TransportError)(message)
