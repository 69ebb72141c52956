"""Reasons for a running miner to sign neither votes nor blocks, such as a wrong clock."""

from __future__ import annotations

from collections.abc import Callable

import structlog

from noria.chain.consensus_chain import ConsensusChain
from noria.chain.validator.slashing_protection import SlashingProtection
from noria.consensus.slots import epoch_of, first_slot, slot_start_seconds
from noria.primitives.times import format_time

_log = structlog.get_logger(__name__)


class SigningHolds:
    """The checks that can hold a miner's votes and blocks. Belongs to the chain's event loop.

    A hold ends by itself as soon as its check no longer gives a reason.

    Parameters
    ----------
    chain, protection
        The miner's chain and signing record. If they are ahead of the clock, they forbid signatures by their
        own rules. This class only explains that.

    Attributes
    ----------
    explain_votes
        Returns why the miner makes blocks but casts no votes, or `None`. This too is only reported.
    """

    def __init__(self, chain: ConsensusChain, protection: SlashingProtection) -> None:
        self._chain = chain
        self._protection = protection
        self._checks: list[Callable[[int], str | None]] = []
        self._waits: list[Callable[[int], bool]] = []
        self._logged = ""
        self.explain_votes: Callable[[], str | None] = lambda: None

    def add(self, check: Callable[[int], str | None]) -> None:
        """Add a check, which returns why the miner must not sign in a slot, with the remedy, or `None`.

        The check must be quick. Its text should stay the same while the cause does: each new one is logged.
        """
        self._checks.append(check)

    def add_wait(self, is_waiting: Callable[[int], bool]) -> None:
        """Add a check for a short hold that is no fault, and is therefore not reported."""
        self._waits.append(is_waiting)

    def allow(self, slot: int) -> bool:
        """Return whether no check holds the miner in a slot."""
        held = self._held(slot)
        self._report(held)
        return not held and not any(is_waiting(slot) for is_waiting in self._waits)

    def reason(self, slot: int) -> str:
        """Return what keeps the miner from signing in a slot, or an empty string. Log each change."""
        return self._report(self._held(slot))

    def has_fault(self) -> bool:
        """Return whether the miner cannot sign now, however many other miners it hears."""
        return bool(self._held(self._chain.slot) or self._explain_future())

    def _held(self, slot: int) -> str:
        return next(filter(None, (check(slot) for check in self._checks)), "")

    def _report(self, held: str) -> str:
        reason = held or self._explain_future() or self.explain_votes() or ""
        if reason and reason != self._logged:
            _log.error("signing_held", reason=reason)
        elif self._logged and not reason:
            _log.info("signing_resumed")
        self._logged = reason
        return reason

    def _explain_future(self) -> str:
        """Say when signing resumes, if the signing record or the head is ahead of the clock."""
        rules = self._chain.rules
        parameters = rules.parameters
        protection = self._protection
        # A right clock can be adjusted by a moment, and a block can come a moment early.
        slot = self._chain.slot + 1
        last_vote = protection.record.vote
        voted_epoch = protection.first_vote_epoch - 1 if last_vote is None else last_vote.target.epoch
        head_slot = self._chain.head.node.slot

        def time_of(slot: int) -> str:
            return format_time(slot_start_seconds(parameters, rules.genesis_seconds, slot))

        limits = []
        if voted_epoch > epoch_of(parameters, slot):
            limits.append(f"no vote before {time_of(first_slot(parameters, voted_epoch + 1))}")
        if protection.record.proposed_slot > slot:
            limits.append(f"no block before {time_of(protection.record.proposed_slot + 1)}")
        if limits:
            return (
                f"the signing record is ahead of this machine's clock, so the miner signs"
                f" {' and '.join(limits)}: correct the clock if it is behind, and otherwise wait; do not"
                " delete the record (the file `journal`), because signing earlier can cost the bond"
            )
        if head_slot > slot:
            return (
                f"the head block is dated {time_of(head_slot)}, ahead of this machine's clock, so the miner"
                " signs nothing until then or until another branch wins: correct the clock if it is behind"
            )
        return ""
