"""Readers of `Hosting` at the head. None of them scans logs.

All raise `NoHosting` before the fork ``hosting``, and `ChainAccessError` if the chain is unavailable or its
answer does not decode. A value is final once the block that is stored with it is.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import Any, Final

from noria.bindings.access import CallReverted, ChainAccess, ChainAccessError
from noria.bindings.views import UndecodableReturnData, read_view
from noria.execution.contract import Hosting
from noria.hosting.heads import SEATS, Term
from noria.hosting.hub import money
from noria.hosting.hub.calls import NAME, app_id
from noria.primitives.types import ZERO_ADDRESS, ZERO_HASH, Address, Hash32, Wei

PAGE: Final = 64


class NoHosting(ChainAccessError):
    """The chain has not activated the fork ``hosting``."""

    is_final = True


class State(IntEnum):
    """An application closes when its owner says so or its escrow is empty, and ends with the refund."""

    OPEN = 1
    CLOSING = 2
    ENDED = 3


@dataclass(frozen=True, slots=True)
class Seat:
    """A `host`, seated in `block`, or the zero address. The bucket lacked `spent` wei at `time`."""

    host: Address
    block: int
    spent: Wei
    time: int


@dataclass(frozen=True, slots=True)
class App:
    """An application. `price` is in wei per fuel, and `use` in wei per day.

    Attributes
    ----------
    lease, lease_block
        The history's id, which is zero until it has hosts, and the block of its ``open`` or ``reset``.
    has_paid
        Whether a host has collected for a head that hosts of this lease have signed.
    draw_block, draws
        The block that emptied a seat, or 0 while none is empty, and the number of such calls.
    """

    id: Hash32
    name: str
    owner: Address
    state: State
    price: int
    use: Wei
    escrow: Wei
    lease: Hash32
    has_paid: bool
    lease_block: int
    draw_block: int
    closing_block: int
    draws: int
    seats: tuple[Seat, ...]
    term: Term
    term_block: int
    allowed: list[Address]

    @property
    def hosts(self) -> tuple[Address, ...]:
        """The seated hosts. A closed application keeps its last ones."""
        return tuple(seat.host for seat in self.seats if seat.host != ZERO_ADDRESS)

    @property
    def is_frozen(self) -> bool:
        """Whether the hosts only keep the state, and answer visitors with 402."""
        return self.escrow <= money.reserve(self.price, self.use)

    def can_assign(self, head: int) -> bool:
        """Return whether a seat is empty and the seed exists, at the head with this number."""
        # The seed comes from the block after the request, so that no signer of the request can know it.
        return 0 < self.draw_block <= head - 2

    def bucket(self, host: Address, now: int) -> int:
        """Return the wei in a seated host's bucket, before its uncollected use."""
        seat = next(seat for seat in self.seats if seat.host == host)
        return money.bucket_level(self.use, seat.spent, now - seat.time)

    def dates(self, now: int, charged: int | None = None) -> tuple[int, int]:
        """Return the earliest times of freezing and of deletion. See `money.seconds_left` for `charged`."""
        charged = self.use if charged is None else charged
        # Hosts collect hourly, but wait up to a day while gas is dear.
        seconds = max((now - seat.time for seat in self.seats if seat.time), default=0)
        rent = money.daily_rent(self.price) * min(max(seconds, money.HOUR), money.DAY) // money.DAY
        escrow = self.escrow - rent - charged // 24
        freezes, deleted = money.seconds_left(escrow, self.price, self.use, charged)
        return now + freezes, now + deleted

    def payment(self, tenure: Tenure, head_time: int, fuel: int, now: int) -> int:
        """Return the wei that ``collect`` pays at `now` before the fee, for a head of seated hosts.

        Without the fork ``repairs``, a dismissed host can get more use.
        """
        end = tenure.left_time or now
        # This repeats the contract. Rent runs up to the head's time, and expires after a day.
        seconds = min(head_time, end) - max(tenure.rent_until, now - money.DAY)
        rent = min(max(seconds, 0) * money.RENT_FUEL * self.price, self.escrow)
        seat = self.seats[tenure.seat]
        level = money.bucket_level(self.use, seat.spent, end - seat.time)
        level -= self.use // 3 * max(seat.time - end, 0) // money.DAY
        # Use never touches the seven days' rent that keeps a frozen application's state.
        spare = self.escrow - rent - 7 * money.daily_rent(self.price)
        return rent + max(min(fuel - tenure.fuel, min(level, spare) // self.price), 0) * self.price


@dataclass(frozen=True, slots=True)
class Tenure:
    """A miner's latest time as a host of one application.

    Attributes
    ----------
    fuel
        All use that the application has ever paid to this miner. It survives a new lease.
    left_time, left_block
        When it lost the seat, or the application closed; else 0. It can collect for ``T_CLOSE`` more blocks.
    """

    lease: Hash32
    seat: int
    rent_until: int
    fuel: int
    left_time: int
    left_block: int
    declined: bool


async def read_app(access: ChainAccess, app: Hash32) -> App | None:
    """Return the application with this `app_id`, or None if its name is free."""
    fields = await _read(access, "apps", app)
    if fields["owner"] == ZERO_ADDRESS:
        return None
    name = fields["name"].decode(errors="replace")
    term = fields["term"]
    if not (
        NAME.fullmatch(name) and app_id(name) == app and fields["price"] and 0 < fields["state"] <= max(State)
    ):
        raise UndecodableReturnData("the node shows an impossible application: use another node")
    members = tuple(member for member in term["members"] if member != ZERO_ADDRESS)
    fields["term"] = Term(fields["lease"], members, term["number"], term["previous"], term["head"])
    fields["seats"] = tuple(Seat(**seat) for seat in fields["seats"])
    return App(app, term_block=term["block"], **fields | {"name": name, "state": State(fields["state"])})


async def read_tenure(access: ChainAccess, app: Hash32, miner: Address) -> Tenure | None:
    """Return a miner's tenure, or None if it has never hosted the application."""
    tenure = Tenure(**await _read(access, "tenures", app, miner))
    return tenure if any(tenure.lease) else None


async def read_hosted(access: ChainAccess, miner: Address) -> list[Hash32]:
    """Return the open applications that a miner hosts."""
    return list(await _read(access, "hosted", miner))


async def read_named(access: ChainAccess, owner: Address = ZERO_ADDRESS, first: int = 0) -> list[Hash32]:
    """Return a `PAGE` of one owner's or of all applications, in any state, oldest first."""
    return list(await _read(access, "named", owner, first))


async def read_name_count(access: ChainAccess, owner: Address = ZERO_ADDRESS) -> int:
    """Return the number of one owner's or of all applications."""
    return int(await _read(access, "name_count", owner))


async def read_offers(access: ChainAccess) -> dict[Address, int]:
    """Return the ask prices of the miners that can be drawn now, among the first 4,096 that enrolled."""
    return {each["miner"]: each["ask_price"] for each in await _read_enrolments(access) if each["eligible"]}


async def read_enrolled(access: ChainAccess) -> list[Address]:
    """Return the first 4,096 miners that have offered hosting."""
    return [each["miner"] for each in await _read_enrolments(access)]


async def _read_enrolments(access: ChainAccess) -> list[dict[str, Any]]:
    found = []
    for first in range(0, min(await _read(access, "miner_count"), 4096), PAGE):
        found += await _read(access, "offers", first)
    return found


async def has_had_lease(access: ChainAccess, app: Hash32, lease: Hash32) -> bool:
    """Return whether this branch has ever given an application that lease.

    No view tells that, but it is the first thing that ``collect`` checks.
    """
    call = Hosting.encode("collect", app, lease, 0, (ZERO_ADDRESS,) * SEATS, ZERO_HASH, b"", 0)
    try:
        await access.call(Hosting.address, call)
    except CallReverted as error:
        return "not a host that the head lists" in error.reason
    return False


async def read_limit(access: ChainAccess, miner: Address) -> int:
    """Return how many applications a miner offers to host."""
    return int(await _read(access, "limits", miner))


async def read_owed(access: ChainAccess, account: Address) -> Wei:
    """Return what an owner can claim after failed refunds."""
    return Wei(await _read(access, "owed", account))


async def has_defences(access: ChainAccess) -> bool:
    """Return whether the fork ``defences`` is active."""
    try:
        await _read(access, "owner_of", bytes(32))
    except CallReverted:
        return False
    return True


async def _read(access: ChainAccess, function: str, *arguments: object) -> Any:
    return await read_view(access, Hosting, function, *arguments, missing=_missing)


def _missing(chain_id: int) -> NoHosting:
    return NoHosting(
        "applications need the fork `hosting`, which this chain has not activated: use the main chain, "
        "and upgrade its network with `noria network upgrade`"
    )


async def apps_of(access: ChainAccess, owner: Address) -> list[App]:
    """Return an account's applications, including the closed ones."""
    pages = range(0, await read_name_count(access, owner), PAGE)
    ids = [each for first in pages for each in await read_named(access, owner, first)]
    return [found for each in ids if (found := await read_app(access, each))]


async def open_apps(access: ChainAccess, owner: Address) -> list[App]:
    """Return an account's open applications. The zero address stands for all accounts."""
    try:
        return [app for app in await apps_of(access, owner) if app.state == State.OPEN]
    except NoHosting:
        return []


def honest_use(app: App) -> int:
    """Return what honest hosts charge a service at most, on an average day."""
    return app.use // SEATS
