"""Transaction rejections, with the messages that Ethereum tools expect."""

from __future__ import annotations

from dataclasses import dataclass

from noria.primitives.errors import Error


class RejectedTransaction(Error):
    """The mempool rejected a transaction, or dropped it before it was mined.

    Attributes
    ----------
    kind
        A stable identifier: a kind of `noria._core.InvalidTransaction`, or ``"already-known"``,
        ``"replacement-underpriced"``, ``"underpriced"``, ``"pool-full"``, ``"account-limit"`` or
        ``"oversized"``. A dropped transaction can also be ``"replaced"``, ``"evicted"``, ``"expired"`` or
        ``"superseded"``. A child's operator also refuses ``"wrong-chain"``, ``"not-stored"``,
        ``"missing-blocks"`` and ``"target-unchecked"``.
    message
        One line that starts with geth's message for the same case and gives the values.
    """

    def __init__(self, kind: str, message: str) -> None:
        super().__init__(kind, message)
        self.kind = kind
        self.message = message

    def __str__(self) -> str:
        """Return the message."""
        return self.message


@dataclass(frozen=True, slots=True)
class Departure:
    """The reason why the mempool dropped a transaction. `RejectedTransaction` lists the kinds."""

    hash: bytes
    kind: str
    message: str
