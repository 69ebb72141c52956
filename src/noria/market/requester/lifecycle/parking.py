"""What a process needs to continue a job that another one has left open. No total comes from a miner."""

from __future__ import annotations

from dataclasses import replace
from secrets import SystemRandom

import msgspec

from noria.market.messages import Welcome
from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobPlan
from noria.market.requester.scheduling.ticket_order import drawn_again
from noria.market.requester.status import AssignmentView
from noria.primitives.addresses import checksum_address
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address
from noria.work.units.batches import BATCH_RECEIPTS_MAX
from noria.work.units.receipts import decode_receipt


class EarlierWork(msgspec.Struct, frozen=True):
    """A miner's verified and approved work for earlier programs, which is no part of the adopter's costs.

    Attributes
    ----------
    wei, count
        The price and the number of its receipts.
    last_receipts
        The last of them, encoded and in order. The miner's next batch may begin with these.
    last_unit
        The highest unit number.
    """

    wei: int
    count: int
    last_receipts: tuple[bytes, ...]
    last_unit: int

    def contradicts(self, welcome: Welcome) -> bool:
        """Return whether a miner without new orders states other totals, or knows later units."""
        has_other_units = max(welcome.known, default=0) > self.last_unit
        return has_other_units or (int(welcome.earned), welcome.next_index) != (self.wei, self.count)


class ParkedChannel(msgspec.Struct, frozen=True):
    """The saved state of one assignment's payments, from which another process restores its channel.

    Attributes
    ----------
    job, index, miner, price
        The assignment's identity. The price includes the royalty.
    allowed
        The highest voucher total.
    receipts
        The encoded, verified receipts that count as the adopter's own. Equal ones count once.
    """

    job: int
    index: int
    miner: Address
    price: int
    allowed: int = 0
    receipts: tuple[bytes, ...] = ()
    earlier: EarlierWork | None = None

    @classmethod
    def of(cls, channel: MinerChannel, last_unit: int) -> ParkedChannel:
        """Return what the next program must know of a channel that `is_balanced`."""
        claimant = channel.claimant
        budget = channel.budget
        receipts = channel.receipts.last_receipts(BATCH_RECEIPTS_MAX)
        earlier = EarlierWork(budget.received, channel.receipts.count, receipts, last_unit)
        return cls(claimant.job, claimant.index, claimant.miner, budget.price, budget.allowed, (), earlier)

    def restore(self, channel: MinerChannel, committed_count: int) -> None:
        """Fill a new channel, whose first `committed_count` receipts are on chain."""
        budget = channel.budget
        budget.allowed = self.allowed
        if (earlier := self.earlier) is not None:
            channel.earlier = earlier
            budget.earlier = earlier.wei
            budget.received = earlier.wei
            budget.verified = earlier.wei
            channel.receipts.begin_after(earlier.count, earlier.last_receipts)
        for receipt in sorted(map(decode_receipt, set(self.receipts)), key=lambda each: each.index):
            channel.receive(receipt)
            channel.verify(receipt)
        channel.receipts.committed_count = committed_count


class ParkedJob(msgspec.Struct, frozen=True):
    """An open job that another process can adopt: its secret key, its place on chain, plan and channels."""

    session_key: bytes
    number: int
    block: int
    plan: JobPlan
    channels: tuple[ParkedChannel, ...] = ()

    def configure(self, config: JobConfig) -> JobConfig:
        """Return the configuration with this job's key and plan, whose tickets are drawn again.

        Hired miners can keep a job from lingering, so a cartel could otherwise keep only its lucky draws.
        """
        plan = replace(self.plan, drawn=tuple(drawn_again(self.plan.drawn, SystemRandom())))
        return replace(config, session_key=PrivateKey(self.session_key), plan=plan)

    def inherited_assignments(self) -> tuple[AssignmentView, ...]:
        """Return what each miner has earned earlier, for an adopter's snapshots until it has channels.

        If the adopter is killed at once, only these tell its part of the chain's charge.
        """
        return tuple(
            AssignmentView(
                index=each.index,
                miner=checksum_address(each.miner),
                price=str(each.price),
                cap="0",
                state="finding",
                received="0",
                earlier=str(each.earlier.wei),
            )
            for each in self.channels
            if each.earlier is not None
        )

    def __repr__(self) -> str:
        """Omit the session key, because representations end up in logs."""
        return f"ParkedJob(number={self.number})"
