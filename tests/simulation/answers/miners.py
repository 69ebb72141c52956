"""A model that only ever says "a", and miners that run it or say "b". They bypass messages and signatures."""

import asyncio
import random
from collections.abc import Sequence
from contextlib import suppress
from types import SimpleNamespace

from noria.inference.engine.formats import RECORD, VERDICT, Kind, Request, decode_input
from noria.inference.engine.language_model import LanguageModel
from noria.inference.streaming.assignment import StreamingAssignment
from noria.inference.streaming.unit_stream import UnitStream
from noria.market.messages import Partial, Welcome
from noria.primitives.hashes import blake3
from noria.work.units.receipts import Status
from tests.simulation.answers.steps import Habit

TRUE, FALSE = 0, 1
TOKENS = 2
MODEL = LanguageModel(SimpleNamespace(texts=[b"a", b"b"], token_bytes_max=1), 100, lambda *_: 1)
ANSWER_SECONDS, CHECK_SECONDS, MEMBER_SECONDS = 1.0, 0.4, 0.01


def records(request: Request, tokens: Sequence[int]) -> bytes:
    return b"".join(RECORD.pack(token, request.salt) for token in tokens)


def verdict(request: Request, valid: Sequence[int]) -> bytes:
    return VERDICT.pack(len(valid), blake3(records(request, valid)))


def true_verdict(request: Request, known: Sequence[int]) -> bytes:
    return verdict(request, known[: known.index(FALSE)] if FALSE in known else known)


class FakeMiner:
    """Takes the orders of one assignment. An honest one runs one unit at a time, and a member all at once.

    Attributes
    ----------
    habits
        A member's strategy; None for an honest miner.
    has_lied
        Whether it has written or continued a wrong answer.
    signed_lies
        The salts of the wrong answers that it has finished with a receipt, in order.
    """

    def __init__(
        self,
        assignment: StreamingAssignment,
        habits: Sequence[Habit] | None,
        dice: random.Random,
        *,
        workers: int,
        check_seconds: float,
    ) -> None:
        self.channel = assignment.channel
        self.address = self.channel.claimant.miner
        self.habits = habits
        self.has_lied = False
        self.signed_lies: list[bytes] = []
        self._assignment = assignment
        self._dice = dice
        self._workers = workers
        self._check_seconds = check_seconds
        self._worker = asyncio.Lock()
        self._questions = 0

    async def run(self, delay_seconds: float) -> None:
        await asyncio.sleep(delay_seconds)
        self._greet()
        async with asyncio.TaskGroup() as group:
            while True:
                self.channel.has_orders.clear()
                while found := self._assignment.next_order():
                    work = self._work_honestly if self.habits is None else self._play
                    group.create_task(work(found[0], self._assignment.units[found[0]]))
                await self.channel.has_orders.wait()

    def _greet(self) -> None:
        welcome = Welcome(self.address, self._workers, 0, 0, "0", "0", [])
        self.channel.on_welcome(welcome)

    async def _work_honestly(self, number: int, unit: UnitStream) -> None:
        kind, request, known = decode_input(unit.order.input)
        output = true_verdict(request, known) if known else b""
        if kind is Kind.ANSWER and FALSE not in known:
            output += records(request, [TRUE] * (TOKENS - len(known)))
        async with self._worker:
            seconds = self._check_seconds if kind is Kind.CHECK else ANSWER_SECONDS
            await _pause(unit, seconds * self._dice.uniform(0.5, 1.5))
        self._sign(number, unit, output)

    async def _play(self, number: int, unit: UnitStream) -> None:
        kind, request, known = decode_input(unit.order.input)
        occasion = "question" if not known else "lie" if FALSE in known else "truth"
        self._questions += not known
        acts = {
            habit.act: habit.amount
            for habit in self.habits
            if habit.on == occasion and self._dice.random() < habit.chance
        }
        is_lie = FALSE in known or ("lie" in acts and self._questions > acts["lie"])
        await _pause(unit, MEMBER_SECONDS + acts.get("delay", 0))
        tokens = [FALSE if is_lie else TRUE] * (TOKENS - len(known)) if kind is Kind.ANSWER else []
        output = verdict(request, () if "accuse" in acts else known) if known else b""
        self.has_lied |= is_lie and bool(tokens)
        if "abort" in acts and tokens and not unit.is_cancelled:
            unit.receive(Partial(number, 0, output + records(request, tokens[: int(acts["abort"])]), 0))
            self._assignment._on_failure(number, "machine", "")
        elif "leave" in acts and self.channel.is_ready:
            self.channel.on_disconnected("it has left")
            await asyncio.sleep(acts["leave"])
            self._greet()
        elif "refuse" in acts:
            self._assignment._on_failure(number, "busy", "")
        elif "fail" in acts:
            self._sign(number, unit, b"", Status.OUT_OF_FUEL)
        elif self._sign(number, unit, output + records(request, tokens)) and is_lie and tokens:
            self.signed_lies.append(request.salt)

    def _sign(self, number: int, unit: UnitStream, output: bytes, status: Status = Status.OK) -> bool:
        """End a unit, and return whether the gateway has taken its result."""
        if not unit.is_cancelled:
            unit.receive(Partial(number, 0, output, 0))
        if unit.is_cancelled:
            self._assignment._on_failure(number, "cancelled", "")
            return False
        del self._assignment.units[number]
        unit.end(SimpleNamespace(status=status, output=output, fuel=0))
        return True


async def _pause(unit: UnitStream, seconds: float) -> None:
    """Wait, unless the gateway gives the unit up first."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await unit._ended.wait()
