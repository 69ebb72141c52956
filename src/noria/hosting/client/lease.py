"""An owner's transactions. Each step reads the chain first, so a repeated command pays nothing twice."""

from __future__ import annotations

import asyncio
import statistics
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from noria.bindings.access import CallReverted, ChainAccess, TransactionRefused
from noria.bindings.sending import TransactionReverted, TransactionSender
from noria.client.job.setup import fund_account
from noria.execution.system_contracts import HOSTING
from noria.hosting.heads import SEATS
from noria.hosting.hub import calls, money
from noria.hosting.hub.views import App, State, has_defences, read_app, read_offers
from noria.market.requester.errors import NotFunded
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount, format_amount
from noria.primitives.errors import Error
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address, Wei

BLOCK_SECONDS_MAX: Final = 180.0
CONFIRMATIONS: Final = 2
"""Short reorganisations are common, and one that changes the draw empties a new application."""
YOUNG_BLOCKS: Final = 90
"""The miners of a new chain may need this long to compile Python, before they offer hosting."""
RIVAL_BLOCKS: Final = 3
"""How long another command's equal transaction may take, after ours has failed."""


class LeaseError(Error):
    """The chain does not allow what an owner wants. The message gives the remedy."""


class UnknownApp(LeaseError):
    """No application has this name. That is a usage error, as for an unknown job."""

    exit_code = 2


async def find_app(access: ChainAccess, name: str) -> App:
    """Return an application, or raise `UnknownApp`."""
    if (app := await read_app(access, calls.app_id(name))) is None:
        raise UnknownApp(f"this chain has no application {name}: `noria app list` shows yours")
    return app


async def _provide(access: ChainAccess, key: PrivateKey, amount: int) -> None:
    """Take what an account lacks from its group or a faucet, as a job does, or raise `LeaseError`."""
    try:
        await fund_account(access, key, Wei(amount))
    except NotFunded as error:
        raise LeaseError(str(error)) from error
    if (balance := await access.balance(key.address)) <= amount:
        raise LeaseError(
            f"{checksum_address(key.address)} has {exact_amount(balance)}, but needs {exact_amount(amount)} "
            "and some gas: send it money, or on a public network run `noria wallet faucet`"
        )


class Lease:
    """The owner's transactions for the application `name`, which the account of `key` signs."""

    def __init__(self, access: ChainAccess, key: PrivateKey, name: str) -> None:
        self.access = access
        self.key = key
        self.name = name
        self._id = calls.app_id(name)
        self._sender = TransactionSender(access, key, confirmations=CONFIRMATIONS)

    async def read(self) -> App:
        """Return the application, or raise `LeaseError` unless it is this account's."""
        app = await find_app(self.access, self.name)
        if app.owner != self.key.address:
            raise LeaseError(
                f"the name {self.name} is taken by {checksum_address(app.owner)}, and you are "
                f"{checksum_address(self.key.address)}: choose another name, or use that account"
            )
        return app

    async def _find(self) -> App | None:
        """Like `read`, but None for a free name. It reads once, as a reorganisation can free the name."""
        try:
            return await self.read()
        except UnknownApp:
            return None

    async def find_open(self) -> App | None:
        """Return the open application, or None if this account may open it. Raise `LeaseError` otherwise."""
        app = await self._find()
        if app and app.state == State.CLOSING:
            raise LeaseError(f"{self.name} is closing: finish that with `noria app close {self.name}`")
        return app if app and app.state == State.OPEN else None

    async def find_ended(self) -> App | None:
        """Return the closed and refunded application, whose terms the chain still holds."""
        app = await self._find()
        return app if app and app.state == State.ENDED else None

    async def await_enrolment(self, report: Callable[[str], None]) -> None:
        """Give the miners of a new chain a minute to offer hosting, and say so once."""
        has_told = False
        with suppress(TimeoutError):
            async with asyncio.timeout(60):
                while (number := (await self.access.head()).number) < YOUNG_BLOCKS:
                    if (count := len(await read_offers(self.access))) >= SEATS:
                        return
                    if not has_told:
                        report(
                            f"three miners must offer hosting, but this new chain has {count} so far: "
                            "waiting up to a minute for more"
                        )
                        has_told = True
                    await self._reach(number + 1)

    async def quote(self, price: int | None, allowed: Sequence[Address]) -> int:
        """Return a price that three hosts accept: by default the median ask, or the highest of `allowed`."""
        offers = await read_offers(self.access)
        asks = sorted(ask for miner, ask in offers.items() if miner in allowed or not allowed)
        if len(asks) < SEATS:
            miners = "named miners" if allowed else "miners"
            raise LeaseError(
                f"an application needs three hosts, but only {len(asks)} of the {miners} "
                "can take one: a miner offers hosting with --hosting"
            )
        if price is not None and price < asks[SEATS - 1]:
            raise LeaseError(
                f"fewer than three hosts accept {format_amount(price, 'wei')} per fuel: "
                f"three need --price '{format_amount(asks[SEATS - 1], 'wei')}'"
            )
        # Only miners that ask at most the price can be drawn. It must cover all named ones, and at least
        # three.
        return price or max(asks[-1] if allowed else statistics.median_high(asks), asks[SEATS - 1], 1)

    async def check_budget(self, budget: int, price: int, use: int) -> None:
        """Raise `LeaseError` unless the budget is enough, and the account, its group or a faucet has it."""
        if budget < (least := money.least_budget(price, use)):
            raise LeaseError(
                f"a budget of {exact_amount(budget)} is too low: eight days' rent and one day's use cost "
                f"{exact_amount(least)}"
            )
        try:
            await _provide(self.access, self.key, budget)
        except LeaseError:
            # Another command may have just locked the money for this application.
            if not await self.find_open():
                raise

    async def open(self, budget: int, price: int, use: int, allowed: Sequence[Address]) -> bool:
        """Lock the budget. Return False if another command has just done so."""
        call = calls.open_call(self.name, price, use, allowed)
        return await self._bring_about(call, lambda app: app.state == State.OPEN, budget)

    async def reset(self, old: App, allowed: Sequence[Address]) -> None:
        """Dismiss the hosts of `old`."""
        await self._bring_about(
            calls.reset_call(self._id, allowed), lambda app: app.lease_block > old.lease_block
        )

    async def with_hosts(self) -> App:
        """Draw the first hosts if they are missing, and return the open application."""
        if (app := await self.read()).state != State.OPEN:
            raise LeaseError(f"{self.name} is closed, so it has no hosts")
        if not any(app.lease):
            await self._reach(app.draw_block + 2)
            await self._bring_about(
                calls.assign_call(self._id), lambda app: any(app.lease), gas=calls.ASSIGN_GAS
            )
        return await self.read()

    async def is_final(self, since: App) -> bool:
        """Return whether the first draw is final, in the history that `since` shows or a later one.

        Raise `LeaseError` if a reorganisation has given the name to another account.
        """
        final = await self.access.finalised_number()
        app = await self._find()
        # A reorganisation can undo an `open` or a `reset` for some blocks, and so show the earlier hosts.
        if app is None or app.draws < since.draws or not any(app.lease):
            return False
        return min(seat.block for seat in app.seats) <= final

    async def await_final(self, since: App) -> None:
        """Wait without a limit until `is_final`, and repeat a draw that a reorganisation undoes."""
        while not await self.is_final(since):
            await self._reach((await self.access.head()).number + 1)
            app = await read_app(self.access, self._id)
            if app and not any(app.lease):
                # A reorganisation can undo the opening meanwhile. A later block then includes it again.
                with suppress(UnknownApp):
                    await self.with_hosts()

    async def top_up(self, amount: int) -> App:
        """Add to the escrow of anybody's application."""
        app = await find_app(self.access, self.name)
        if app.state != State.OPEN:
            raise LeaseError(f"{self.name} is closed: `noria deploy` with --budget opens it again")
        await _provide(self.access, self.key, amount)
        # After a reorganisation, a stranger may have the name, and would get the money as its refund.
        owner = app.owner if await has_defences(self.access) else None
        await self._sender.send_call(HOSTING, calls.top_up_call(self._id, owner), amount)
        return await find_app(self.access, self.name)

    async def close(self) -> App:
        """End the application."""
        await self._bring_about(calls.close_call(self._id), lambda app: app.state != State.OPEN)
        return await self.read()

    async def refund(self, after_block: int) -> int:
        """Take the escrow back after a block. Return the amount, or 0 if somebody has sent it already."""
        await self._reach(after_block + 1)
        app = await self.read()
        await self._bring_about(calls.refund_call(self._id), lambda app: app.state != State.CLOSING)
        return app.escrow if app.state == State.CLOSING else 0

    async def _reach(self, number: int) -> None:
        head = await self.access.head()
        while head.number < number:
            try:
                async with asyncio.timeout(BLOCK_SECONDS_MAX):
                    old = head.number
                    while head.number <= old:
                        head = await self.access.wait_head(old, BLOCK_SECONDS_MAX)
            except TimeoutError:
                raise LeaseError("the chain makes no blocks: repeat the command when it does") from None

    async def _bring_about(
        self, call: bytes, holds: Callable[[App], bool], value: int = 0, gas: int | None = None
    ) -> bool:
        """Send a call unless its effect holds. Return False if a rival's or a killed command's was first."""

        async def is_done() -> bool:
            app = await self._find()
            return app is not None and holds(app)

        if await is_done():
            return False
        try:
            await self._sender.send_call(HOSTING, call, value, gas=gas)
        except (CallReverted, TransactionReverted, TransactionRefused) as error:
            if not await is_done():
                await self._reach((await self.access.head()).number + RIVAL_BLOCKS)
            if not await is_done():
                raise LeaseError(f"{error}; `noria app status {self.name}` shows your money") from error
            return False
        return True
