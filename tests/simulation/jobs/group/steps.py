"""What happens to a job only in a group."""

from contextlib import suppress
from dataclasses import dataclass

from noria.bindings.access import ChainAccessError
from noria.bindings.market.calls import open_directed_call, raise_cap_call, top_up_call
from noria.bindings.market.events import Opened, decode_event
from noria.bindings.market.views import MinerRegistry
from noria.bindings.sending import TransactionReverted, TransactionSender
from noria.execution.system_contracts import JOB_MARKET, MINER_REGISTRY
from noria.jail.protocol.calls import PROGRAM
from tests.hosting.chain import OWNER, PRICE, STRANGER
from tests.simulation.jobs.group.member import Member
from tests.simulation.jobs.steps import later
from tests.simulation.jobs.sweep import LIMIT
from tests.simulation.kernel.trace import now, say


@dataclass(frozen=True)
class Rest:
    """From now on, make few blocks while no transaction waits."""

    async def play(self, member: Member) -> None:
        member.chain.rests = True


@dataclass(frozen=True)
class IssuerAway:
    seconds: float

    async def play(self, member: Member) -> None:
        say("the issuer is off for", self.seconds, "s")
        member.issuer_returns_at = now() + self.seconds


@dataclass(frozen=True)
class ComeLate:
    """Keep a miner off for some seconds, so that a job that opens meanwhile must hire it later."""

    miner: int
    seconds: float

    async def play(self, member: Member) -> None:
        miner = member.miners[self.miner]
        await miner.stop()
        later(self.seconds, miner.start)


@dataclass(frozen=True)
class Unbond:
    """Keep jobs from hiring a miner. After a lost branch, it stands for one that the winning branch lacks."""

    miner: int

    async def play(self, member: Member) -> None:
        say(f"miner{self.miner} gives up its bond")
        bond = member.chain.direct.spec.parameters.bond_min_wei
        sender = TransactionSender(member.chain.direct.access, member.miners[self.miner].key)
        while True:
            try:
                await sender.send_call(MINER_REGISTRY, MinerRegistry.encode("unbond", bond), gas=10**6)
                return
            except TransactionReverted as error:
                # The registry refuses changes in the last quarter of an epoch.
                if error.reason is not None and "last quarter" not in error.reason:
                    raise


@dataclass(frozen=True)
class Bond:
    miner: int

    async def play(self, member: Member) -> None:
        bond = member.chain.direct.spec.parameters.bond_min_wei
        key = member.miners[self.miner].key
        await member.pay(key.address, bond)
        sender = TransactionSender(member.chain.direct.access, key)
        await sender.send_call(MINER_REGISTRY, MinerRegistry.encode("add_bond"), bond)


@dataclass(frozen=True)
class OtherJob:
    """Open another job of the wallet, top it up and raise its cap. No script runs it.

    If it `is_paid_for`, the issuer gives the money. Otherwise the wallet must have it.
    """

    budget: int = 4
    top_up: int = 60
    is_paid_for: bool = True

    async def play(self, member: Member) -> None:
        # The script's job may take the money or the nonce.
        with suppress(ChainAccessError):
            await self._transact(member)

    async def _transact(self, member: Member) -> None:
        if self.is_paid_for:
            await member.pay(OWNER.address, (self.budget + self.top_up) * LIMIT)
        sender = TransactionSender(member.chain.direct.access, OWNER)
        data = open_directed_call(
            program_id=PROGRAM,
            details_hash=bytes(32),
            session_key=STRANGER.address,
            max_price=PRICE,
            replicas=1,
            public=False,
            share=0,
            named=[member.miners[0].key.address],
            deadline=0,
        )
        result = await sender.send_call(JOB_MARKET, data, self.budget * LIMIT)
        (number,) = (each.job for each in map(decode_event, result.logs) if isinstance(each, Opened))
        say("the wallet's other job has the number", number)
        if self.top_up:
            await sender.send_call(JOB_MARKET, top_up_call(number), self.top_up * LIMIT)
            await sender.send_call(JOB_MARKET, raise_cap_call(number, 0, self.top_up * LIMIT // 2))
