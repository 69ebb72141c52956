"""A founder's votes on the accounts of drivers, which miners of release 0.7.0 serve only as members.

Such an account is a member while its grant lives and its invitation exists. Then the founder expels it.
Nothing undoes that, so a grant that only seems dead, as on a branch that has lost its owner's admission, gets
`DOUBT_SECONDS` to recover.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import structlog

from noria.bindings.access import ChainAccessError, HistoryAccess
from noria.bindings.finality import FinalityWatch
from noria.bindings.members import is_member, read_founders, read_objectors, vouch
from noria.bindings.sending import TransactionSender
from noria.market import sponsorship
from noria.market.messages import Grant
from noria.market.miner.grants import LIFE_SECONDS_MAX, GrantWatch, StoredGrant
from noria.market.sponsor_requests import AdmitUntil
from noria.market.sponsorship import Admitted, Declined
from noria.node.group.errors import GroupError
from noria.node.group.issued import Issued, IssuedInvitations
from noria.primitives.addresses import checksum_address
from noria.primitives.types import Address

POLL_SECONDS: Final = 5.0
DOUBT_SECONDS: Final = 600.0
"""Far longer than the replay of a lost branch's transactions."""
DAILY_MAX: Final = 256
"""The accounts that one invitation admits in a day. Each costs two votes, which no allowance covers."""
DAY_SECONDS: Final = 86_400

_log = structlog.get_logger(__name__)


@dataclass(slots=True)
class _AdmittedDriver:
    """An account whose expulsion is not final yet. `expulsion` exists once that is due.

    `doubted_since` is the time since which its grant has seemed dead.
    """

    invitation: str
    watch: GrantWatch
    expulsion: FinalityWatch | None = None
    doubted_since: float | None = None


class DriverAdmissions:
    """Admits the accounts of drivers for a time. Only the node writes their rows, so it reads them once."""

    def __init__(
        self,
        access: HistoryAccess,
        issued: IssuedInvitations,
        sender: TransactionSender,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self._access = access
        self._issued = issued
        self._sender = sender
        self._clock = clock
        self._drivers: dict[Address, _AdmittedDriver] | None = None
        self._loading = asyncio.Lock()
        self._admitted_at: dict[str, list[float]] = {}

    async def admit(self, issued: Issued, request: AdmitUntil) -> Admitted | Declined:
        """Make the account of a live grant a member."""
        grant = request.grant
        account = Address(grant.account)
        try:
            issued.require_current()
            if not (request.is_signed(issued.key) and grant.is_signed(self._access.genesis_root)):
                raise GroupError("the request or its grant lacks a signature")
            if self._sender.address not in (await read_founders(self._access) or ()):
                raise GroupError("it is no founder, so its invitations admit nobody")
            await self._record(issued, grant)
            if not await is_member(self._access, account):
                _log.info("driver_admitted", invitation=issued.id, account=checksum_address(account))
                await vouch(self._sender, account, None, timeout_seconds=sponsorship.PAYMENT_SECONDS)
            if not await is_member(self._access, account):
                raise GroupError("a founder has expelled the account")
        except (GroupError, ChainAccessError) as error:
            return Declined(f"refuses: {error!s:.500}")
        return Admitted()

    async def _record(self, issued: Issued, grant: Grant) -> None:
        """Store a live grant before the vote, so that no crash leaves a member whom nobody expels."""
        drivers = await self._loaded()
        account = Address(grant.account)
        driver = drivers.get(account) or _AdmittedDriver(issued.id, GrantWatch(StoredGrant(grant)))
        if driver.watch.stored.grant != grant:
            raise GroupError("the account has another grant")
        if grant.until > self._clock() + LIFE_SECONDS_MAX:
            raise GroupError("the grant ends too late")
        if problem := await driver.watch.check(self._access, self._is_direct_member, self._clock()):
            raise GroupError(f"the script may not work any more, because {problem}")
        if await read_objectors(self._access, account):
            raise GroupError("a founder has expelled the account")
        if account not in drivers:
            # The grant's end would expel it.
            if await is_member(self._access, account):
                raise GroupError("the account is a member already")
            self._count_admission(issued)
            await asyncio.to_thread(self._issued.add_driver, issued, grant)
            drivers[account] = driver

    def _count_admission(self, issued: Issued) -> None:
        now = self._clock()
        times = [each for each in self._admitted_at.get(issued.id, ()) if each > now - DAY_SECONDS]
        if len(times) >= DAILY_MAX:
            raise GroupError(f"the invitation has had {DAILY_MAX} scripts within a day: try again later")
        self._admitted_at[issued.id] = [*times, now]

    async def keep_expelling(self) -> None:
        """Expel the accounts whose grants have died, also while the node was off."""
        reported = ""
        while True:
            try:
                await self.expel_due()
            except (GroupError, ChainAccessError) as error:
                if str(error) != reported:
                    _log.warning("expulsion_delayed", reason=str(error))
                reported = str(error)
            await asyncio.sleep(POLL_SECONDS)

    async def expel_due(self) -> None:
        """Send the votes that are due, and forget the accounts whose expulsion is final."""
        drivers = await self._loaded()
        # Each vote of a retired founder would revert and cost gas, and its admissions no longer count.
        if not drivers or self._sender.address not in (await read_founders(self._access) or ()):
            return
        # A driver that is added during the reading may have an invitation that the reading has missed.
        earlier = list(drivers.items())
        invitations = await asyncio.to_thread(self._issued.poll_ids)
        steps = [self._follow(account, driver, invitations) for account, driver in earlier]
        for error in filter(None, await asyncio.gather(*steps, return_exceptions=True)):
            raise error

    async def _follow(self, account: Address, driver: _AdmittedDriver, invitations: set[str]) -> None:
        access = self._access
        if driver.expulsion is None:
            if driver.invitation in invitations and not await self._is_dead(driver):
                return
            driver.expulsion = FinalityWatch(access)
        before = await access.head()
        if self._sender.address not in await read_objectors(access, account):
            await vouch(self._sender, account, False)
            _log.info("driver_expelled", account=checksum_address(account))
        elif await driver.expulsion.is_final(before):
            await asyncio.to_thread(self._issued.forget_driver, account)
            del (await self._loaded())[account]

    async def _is_dead(self, driver: _AdmittedDriver) -> bool:
        """Return whether a grant has ended, has lost a party by a vote, or has long seemed dead."""
        watch = driver.watch
        now = self._clock()
        if not await watch.check(self._access, self._is_direct_member, now):
            driver.doubted_since = None
            return False
        driver.doubted_since = driver.doubted_since or now
        if watch.is_over(now) or now >= driver.doubted_since + DOUBT_SECONDS:
            return True
        return any([await read_objectors(self._access, each) for each in (watch.owner, watch.host)])

    async def _is_direct_member(self, account: Address) -> bool:
        return account not in await self._loaded() and await is_member(self._access, account)

    async def _loaded(self) -> dict[Address, _AdmittedDriver]:
        async with self._loading:
            if self._drivers is None:
                self._drivers = {
                    Address(grant.account): _AdmittedDriver(invitation, GrantWatch(StoredGrant(grant)))
                    for invitation, grant in await asyncio.to_thread(self._issued.drivers)
                }
            return self._drivers
