"""The calls of submitted scripts take their owner's turns, and end with their grants."""

import asyncio
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from noria.jail.miner import kept
from noria.market.messages import AskActivity, Grant, OnBehalf, activity_digest, encode_message
from noria.market.miner import grants
from noria.market.miner.admission import Declined
from noria.network.errors import RequestRefused
from noria.network.transport import Request
from noria.primitives.types import NOR
from tests.market.miner.fake_chain import ROOT
from tests.market.miner.world import PROTOCOL
from tests.native.fake_miners import now
from tests.native.virtual_jobs import virtual
from tests.simulation.sharing import machines
from tests.simulation.sharing.chain import UserChain
from tests.simulation.sharing.lab import BRISK, DAY, HOUR, shared_lab
from tests.simulation.sharing.machines import key_of

HOST = key_of("host").address


class DriverLab:
    """Gives a lab's miners grants. A driver is a further user, whose account need not be in `members`."""

    def __init__(self, lab) -> None:
        self.lab = lab
        self.members = {HOST, key_of("ada").address, key_of("ben").address}
        self.outer: dict[str, int] = {}
        self.grants: dict[str, Grant] = {}
        self._grants = None

    async def is_member(self, *arguments) -> bool:
        return arguments[-1] in self.members

    async def search_job(self, _, owner, session, **__):
        return next((job for job in self.lab.ledger.jobs.values() if job.is_of(owner, session)), None)

    def patches(self):
        open_journal, host, context = machines.open_journal, machines.Host, machines.MinerContext

        async def open_with_grants(*arguments):
            journal = await open_journal(*arguments)
            self._grants = grants.Grants(self.chain_of("host"), journal, self.is_member, now)
            await self._grants.open()
            return journal

        def context_with_grants(*, is_owner, **fields):
            return context(grants=self._grants, is_owner=partial(self._grants.resolve, is_owner), **fields)

        return patch.multiple(
            machines,
            open_journal=open_with_grants,
            Host=lambda *arguments: host(*arguments[:4], self.is_member, self._grants),
            MinerContext=context_with_grants,
        )

    def chain_of(self, user: str) -> UserChain:
        return UserChain(self.lab.ledger, HOUR, key_of(user).address)

    async def submit(self, owner: str, name: str, seconds: float = DAY):
        """Open a driver's outer job, show its grant to all miners, and return a job of the driver."""
        wallet, key, session = key_of(owner), key_of(name), key_of(f"{name}'s session").address
        first = next(iter(self.lab.ledger.members))
        plan = SimpleNamespace(
            named=[first], share=NOR, budget=NOR, program=ROOT, details=b"", replicas=1, max_price=1
        )
        self.outer[name] = (await self.chain_of(owner).open(plan, session)).number
        grant = Grant(wallet.address, key.address, HOST, session, 0, int(now() + seconds), b"", b"")
        digest = grant.digest(ROOT)
        grant = replace(grant, owner_signature=wallet.sign(digest), account_signature=key.sign(digest))
        self.grants[name] = grant
        for machine in self.lab.machines.values():
            await self.show(machine, name)
        return self.lab.job(name)

    async def show(self, machine, name: str) -> None:
        await machine.port.ask(Request(PROTOCOL, name, encode_message(OnBehalf(self.grants[name]))))

    async def end(self, how: str, owner: str, name: str) -> None:
        """End a grant with a transaction, whose block the miners see. The driver takes no notice."""
        if how == "cancel":
            await self.chain_of(owner).close(self.outer[name], b"")
        else:
            self.members.remove(HOST if how == "expelled host" else key_of(owner).address)
            await asyncio.sleep(2)
        for miner in self.lab.ledger.members.values():
            miner.has_news.set()


@asynccontextmanager
async def driver_lab():
    with ExitStack() as stack:
        async with shared_lab(BRISK) as lab:
            drivers = DriverLab(lab)
            stack.enter_context(drivers.patches())
            stack.enter_context(
                patch.multiple(grants, is_member=drivers.is_member, search_job=drivers.search_job)
            )
            yield lab, drivers


def cores_of(machine, *users: str) -> int:
    return sum(run.call.header.cores for run in machine.running if run.call.user in users)


@virtual
async def test_two_drivers_and_their_owner_together_get_as_many_cores_as_a_colleague():
    async with driver_lab() as (lab, drivers):
        machine = await lab.machine(8)
        drivers.members.add(key_of("second").address)  # As release 0.8.0 did for some.
        jobs = [await drivers.submit("ada", name) for name in ("first", "second")]
        for job in (*jobs, lab.job("ada"), lab.job("ben")):
            job.sweep(40, 60)
        await asyncio.sleep(100)
        for _ in range(3):
            await asyncio.sleep(60)
            assert cores_of(machine, "first", "second", "ada") == cores_of(machine, "ben") == 4
            assert all(cores_of(machine, name) for name in ("first", "second"))


@virtual
async def test_drivers_share_their_owner_s_limit_of_cores_also_after_a_restart():
    async with driver_lab() as (lab, drivers):
        machine = await lab.machine(8, cores_per_member=3)
        for name in ("first", "second"):
            (await drivers.submit("ada", name)).sweep(6, 600)
        await asyncio.sleep(30)
        assert cores_of(machine, "first", "second") == 3
        await machine.stop()
        await machine.start()
        await asyncio.sleep(90)
        assert cores_of(machine, "first", "second") == 3


@virtual
async def test_a_driver_comes_first_on_its_owner_s_machine_and_is_listed_under_its_owner():
    async with driver_lab() as (lab, drivers):
        machine = await lab.machine(4, owner="ada")
        lab.job("ben").sweep(20, 30)
        await asyncio.sleep(10)
        (await drivers.submit("ada", "script")).sweep(8, 300)
        await asyncio.sleep(60)
        assert cores_of(machine, "script") == 4
        ask = AskActivity(machine.key.sign(activity_digest(ROOT, "peer")))
        listed = (await machine.service.activity.answer(ask, "peer")).jobs
        assert {each.account for each in listed} == {key_of("ada").address, key_of("ben").address}


@pytest.mark.parametrize("has_orphans", [False, True], ids=["calls", "orphans"])
@pytest.mark.parametrize("how", ["cancel", "time limit", "revocation", "expelled host"])
@virtual
async def test_no_call_runs_a_minute_after_the_grant_s_end_whatever_the_host_does(how, has_orphans):
    async with driver_lab() as (lab, drivers):
        stations = [await lab.machine(3) for _ in range(2)]
        drivers.members.add(key_of("script").address)
        colleague = lab.job("ben").submit(600)
        job = await drivers.submit("ada", "script", 103 if how == "time limit" else DAY)
        job.sweep(4 if has_orphans else 12, 3_000, limit=3_000, is_resumable=True)
        await asyncio.sleep(50)
        if has_orphans:
            # The driver falls silent, and closes its jobs without cancelling their calls.
            job._thread._transport.request = lambda *_, **__: asyncio.sleep(DAY)
            for number, found in list(lab.ledger.jobs.items()):
                if found.requester == key_of("script").address:
                    await drivers.chain_of("script").close(number, b"")
        await asyncio.sleep(40)
        assert sum(cores_of(each, "script") for each in stations) >= 4
        assert any(each.service.native.orphans() for each in stations) == has_orphans

        if how == "time limit":
            await asyncio.sleep(drivers.grants["script"].until - now())
        else:
            await drivers.end(how, "ada", "script")
        for station in stations:
            with pytest.raises(RequestRefused, match="may not work here"):
                await drivers.show(station, "script")
        await asyncio.sleep(15)
        assert not any(cores_of(each, "script") for each in stations)
        further = lab.job("script").submit(5)
        await asyncio.sleep(120)
        assert not further.runs
        assert not any(cores_of(each, "script") for each in stations)
        assert [run.ended_at for run in colleague.runs] == [None]


@virtual
async def test_a_driver_shares_its_owner_s_storage_but_none_of_its_results():
    async with driver_lab() as (lab, drivers):
        machine = await lab.machine(2)
        ada, script = key_of("ada").address, key_of("script").address
        jobs = lab.job("ada"), await drivers.submit("ada", "script")
        for job in jobs:
            job.submit(100, is_resumable=True)
        await asyncio.sleep(30)
        for job in jobs:
            job._thread._transport.request = lambda *_, **__: asyncio.sleep(DAY)
        await asyncio.sleep(90)
        await machine.stop()
        await machine.start()
        host = machine.service.native
        (owners,), (own,) = [(await host.offer(each, "")).kept for each in (ada, script)]
        assert await host.read_output(script, own, 0, 1)
        with pytest.raises(Declined):
            await host.read_output(script, owners, 0, 1)
        # Of three places one is free, so an account may hold two results.
        with patch.multiple(kept, KEPT_MAX=3, SHARE_FACTOR=2):
            assert not host.has_storage(ada)
            assert host.has_storage(key_of("ben").address)
