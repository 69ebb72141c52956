"""The limits of a faucet, and the record that keeps them across restarts.

Wallets draw from a token bucket. Bonds are counted for ever. All decisions use the copy in memory, so a
refused request costs no disk access and leaves no trace.

The ledger measures time by a monotonic clock, and stores the sum over all runs. A wrong or jumping wall clock
therefore refills nothing, and neither does the time for which the node is off.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from noria.market.faucet_answers import WALLET_WEI_MAX, FaucetPaid, FaucetRefused
from noria.primitives.disk.databases import Migrations, SharedDatabase
from noria.primitives.errors import Error, NodeError
from noria.primitives.types import NOR, Wei

DAY_SECONDS: Final = 86_400
SHARE: Final = 100
"""A request gets at most the bucket's content divided by this, so a crowd shrinks the payments."""
BUCKET_WEI: Final = SHARE * WALLET_WEI_MAX
"""The bucket's capacity, and what flows into it in a day."""
COST_WEI_MIN: Final = NOR // 10
"""The least that a payment takes from the bucket.

At most two bucketfuls leave in a day, so this limits a day's payments, their gas and the ledger to 20,000.
"""
STEP_WEI: Final = NOR // 100
"""A share of the bucket is rounded down to a multiple of this, for people to read."""
REQUESTS_MAX: Final = 5
"""Payments to wallets per client and day."""

_TABLES: Final = """
CREATE TABLE IF NOT EXISTS bucket (id INTEGER PRIMARY KEY, seconds REAL NOT NULL, wei TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS payments (request BLOB PRIMARY KEY, expires REAL, entry BLOB NOT NULL);
CREATE INDEX IF NOT EXISTS payments_by_expiry ON payments (expires);
"""
MIGRATIONS: Final[Migrations] = {1: _TABLES}


class LedgerUnusable(NodeError):
    """The faucet's ledger cannot be read or written."""


class FaucetLimit(Error):
    """A request exceeds one of the faucet's limits. The message is meant for the client."""


class LedgerEntry(msgspec.Struct):
    """A payment that has been charged. Its `outcome` is None until a block has decided it."""

    client: str
    wei: int
    is_bond: bool
    seconds: float
    outcome: FaucetPaid | FaucetRefused | None = None


class FaucetLedger:
    """The faucet's record of what it has paid, from which it decides what a client may get.

    It holds the token bucket, the last day's payments to wallets, and all payments of bonds.

    Parameters
    ----------
    path
        The SQLite file, created if missing.
    bonds_max, bond_wei
        The number of bonds to give in total, and the most for each.
    clock
        A monotonic clock, in seconds.

    Raises
    ------
    LedgerUnusable
        If the file is damaged or cannot be created.
    """

    def __init__(
        self, path: Path, bonds_max: int, bond_wei: Wei, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._path = path
        self._bonds_max = bonds_max
        self._bond_wei = bond_wei
        self._clock = clock
        self._seconds = 0.0
        self._content_wei = BUCKET_WEI
        self._wallets: dict[bytes, LedgerEntry] = {}
        """Oldest first."""
        self._bonds: dict[bytes, LedgerEntry] = {}
        self._counts: Counter[tuple[str, bool]] = Counter()
        """Number of entries by client and `LedgerEntry.is_bond`."""
        self._writing = asyncio.Lock()
        self._database = SharedDatabase(path, MIGRATIONS, synchronous="FULL", error=self._unusable)
        self._load()
        self._offset_seconds = self._seconds - clock()

    def close(self) -> None:
        """Close the file."""
        self._database.close()

    def entry(self, request: bytes) -> LedgerEntry | None:
        """Return the payment of a request, if it has been charged."""
        return self._wallets.get(request) or self._bonds.get(request)

    def undecided_wei(self) -> int:
        """Return the sum of the payments that may still leave the account."""
        entries = (*self._wallets.values(), *self._bonds.values())
        return sum(entry.wei for entry in entries if entry.outcome is None)

    def offer(self, client: str, wei: int, *, is_bond: bool) -> int:
        """Return how much of `wei` a client would get now, or raise `FaucetLimit`."""
        self._advance()
        if is_bond:
            if self._counts[client, True]:
                raise FaucetLimit("it has already given a bond to your network address")
            if len(self._bonds) >= self._bonds_max:
                raise FaucetLimit("it has no bond left")
            return min(wei, self._bond_wei)
        if self._counts[client, False] >= REQUESTS_MAX:
            raise FaucetLimit(f"your network address has had its {REQUESTS_MAX} payments within a day")
        share = self._content_wei // SHARE // STEP_WEI * STEP_WEI
        if share < COST_WEI_MIN:
            raise FaucetLimit("others have nearly emptied it, and it refills within a day")
        return min(wei, share)

    def charge(self, request: bytes, client: str, wei: int, *, is_bond: bool) -> LedgerEntry:
        """Count what `offer` gives as paid, in memory. `save` must succeed before anything is signed."""
        entry = LedgerEntry(client, self.offer(client, wei, is_bond=is_bond), is_bond, self._seconds)
        self._content_wei -= _cost(entry)
        self._add(request, entry)
        return entry

    def refund(self, request: bytes) -> None:
        """Undo a charge for which no transaction has left this node, in memory."""
        if (entry := self.entry(request)) is not None:
            self._remove(request, entry)
            self._content_wei = min(BUCKET_WEI, self._content_wei + _cost(entry))

    async def save(self, request: bytes = b"") -> None:
        """Store the time, the bucket and a request's entry or its absence, or raise `LedgerUnusable`."""
        # The values are read under the lock, so that older ones never overwrite newer ones.
        async with self._writing:
            self._advance()
            entry = self.entry(request)
            await asyncio.to_thread(self._write, self._seconds, self._content_wei, request, entry)

    def _advance(self) -> None:
        """Refill the bucket, and forget the payments to wallets that are a day old."""
        now = self._clock() + self._offset_seconds
        inflow = int((now - self._seconds) * BUCKET_WEI / DAY_SECONDS)
        self._content_wei = min(BUCKET_WEI, self._content_wei + max(inflow, 0))
        self._seconds = now
        while self._wallets:
            request, oldest = next(iter(self._wallets.items()))
            if oldest.seconds + DAY_SECONDS > now:
                break
            self._remove(request, oldest)

    def _add(self, request: bytes, entry: LedgerEntry) -> None:
        (self._bonds if entry.is_bond else self._wallets)[request] = entry
        self._counts[entry.client, entry.is_bond] += 1

    def _remove(self, request: bytes, entry: LedgerEntry) -> None:
        del (self._bonds if entry.is_bond else self._wallets)[request]
        name = (entry.client, entry.is_bond)
        self._counts[name] -= 1
        if not self._counts[name]:
            del self._counts[name]

    def _load(self) -> None:
        try:
            for seconds, wei in self._database.query("SELECT seconds, wei FROM bucket"):
                self._seconds = float(seconds)
                self._content_wei = int(wei)
            for request, entry in self._database.query(
                "SELECT request, entry FROM payments ORDER BY expires"
            ):
                self._add(request, msgspec.json.decode(entry, type=LedgerEntry))
        except (ValueError, TypeError) as error:
            raise self._unusable(error) from error

    def _write(self, seconds: float, content_wei: int, request: bytes, entry: LedgerEntry | None) -> None:
        with self._database.transaction() as database:
            database.execute("REPLACE INTO bucket VALUES (0, ?, ?)", (seconds, str(content_wei)))
            database.execute("DELETE FROM payments WHERE expires <= ? OR request = ?", (seconds, request))
            if entry is not None:
                expires = None if entry.is_bond else entry.seconds + DAY_SECONDS
                row = (request, expires, msgspec.json.encode(entry))
                database.execute("INSERT INTO payments VALUES (?, ?, ?)", row)

    def _unusable(self, cause: Exception) -> LedgerUnusable:
        return LedgerUnusable(
            f"the faucet cannot use its ledger {self._path}: {cause}; free the disk, restore the file, or "
            "set faucet = false. A new file would give the bonds away again"
        )


def _cost(entry: LedgerEntry) -> int:
    return 0 if entry.is_bond else max(entry.wei, COST_WEI_MIN)
