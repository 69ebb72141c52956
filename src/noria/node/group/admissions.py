"""A founder's votes on the accounts that redeem its invitations."""

from __future__ import annotations

import asyncio
from typing import Final

import structlog

from noria.bindings.access import ChainAccessError, Head, HistoryAccess
from noria.bindings.members import is_member, read_founders, read_objectors, read_retired, vouch
from noria.bindings.sending import TransactionSender
from noria.market import sponsorship
from noria.market.sponsorship import Admit, Admitted, Declined
from noria.node.group.errors import GroupError
from noria.node.group.issued import Issued, IssuedInvitations
from noria.primitives.addresses import checksum_address
from noria.primitives.types import Address

POLL_SECONDS: Final = 2.0
"""Time between two looks at the store, in which a command revokes invitations."""

_log = structlog.get_logger(__name__)


class Admissions:
    """Admits the holders of a member's invitations, and expels those of the revoked ones."""

    def __init__(self, access: HistoryAccess, issued: IssuedInvitations, sender: TransactionSender) -> None:
        self._access = access
        self._issued = issued
        self._sender = sender
        self._checked: tuple[Head, list[Address]] | None = None
        """A block, and the expelled accounts for which it has this founder's vote."""

    async def admit(self, issued: Issued, request: Admit) -> Admitted | Declined:
        """Make an account a member, unless a founder has expelled it."""
        account = Address(request.account)
        try:
            issued.require_current()
            if not request.is_signed(issued.key):
                raise GroupError("the account has not signed the request")
            await asyncio.to_thread(self._issued.note_holder, issued, account)
            if (founders := await read_founders(self._access)) is None:
                raise GroupError("its chain lacks the fork native")
            retired = await read_retired(self._access) or ()
            if self._sender.address in retired:
                raise GroupError("it has retired as a founder, so its invitations admit nobody")
            if self._sender.address not in founders:
                raise GroupError("it is no founder, so its invitations admit nobody")
            if account in retired:
                raise GroupError("the account is a retired founder, which is never a member again")
            if account not in founders:
                # The record comes first, so that a revocation cannot miss the account.
                await asyncio.to_thread(self._issued.redeem, issued, account)
                await self._vouch_for(issued, account)
        except (GroupError, ChainAccessError) as error:
            return Declined(f"refuses: {error!s:.500}")
        return Admitted()

    async def _vouch_for(self, issued: Issued, account: Address) -> None:
        if not (await is_member(self._access, account) or await read_objectors(self._access, account)):
            _log.info("invitation_admits", invitation=issued.id, account=checksum_address(account))
            await vouch(self._sender, account, None, timeout_seconds=sponsorship.PAYMENT_SECONDS)
        if not await is_member(self._access, account):
            raise GroupError("a founder has expelled the account")

    async def keep_expelling(self) -> None:
        """Expel the accounts of revoked invitations, also of those revoked while the node was off."""
        reported = ""
        while True:
            try:
                await self._find_lost_expulsions()
                if accounts := await asyncio.to_thread(self._issued.poll_expulsions):
                    # Each vote would revert and cost gas. The accounts wait, in case of a reorganisation.
                    if self._sender.address in (await read_retired(self._access) or ()):
                        raise GroupError("this founder has retired, so only another one can expel")
                    results = await asyncio.gather(*map(self._expel, accounts), return_exceptions=True)
                    for error in filter(None, results):
                        raise error
            except (GroupError, ChainAccessError) as error:
                if str(error) != reported:
                    _log.warning("expulsion_delayed", reason=str(error))
                reported = str(error)
            await asyncio.sleep(POLL_SECONDS)

    async def _find_lost_expulsions(self) -> None:
        """Repeat the expulsions that the chain lacks. After `rejoin`, it can lack even a final one."""
        accounts = await asyncio.to_thread(self._issued.poll_expelled)
        if not accounts or await self._is_checked(accounts):
            return
        own = self._sender.address
        before = await self._access.head()
        # The contract hides the votes of a retired founder.
        if own in (await read_founders(self._access) or ()):
            for account in accounts:
                if own not in await read_objectors(self._access, account):
                    _log.warning("expulsion_lost", account=checksum_address(account))
                    await asyncio.to_thread(self._issued.repeat_expulsion, account)
        # The reads may have seen any block up to this head, unless the branch has changed meanwhile.
        after = await self._access.head()
        if await self._is_canonical(before):
            self._checked = after, accounts

    async def _is_checked(self, accounts: list[Address]) -> bool:
        if self._checked is None:
            return False
        block, checked = self._checked
        return checked == accounts and await self._is_canonical(block)

    async def _is_canonical(self, block: Head) -> bool:
        found = await self._access.block(block.number)
        return found is not None and found.hash == block.hash

    async def _expel(self, account: Address) -> None:
        # The list of expelled accounts may end up as it was, but this vote lies after the checked block.
        self._checked = None
        await vouch(self._sender, account, False)
        await asyncio.to_thread(self._issued.finish_expulsion, account)
        _log.info("account_expelled", account=checksum_address(account))
