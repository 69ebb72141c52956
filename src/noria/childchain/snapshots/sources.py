"""Carries the requests of a download over the RPC of a child's nodes."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, Protocol

from noria.bindings.access import ChainAccessError
from noria.childchain.replica.store import ReplicaError
from noria.network.errors import AnswerMalformed, RequestRefused
from noria.network.peers import PeerId
from noria.network.state.messages import PARTS_BYTES_MAX, protocols
from noria.network.state.sources import Sources
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.types import ZERO_HASH

OFFER: Final = "offer"
STATE: Final = "state"
ANCESTORS: Final = "ancestors"
SCAN: Final = "scan"
MESSAGES: Final = "messages"
PREFIXES: Final = "prefixes"
ACCOUNT: Final = "account"
"""The first arguments of ``noria_snapshot``."""
SCAN_ROWS: Final = 10_000
"""The most rows that a server reads in one turn, however many a stranger has added. They take about 0.3 s."""
BODY_BYTES_MAX: Final = 4_384
"""The longest letter that `Portal` writes. Requests are shorter."""
ANSWER_BYTES_MAX: Final = 4 << 20
"""More than twice the largest true answer, which has the receipts of a block that is full of logs."""
PATIENCE_SECONDS: Final = 30.0
"""A part is given up after so long without a valid answer. It allows for a busy node's refusals."""
_PARTS: Final = {protocols(ZERO_HASH).state: STATE, protocols(ZERO_HASH).ancestors: ANCESTORS}


class SnapshotUnavailable(ReplicaError):
    """No node has delivered a whole, valid snapshot. The replica can still execute the history."""


class ChildRpc(Protocol):
    """A client of one node of a child. It connects when it is used, and limits the time of each call."""

    url: str

    async def ask(self, method: str, *params: object, kind: Any) -> Any:
        """Call a method and decode its result as type `kind`, or raise `ChainAccessError`."""
        ...


class RpcPeers:
    """Presents a child's nodes as the peers of fast sync, with their URLs as ids.

    Attributes
    ----------
    problems
        The last failure of each node.
    """

    def __init__(self, nodes: Sequence[ChildRpc]) -> None:
        self._nodes = {PeerId(node.url): node for node in nodes}
        self.problems: dict[PeerId, str] = {}

    def ids(self) -> list[PeerId]:
        """Return all nodes."""
        return list(self._nodes)

    def describe_problems(self) -> str:
        """Return the last failure of each node, in one line."""
        return "; ".join(f"{peer}: {problem}" for peer, problem in self.problems.items()) or "none is known"

    def sources(
        self, subject: str, only: PeerId | None = None, patience_seconds: float | None = None
    ) -> Sources:
        """Return a scheduler for requests to all nodes, or to one."""
        ids = self.ids() if only is None else [only]
        sources = Sources(self, lambda: ids, patience_seconds or PATIENCE_SECONDS)
        sources.turn_to(subject)
        return sources

    async def request(self, peer: PeerId, protocol: str, data: bytes) -> bytes:
        """Return a node's answer, or raise `RequestFailed`."""
        part = _PARTS.get(protocol, protocol)
        try:
            answer = await self._nodes[peer].ask("noria_snapshot", part, format_data(data), kind=str)
            return parse_data(answer, max_bytes=PARTS_BYTES_MAX if part == STATE else ANSWER_BYTES_MAX)
        except ChainAccessError as error:
            self.problems[peer] = str(error)
            raise RequestRefused(str(error)) from error
        except ValueError as error:
            self.problems[peer] = "its answer is malformed or too long"
            raise AnswerMalformed(self.problems[peer]) from error

    def score(self, peer: PeerId, delta: float, reason: str) -> None:
        """Note why a node's data is invalid."""
        self.problems[peer] = reason
