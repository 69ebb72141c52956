"""The grants that a miner knows, with which a driver's account counts as its owner.

A grant is *live* before its end, while the miner serves both the owner and the host directly, the host is a
member, and the outer job has not been seen closed. The host counts because it has the driver's key. An
account with a grant has exactly the rights of that grant, even if it is a member itself, so they end with the
owner's revocation, the host's expulsion or a cancellation.

A job that the chain lacks is not closed: its branch may be lost, and its opening be replayed later. But
nobody can cancel such a job, so its grant is live only for `MISSING_SECONDS`, and again once the job returns.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final, TypeAlias

import msgspec

from noria.bindings.access import ChainAccessError, Head, HistoryAccess
from noria.bindings.market.job_search import RuledOut, search_job
from noria.bindings.market.values import JobState
from noria.bindings.members import is_member
from noria.market.messages import NOT_MEMBER, Grant
from noria.market.miner.admission import Declined
from noria.market.miner.storage.journal import MinerJournal
from noria.market.miner.storage.journal_records import Statement
from noria.primitives.addresses import checksum_address
from noria.primitives.types import Address

GRANTS_MAX: Final = 64
"""Most grants of one owner. Those that are over make room for new ones."""
LIFE_SECONDS_MAX: Final = 15 * 86_400
"""A script's longest time limit, and a day for clocks that differ."""
REMEMBERED_SECONDS: Final = 14 * 86_400
"""How long a grant stays after its end. A driver's account that release 0.8.0 has admitted is a member
until its founder is on again, and must not gain rights when the miner forgets its grant."""
MISSING_SECONDS: Final = 3_600
"""How long the chain may lack the outer job. A driver waits as long for its purse."""
EXPIRY_SECONDS: Final = 10.0
"""Time between two looks at the clock. An idle chain has no block for minutes, and a timer misses sleep."""

AccountTest: TypeAlias = Callable[[Address], Awaitable[bool]]


class StoredGrant(msgspec.Struct):
    """A grant, the last known number of its outer job, and whether that job was seen closed."""

    grant: Grant
    job: int | None = None
    is_closed: bool = False


@dataclass(slots=True, eq=False)
class GrantWatch:
    """Follows whether one grant is live. `problem` is the last verdict: empty if live, None if unknown."""

    stored: StoredGrant
    problem: str | None = None
    _head: Head | None = None
    _missing_since: float | None = None
    _ruled_out: RuledOut = field(default_factory=RuledOut)

    @property
    def owner(self) -> Address:
        """The account as which the driver counts."""
        return Address(self.stored.grant.owner)

    @property
    def host(self) -> Address:
        """The account of the member that runs the driver."""
        return Address(self.stored.grant.host)

    def is_over(self, now: float) -> bool:
        """Return whether the grant can never be live again."""
        return self.stored.is_closed or now >= self.stored.grant.until

    async def check(self, access: HistoryAccess, serves: AccountTest, now: float) -> str:
        """Return why the grant is not live; empty if it is. It reads the chain once for each block.

        An unreadable chain leaves the last verdict. Without one, this raises `ChainAccessError`.
        """
        if not self.is_over(now):
            try:
                if (head := await access.head()) != self._head:
                    self.problem = await self._read(access, serves, now)
                    self._head = head
            except ChainAccessError:
                if self.problem is None:
                    raise
        if self.is_over(now):
            self.problem = "its job is closed" if self.stored.is_closed else "its time limit has passed"
        return self.problem or ""

    async def _read(self, access: HistoryAccess, serves: AccountTest, now: float) -> str:
        grant = self.stored.grant
        if not await serves(self.owner):
            return "its owner is not served here"
        if not await is_member(access, self.host):
            return "the machine that runs it is no member"
        if not await serves(self.host):
            return f"the machine that runs it, {checksum_address(self.host)}, is not in --native-for here"
        job = await search_job(
            access,
            self.owner,
            Address(grant.session),
            number=self.stored.job,
            block=grant.since_block,
            ruled_out=self._ruled_out,
        )
        if job is None:
            self._missing_since = self._missing_since or now
            return "the chain has lost its job" if now >= self._missing_since + MISSING_SECONDS else ""
        self._missing_since = None
        self.stored.job = job.number
        self.stored.is_closed |= job.state in (JobState.CLOSING, JobState.ENDED)
        return ""


class Grants:
    """A miner's grants, by the driver's account. Use it from one event loop, after `open`.

    Parameters
    ----------
    serves
        Says whether the miner would serve an account that has no grant, or raises `ChainAccessError`.
    own
        The miner's account, which needs no permission to be a host.
    """

    def __init__(
        self,
        access: HistoryAccess,
        journal: MinerJournal,
        serves: AccountTest,
        clock: Callable[[], float] = time.time,
        *,
        own: Address | None = None,
    ) -> None:
        self._own = own
        self._access = access
        self._journal = journal
        self._serves = serves
        self._clock = clock
        self._watches: dict[bytes, GrantWatch] = {}
        self._looked_at = clock()
        self._accepting = asyncio.Lock()

    def __contains__(self, account: bytes) -> bool:
        return account in self._watches

    async def open(self) -> None:
        """Load the stored grants, or raise `MinerJournalError`."""
        for row in await self._journal.grants():
            stored = msgspec.msgpack.decode(row, type=StoredGrant)
            self._watches[stored.grant.account] = GrantWatch(stored)
        self._forget_old()

    async def accept(self, grant: Grant) -> None:
        """Store a live grant. An account's first one wins, so that a host cannot change its driver's terms.

        Raises
        ------
        Declined, ChainAccessError, MinerJournalError
            If the grant is invalid or not live, or the chain or the journal is unavailable.
        """
        if not grant.is_signed(self._access.genesis_root):
            raise Declined("wrong-signature", "a grant needs the signatures of its owner and of its account")
        if grant.until > self._clock() + LIFE_SECONDS_MAX:
            raise Declined(NOT_MEMBER, "the grant ends too late: check the clocks of both machines")
        async with self._accepting:
            watch = self._watches.get(grant.account) or GrantWatch(StoredGrant(grant))
            if watch.stored.grant != grant:
                raise Declined(NOT_MEMBER, "the account has another grant: submit the script again")
            if problem := await self._check(watch):
                raise refusal(problem)
            if grant.account not in self._watches:
                await self._make_room(watch.owner)
                await self._journal.write(_save(watch.stored))
                self._watches[grant.account] = watch

    def principal(self, account: bytes) -> Address | None:
        """Return the owner as which an account counts, unless its grant was dead at the last check."""
        watch = self._watches.get(account)
        return None if watch is None or watch.problem or watch.is_over(self._clock()) else watch.owner

    async def problem(self, account: Address) -> str:
        """Return why an account's grant is not live, or else nothing. It may raise `ChainAccessError`."""
        watch = self._watches.get(account)
        return "" if watch is None else await self._check(watch)

    async def resolve(self, test: AccountTest, account: Address) -> bool:
        """Apply a test to an account, or to its owner if it has a grant. A dead grant fails every test."""
        if (watch := self._watches.get(account)) is None:
            return await test(account)
        return not await self._check(watch) and await test(watch.owner)

    async def until_one_expires(self) -> None:
        """Return once a further grant has reached its end, even if a request has noticed that first."""
        while True:
            await asyncio.sleep(EXPIRY_SECONDS)
            before = self._looked_at
            self._looked_at = self._clock()
            if any(before < each.stored.grant.until <= self._looked_at for each in self._watches.values()):
                return

    async def _check(self, watch: GrantWatch) -> str:
        stored = watch.stored
        before = stored.job, stored.is_closed
        problem = await watch.check(self._access, self._serves_directly, self._clock())
        if before != (stored.job, stored.is_closed) and self._watches.get(stored.grant.account) is watch:
            self._journal.write_soon(_save(stored))
        return problem

    async def _serves_directly(self, account: Address) -> bool:
        return account not in self._watches and (account == self._own or await self._serves(account))

    async def _make_room(self, owner: Address) -> None:
        self._forget_old()
        own = [each for each in self._watches.values() if each.owner == owner]
        if len(own) < GRANTS_MAX:
            return
        # A job can have closed unseen, because only the grants of accounts with work are checked.
        for watch in sorted(own, key=lambda each: each.stored.grant.since_block):
            await self._check(watch)
            if watch.is_over(self._clock()):
                self._forget(watch)
                return
        raise Declined(NOT_MEMBER, f"the owner already has {GRANTS_MAX} scripts: collect or cancel some")

    def _forget_old(self) -> None:
        for watch in list(self._watches.values()):
            if watch.stored.grant.until + REMEMBERED_SECONDS < self._clock():
                self._forget(watch)

    def _forget(self, watch: GrantWatch) -> None:
        account = watch.stored.grant.account
        del self._watches[account]
        self._journal.write_soon(("DELETE FROM grants WHERE account = ?", (account,)))


def refusal(problem: str) -> Declined:
    """Return the refusal of a driver whose grant is not live."""
    return Declined(NOT_MEMBER, f"the submitted script may not work here: {problem}")


def _save(stored: StoredGrant) -> Statement:
    row = stored.grant.account, msgspec.msgpack.encode(stored)
    return "INSERT OR REPLACE INTO grants VALUES (?, ?)", row
