"""The money of hosting, by the contract's events and the owner's balance."""

from collections import Counter

from noria.execution.system_contracts import HOSTING
from noria.hosting.hub.money import DAY, daily_rent
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND
from noria.primitives.hashes import keccak256
from noria.primitives.types import NOR
from tests.hosting.chain import OWNER, PRICE
from tests.simulation.kernel.trace import EPOCH
from tests.simulation.services.group import Group

BUDGET = 24 * NOR
"""Little more than the least, so that the service freezes on its second day."""
USE = NOR
SECOND_PRICE = FUEL_PER_CORE_SECOND * PRICE
"""The wei for a second of one core. `USE` buys 100 of them."""
GAS_MAX = NOR // 10**6
"""Far more than all the owner's gas, and less than a second's rent."""
FORGOTTEN_SHARE = 0.02
"""What each new or restarted leader may not know of a day's use."""
OVERSHOOT_SHARE = 0.03
"""What a jail with eight busy cores uses between two looks at it."""


class Accounts:
    """Compares what commands have said about money with the chain.

    Attributes
    ----------
    paid, offered
        The wei that commands have said they have locked, and that they may have.
    refunds
        The amounts that commands have said are back.
    """

    def __init__(self, group: Group, balance: int) -> None:
        self.paid = 0
        self.offered = 0
        self.refunds: list[int] = []
        self._group = group
        self._chain = group.world.chain.direct
        self._require = group.world.require
        self._first_balance = balance

    def used_share(self, lease: bytes) -> float:
        """Return how much of a day's allowance the jails of a lease have used."""
        return (
            sum(jail.used_seconds for jail in self._group.jails if jail.lease == lease) * SECOND_PRICE / USE
        )

    async def collected(self) -> tuple[int, int]:
        """Return the rent and the use that hosts have got."""
        payments = await self._events("Collected(bytes32,address,uint256,uint256)")
        return sum(rent for rent, _ in payments), sum(use for _, use in payments)

    async def check(self) -> None:
        funded = sum(amount for (amount,) in await self._events("Funded(bytes32,uint256)"))
        refunds = [amount for (amount,) in await self._events("Refunded(bytes32,uint256)")]
        rent, use = await self.collected()
        escrow = await self._chain.access.balance(HOSTING)
        spent = self._first_balance - await self._chain.access.balance(OWNER.address)
        unexplained = spent - rent - use - escrow
        self._require(0 <= unexplained < GAS_MAX, "all balances add up", f"{unexplained} wei are elsewhere")
        is_as_said = self.paid <= funded <= self.offered
        self._require(is_as_said, "commands lock what they name", (self.paid, funded, self.offered))
        is_refunded = not escrow and not Counter(self.refunds) - Counter(refunds)
        self._require(is_refunded, "close refunds the rest", (escrow, self.refunds, refunds))
        days = (self._chain.now() - EPOCH) / DAY
        used = sum(jail.used_seconds for jail in self._group.jails) * SECOND_PRICE
        # Each host of the sandbox charges for runs and bytes, so the contract's limit is the bound.
        earned = days * daily_rent(PRICE), used if self._group.jails else (1 + days) * USE
        self._require(
            rent <= earned[0] and use <= earned[1] + 1, "hosts get only what they have earned", (rent, use)
        )
        self._check_allowance(days)

    def _check_allowance(self, days: float) -> None:
        for lease in {jail.lease for jail in self._group.jails}:
            leaders = len({jail.supervisor for jail in self._group.jails if jail.lease == lease})
            allowed = 1 + days + OVERSHOOT_SHARE + (leaders - 1) * (FORGOTTEN_SHARE + OVERSHOOT_SHARE)
            used = self.used_share(lease)
            self._require(used <= allowed, "use stays within the allowance", f"{used:.1%} of a day's")

    async def _events(self, signature: str) -> list[list[int]]:
        """Return the numbers in each event of a kind."""
        topics = [[keccak256(signature.encode())]]
        logs = await self._chain.access.logs([HOSTING], topics, 0, self._chain.chain.head.number)
        return [
            [int.from_bytes(log.data[at : at + 32]) for at in range(0, len(log.data), 32)] for log in logs
        ]
