"""The records that the oracle's contracts keep. Times are in Unix seconds."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Self

from noria.execution.spec.oracle_parameters import OracleParameters
from noria.oracle.observation import quorum
from noria.oracle.terms import FeedDefinition, FeedTerms, SourceTerms
from noria.primitives.types import Address, Hash32, Wei

LATEST_SLOT: Final = 0
"""The storage slot of a feed's latest round."""
EXPIRY_SECONDS: Final = 75
"""However fast the blocks come, a request stays open for this long, so that its last try can end."""
ENDLESS: Final = 2**48 - 1
"""The end of the panel that ``noria dev --oracle`` writes into the hub. No draw gives it."""


@dataclass(frozen=True, slots=True)
class Calendar:
    """A chain's epochs and terms."""

    genesis_seconds: int
    epoch_seconds: int
    term_epochs: int

    def epoch(self, time: int) -> int:
        """Return the epoch at a time."""
        return (time - self.genesis_seconds) // self.epoch_seconds

    def term(self, time: int) -> int:
        """Return the term at a time."""
        return self.epoch(time) // self.term_epochs

    def term_start(self, term: int) -> int:
        """Return the time at which a term begins."""
        return self.genesis_seconds + term * self.term_epochs * self.epoch_seconds

    def allows_draw(self, time: int) -> bool:
        """Return whether a time is in neither the first nor the last epoch of its term."""
        return 0 < self.epoch(time) % self.term_epochs < self.term_epochs - 1

    def allows_lapse(self, time: int) -> bool:
        """Return whether a time is in the first half of its term."""
        return 2 * (time - self.term_start(self.term(time))) < self.term_epochs * self.epoch_seconds


@dataclass(frozen=True, slots=True)
class PublishedSource:
    """A source on chain. The hub does not check that the terms match the document."""

    terms: SourceTerms
    document: bytes


@dataclass(frozen=True, slots=True)
class Round:
    """A reported value and the time at which its signers saw it."""

    number: int
    value: int
    time: int

    @classmethod
    def from_word(cls, word: int) -> Self:
        """Unpack a round from a feed's storage."""
        data = word.to_bytes(32)
        return cls(word % 2**32, int.from_bytes(data[:24], signed=True), int.from_bytes(data[24:28]))


@dataclass(frozen=True, slots=True)
class FeedState:
    """A feed at the head. With named signers, all fields after `latest` are zero.

    Attributes
    ----------
    money
        What is left after all rounds so far.
    served
        Whether the panel has admitted the feed, and the money covers another round.
    paid_time, paid_value
        The last paid report.
    overdue_at
        The time from which the feed allows a new draw, if it is served.
    charged_until
        The time of the last paid report, or the later start of the service. Only later rounds are paid.
    """

    address: Address
    definition: FeedDefinition
    latest: Round | None
    money: Wei
    round_price: Wei
    served: bool
    paid_time: int
    paid_value: int
    overdue_at: int
    charged_until: int = 0

    @property
    def question(self) -> Hash32:
        """The question that the feed's observations answer."""
        return self.definition.question

    @property
    def terms(self) -> FeedTerms:
        """The feed's terms."""
        return self.definition.terms

    @property
    def seconds_left(self) -> int:
        """How long the money pays for rounds, not counting gas."""
        return self.money // self.round_price * self.terms.every if self.round_price else 0

    def is_due(self, time: int, value: int, parameters: OracleParameters) -> bool:
        """Return whether a report is due. The hub pays a panel only for such reports."""
        shown = self.latest or Round(0, 0, 0)
        if not self.definition.uses_panel:
            return self.terms.is_due(time, value, shown.time, shown.value)
        return time > max(shown.time, self.charged_until) and any(
            self.terms.is_due(time, value, self.paid_time, old, parameters.paid_gap_seconds)
            for old in (self.paid_value, shown.value)
        )


@dataclass(frozen=True, slots=True)
class Panel:
    """A drawn panel.

    Attributes
    ----------
    valid_until
        The first time at which its reports no longer count. The next draw can bring it forward.
    counts
        The round fees that each member has earned.
    """

    number: int
    term: int
    drawn_at: int
    valid_until: int
    collected: bool
    paid_reports: int
    signers: tuple[Address, ...]
    counts: tuple[int, ...]

    @property
    def quorum(self) -> int:
        """The number of observations in a report."""
        return quorum(len(self.signers))

    @property
    def is_stand_in(self) -> bool:
        """Whether a development node signs for all members. It serves no feeds."""
        return self.valid_until == ENDLESS


@dataclass(frozen=True, slots=True)
class Seat:
    """A reporter's seat.

    Attributes
    ----------
    since_term, free_term
        The first term in which it can be drawn, and in which its bond is free (0 unless it has retired).
    listed
        Whether it is in the next term's list.
    """

    miner: Address
    signer: Address
    bond: Wei
    since_term: int
    free_term: int
    listed: bool

    @property
    def is_idle(self) -> bool:
        """Whether the registry has dropped the seat, which can enlist again with the same bond."""
        return self.bond > 0 and not self.listed and not self.free_term


@dataclass(frozen=True, slots=True)
class Request:
    """An open request, with the number and time of its block."""

    id: int
    requester: Address
    question: Hash32
    block: int
    time: int
    callback_gas: int
    expires_block: int
    gas_reserve: int = 0
    """The most wei that the sender of its answer or expiry gets back."""

    def can_expire(self, block_number: int, time: int) -> bool:
        """Return whether ``expire`` works in a block with this number and time."""
        return block_number >= self.expires_block and time >= self.time + EXPIRY_SECONDS
