"""Remembers refuted blocks. They never become canonical, so no listing of the chain would show them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from noria.chain.certificates.checker import CheckState
from noria.chain.consensus_chain import ConsensusChain
from noria.primitives.types import Hash32

if TYPE_CHECKING:
    from noria.node.view import NodeView

REFUTATIONS_MAX: Final = 20


class Refutations:
    """The descriptions of the latest refuted blocks and of their certificates, by root and oldest first."""

    def __init__(self, chain: ConsensusChain, view: NodeView) -> None:
        self._view = view
        self.blocks: dict[bytes, dict[str, Any]] = {}
        self.certificates: dict[bytes, dict[str, Any]] = {}
        for root in chain.refuted:
            self.certificate_checked(root, CheckState.REFUTED)
        chain.check_listeners.append(self.certificate_checked)

    def certificate_checked(self, root: Hash32, state: CheckState) -> None:
        """Note a refuted block now, because finality deletes it."""
        if state is not CheckState.REFUTED:
            return
        if (block := self._view.block(root)) and (certificate := self._view.certificate(root)):
            self.blocks[root] = block
            self.certificates[root] = certificate
        for old in list(self.blocks)[:-REFUTATIONS_MAX]:
            del self.blocks[old], self.certificates[old]
