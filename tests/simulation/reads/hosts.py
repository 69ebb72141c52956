"""Models of an application's three hosts, behind the interface of `Links`. Their signatures are real.

An honest host follows the limits of `noria.hosting.host.server`. The liar knows only the calls that it gets.
"""

import asyncio
import math
import time
from dataclasses import dataclass

from noria.bindings.typed_data import signer_of
from noria.hosting import messages
from noria.hosting.heads import Head, Roots
from noria.hosting.host.server import CLOCK_SECONDS, EXHAUSTED, WOULD_WRITE
from noria.hosting.host.store import OLD_CHUNK_SECONDS
from noria.hosting.links import HostNotReached
from noria.hosting.messages import GetStatus, Report, Response, Status, read_digest
from noria.hosting.version import Update
from noria.network.errors import RequestRefused, RequestTimeout
from noria.primitives.hashes import blake3
from tests.hosting.gateway.fakes import HOSTS, KEYS, LEASE, OK, OWNER, signed
from tests.simulation.kernel.trace import now, say

LIAR, *HONEST = HOSTS
TRUTH, LIE = OK + b"truth", OK + b"lie"
RUN_SECONDS = 0.02
CHANGE_SECONDS = 12
AFTERMATH_SECONDS = 150
"""Every call and check that a fault has touched ends within this time."""
ROOTS = Roots(blake3(b"version"), update=Update(1, blake3(b"version")).signed(LEASE, OWNER).encode())


@dataclass
class Habits:
    """The liar's strategy. Without a habit, it acts like an honest host."""

    lies: float = 0
    """The share of the reads that it falsifies, while `when` holds."""
    when: str = "always"
    as_checker: str = "honest"
    head: str = "newest"
    claims_stale: bool = False
    seconds: float = RUN_SECONDS
    flood: str = ""
    """How its visits make the honest hosts fail."""


@dataclass
class Condition:
    seconds: float = RUN_SECONDS
    death: str = ""
    troubled_until: float = -math.inf


class Group:
    """The three hosts. `judge` hears what the honest ones see."""

    access = None

    def __init__(self, judge, dice, *, is_wary: bool, distance: float) -> None:
        self.habits = Habits()
        self.health = {host: Condition() for host in HOSTS}
        self.members = HOSTS
        self.has_caught: set[bytes] = set()
        """The honest hosts that hold a proof against the liar."""
        self._judge = judge
        self._dice = dice
        self._is_wary = is_wary
        self._distance = distance
        self._held_checks = 0
        self._heads: dict[bytes, tuple[Head, bytes]] = {}
        self._replaced_at: dict[bytes, float] = {}
        self._newest = None
        self.confirm()

    def confirm(self) -> None:
        """Confirm a further head, as the leader does after a write and after each idle minute."""
        if self._newest:
            self._replaced_at[self._newest] = now()
        head = Head(LEASE, self.members, counter=len(self._heads) + 1, time=int(time.time()), roots=ROOTS)
        self._newest = head.hash
        self._heads[head.hash] = head, signed(head, [key for key in KEYS if key.address in self.members])

    async def call(self, host, call, seconds):
        self._judge.on_call()
        if host != LIAR and isinstance(report := call.body, Report):
            digest = read_digest(report.visit.at, report.visit, report.response)
            self._judge.on_report(signer_of(digest, report.signature))
        if self.health[host].death == "refused":
            raise HostNotReached("the host is not reachable")
        try:
            async with asyncio.timeout(seconds):
                if self.health[host].death:
                    await asyncio.Event().wait()
                answer = self._answer_as_liar if host == LIAR else self._answer_honestly
                return messages.encode(await answer(host, call.body))
        except TimeoutError as error:
            raise RequestTimeout("the request has timed out") from error

    def _signed(self, host, visit, head, data, *, is_stale=False) -> Response:
        signature = KEYS[HOSTS.index(host)].sign(read_digest(head, visit, blake3(data)))
        return Response(data, self._heads[head][1], signature, is_stale=is_stale)

    # ------------------------------------------------------------ the honest hosts

    async def _answer_honestly(self, host, body):
        await asyncio.sleep(self._distance)
        if self.habits.flood == "places":
            raise RequestRefused("too many open requests: try again later")
        if isinstance(body, GetStatus):
            return Status(self._heads[self._newest][1], self.members, (), 0, 0)
        if isinstance(body, Report):
            return await self._take_report(host, body)
        answer = await self._run(host, body)
        if body.at and not answer.status:
            self._judge.on_repeat(body.nonce)
        return answer

    async def _run(self, host, visit) -> Response:
        head = visit.at or self._newest
        if time.time() - visit.time > CLOCK_SECONDS * (3 if visit.at else 1):
            raise RequestRefused("the clocks differ")
        if now() - self._replaced_at.get(head, math.inf) > OLD_CHUNK_SECONDS:
            raise RequestRefused("this host lacks that head")
        if self.habits.flood == "allowance" or (self.habits.flood == "now and then" and int(now()) % 2):
            return EXHAUSTED
        if self.habits.flood == "workers":
            await asyncio.sleep(30)
            raise RequestRefused("this host is too busy")
        await asyncio.sleep(self.health[host].seconds * self._dice.uniform(0.5, 1))
        is_stale = host in self.has_caught and LIAR in self.members and not visit.at
        return self._signed(host, visit, head, TRUTH, is_stale=is_stale)

    async def _take_report(self, host, report) -> None:
        if (await self._run(host, report.visit)).status or report.response == blake3(TRUTH):
            return
        if host not in self.has_caught:
            say("host", HOSTS.index(host), "has caught the liar")
            self.has_caught.add(host)
            if len(self.has_caught) == len(HONEST) and not self._is_wary:
                asyncio.get_running_loop().call_later(CHANGE_SECONDS, self._drop_liar)

    def _drop_liar(self) -> None:
        say("the liar is dropped")
        self.members = tuple(HONEST)
        self.confirm()

    # ------------------------------------------------------------ the liar

    async def _answer_as_liar(self, host, body):
        if isinstance(body, GetStatus):
            return Status(self._heads[self._chosen_head(0)][1], HOSTS, (), 0, 0)
        if isinstance(body, Report) or body.at:
            return await self._answer_check(body)
        await asyncio.sleep(self.habits.seconds)
        head = self._chosen_head(body.floor[1])
        is_safe = {"always": True, "holding checks": self._held_checks >= 4, "flooding": self.habits.flood}
        is_lie = is_safe[self.habits.when] and self._dice.random() < self.habits.lies
        return self._signed(host, body, head, LIE if is_lie else TRUTH, is_stale=self.habits.claims_stale)

    def _chosen_head(self, floor: int) -> bytes:
        own = [head for head, _ in self._heads.values() if LIAR in head.members]
        if self.habits.head == "oldest":
            return next((head for head in own if head.counter >= floor), own[-1]).hash
        return own[-1].hash

    async def _answer_check(self, body):
        habit = self.habits.as_checker
        self._held_checks += 1
        try:
            await asyncio.sleep({"silent": math.inf, "late": 59, "honest": RUN_SECONDS}.get(habit, 0))
        finally:
            self._held_checks -= 1
        if habit == "refuses" or isinstance(body, Report):
            raise RequestRefused("this host lacks that head")
        unsigned = {
            "exhausted": EXHAUSTED,
            "would write": WOULD_WRITE,
            "garbage": 7,
            "unsigned": Response(LIE),
        }
        return unsigned.get(habit) or self._signed(LIAR, body, body.at, LIE if habit == "slanders" else TRUTH)
