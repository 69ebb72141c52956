"""The units for which a program waits. They outlast a job, and their orders outlast them."""

from __future__ import annotations

from concurrent.futures import CancelledError

from noria.market.requester.units import WorkUnit
from noria.native.detached.book import OrderBook


class AwaitedUnits:
    """The units whose results the program waits for, by their calls' nonces. The order book answers them.

    They are kept apart from the job, because a unit may wait through several jobs, and its order goes on when
    the program stops waiting.
    """

    def __init__(self, book: OrderBook) -> None:
        self._book = book
        self.units: dict[bytes, WorkUnit] = {}
        self._begun: set[bytes] = set()

    def begin(self, nonce: bytes) -> bool:
        """Mark a unit as running. Return False if the program has cancelled it."""
        if nonce not in self.units or nonce in self._begun:
            return True
        self._begun.add(nonce)
        if self.units[nonce].on_start():
            return True
        self._pop(nonce).on_error(CancelledError())
        return False

    def answer(self, nonce: bytes) -> None:
        """Hand over a result, if the book has it and a unit waits for it."""
        if nonce in self.units and (result := self._book.result(nonce)) is not None and self.begin(nonce):
            self._pop(nonce).on_result(result)

    def fail(self, nonce: bytes, error: Exception) -> None:
        """End the wait for a call, if there is one."""
        if nonce in self.units and self.begin(nonce):
            self._pop(nonce).on_error(error)

    def fail_all(self, error: Exception) -> None:
        """End all waits."""
        for nonce in list(self.units):
            self.fail(nonce, error)

    def _pop(self, nonce: bytes) -> WorkUnit:
        self._begun.discard(nonce)
        return self.units.pop(nonce)
