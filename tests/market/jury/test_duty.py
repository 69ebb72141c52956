"""One juror that holds all seats of the real court."""

import asyncio
from dataclasses import replace

import pytest

from noria.bindings.court import views
from noria.bindings.court.calls import claim_call
from noria.bindings.court.values import SEATS, Stage
from noria.bindings.market.views import read_eligible_price, read_miner_terms
from noria.cli.mining.events import print_event
from noria.execution.spec.forks import FORKS, Fork
from noria.market.jury import duty
from noria.market.miner.pause import PAUSE_FILE, Pause
from noria.operate.miner.events import CourtEvents, EventReporter, court_lines
from noria.operate.miner.onboarding import report_shares
from noria.operate.miner.registry.registration import with_reserve
from noria.operate.miner.registry.resume import restore_bond
from noria.primitives.types import NOR
from tests.chain.harness import PROGRAM, Machine
from tests.contracts.court import FALSE, TRUE, Court, court_spec
from tests.contracts.market import PINNED, REQUESTER, STRANGER, key_of
from tests.contracts.network import address
from tests.market.jury.machines import InProcessEngines, juror
from tests.node.hostile.bounds import BOUNDS, containers
from tests.work.modules import turns

pytestmark = pytest.mark.slow

BOND_MIN = 4_000 * NOR


class Bench:
    def __init__(self, folder):
        self.folder, self.engines = folder, InProcessEngines(Machine(folder / "compiled"))
        self.court = Court.start(folder / "engine", court_spec(1, (PINNED, PROGRAM), bond=BOND_MIN))
        self.restart()

    def restart(self, **options):
        court = self.court
        self.service = juror(
            court.access, court.network.spec, key_of(0), self.engines, self.folder, **options
        )

    def ask(self, count=1, program=PROGRAM):
        return self.court.ask(turns(count), program=program)

    def part(self, case=1):
        return self.court.read(views.read_juror, case, address(0))

    async def step(self, **changes):
        await self.service.step(replace(await self.court.access.head(), **changes))
        for name, owner, length in containers(self.service):
            assert length <= BOUNDS[name](owner, None), name
        await asyncio.gather(asyncio.sleep(0), *self.service.duty._sends._tasks)
        self.court.network.extend()

    async def until(self, done, **changes):
        for _ in range(300):
            await self.step(**changes)
            if done():
                return
        raise AssertionError(self.service.status())

    async def until_over(self, unit, **changes):
        await self.until(lambda: self.court.case(unit).stage >= Stage.OVER, **changes)
        return self.court.read(views.read_result, unit)


@pytest.fixture
async def bench(tmp_path):
    made = Bench(tmp_path)
    yield made
    await made.service.duty.close()
    made.court.close()


async def test_a_juror_draws_seals_reveals_late_and_profits(bench, capsys, monkeypatch):
    court, unit = bench.court, bench.ask()
    balance = court.network.balance(address(0))
    await bench.until(lambda: bench.part().has_revealed)
    assert court.market.block > court.case(unit).last_seal_block + 16
    await bench.until(lambda: bench.service.duty.earned)
    fees = SEATS * court.case(unit).seat_fee(court.read(views.read_result, unit).fuel)
    assert court.network.balance(address(0)) - balance > bench.service.duty.earned == fees
    assert bench.engines.inputs == [turns(1)]

    events = CourtEvents(EventReporter(print_event))
    for _ in range(2):
        events.report(bench.service.status(), None)
    assert capsys.readouterr().out.count("jury: 1 unit answered, 2.09 NOR") == 1
    monkeypatch.setattr(court.access, "finalised_number", lambda: asyncio.sleep(0, court.market.block))
    await bench.until(lambda: not bench.service.duty._cases)


async def test_a_juror_continues_after_a_restart_at_every_stage(bench):
    unit = bench.ask()
    for field in ("seats", "commitment", "has_revealed"):
        await bench.until(lambda field=field: getattr(bench.part(), field))
        bench.restart()
    bench.court.grow_to(bench.court.case(unit).last_reveal_block + 5)
    await bench.until(lambda: bench.service.duty.earned)
    assert await bench.court.access.nonce(address(0)) == 4


@pytest.mark.long
@pytest.mark.parametrize("counts", [(1,), (2,), (2, 1)], ids=["redrawn", "replaced", "renumbered"])
async def test_a_juror_follows_a_reorganisation_that_undoes_its_seal(bench, counts):
    old = bench.court
    bench.ask(1)
    await bench.until(lambda: bench.part().commitment)
    bench.court = Court.start(bench.folder / "branch", old.network.spec)
    # This chain has no mempool, so the resent transactions must cover the branch's base fee.
    bench.court.grow_to(old.market.block - 3)
    old.access.market = bench.court.market
    old.close()
    for unit in [bench.ask(count) for count in counts]:
        assert await bench.until_over(unit) is not None


async def test_a_juror_claims_again_if_only_the_number_of_its_claims_block_becomes_final(bench, monkeypatch):
    court, network = bench.court, bench.court.network
    await bench.until_over(bench.ask())
    unclaimed = network.engine.head.hash
    await bench.until(lambda: bench.service.duty.earned and not bench.service.duty.open_cases)
    seen = court.market.block

    def branch(*, claims):
        network.engine.set_head(unclaimed)
        network.extend(slot=network.slot + 2)
        court.grow_to(seen + 5)
        if claims:
            court.send(0, claim_call([1]))

    monkeypatch.setattr(court.access, "finalised_number", lambda: asyncio.sleep(0, seen))
    branch(claims=True)
    await bench.step()
    branch(claims=False)
    assert bench.part().fee
    await bench.until(lambda: not bench.part().fee)


async def test_a_conviction_under_a_reused_number_pauses_the_miner_again(bench):
    court, unit = bench.court, bench.court.decide()
    fork, nonces = court.network.engine.head.hash, court.network.nonces
    for requester in STRANGER, REQUESTER:
        court.network.engine.set_head(fork)
        court.network.nonces = dict(nonces)
        court.convict(court.hire(0, requester=requester), 0, unit, sender=5)
        await bench.step()
        assert "convicted this miner in job 1" in Pause(bench.folder).notice
        (bench.folder / PAUSE_FILE).unlink()


async def test_a_result_that_changes_after_its_seal_is_not_revealed(bench):
    unit = bench.ask()
    await bench.until(lambda: bench.part().commitment)
    bench.restart()
    bench.engines.machine.broken.add("wasmtime")
    assert await bench.until_over(unit) is None
    assert "test this machine's memory" in court_lines(bench.service.status(), None)[0]


@pytest.mark.long
async def test_a_flood_is_served_in_order_and_within_bounds(bench, monkeypatch):
    monkeypatch.setattr(duty, "CASES_MAX", 3)
    monkeypatch.setattr(duty, "SENDS_MAX", 1)
    await bench.step()
    units = [bench.ask(count) for count in range(1, 6)]
    for unit in units:
        assert await bench.until_over(unit) is not None
    assert set(bench.engines.inputs[:3]) == {turns(1), turns(2), turns(3)}


@pytest.mark.long
async def test_a_compilation_holds_up_no_other_case(bench):
    bench.engines.compiling.add(PINNED)
    slow, quick = bench.ask(program=PINNED), bench.ask()
    assert await bench.until_over(quick) is not None
    assert await bench.until_over(slow) is None


@pytest.mark.long
@pytest.mark.parametrize("cause", ["switched off", "newer release", "costly gas"])
async def test_a_juror_abstains(bench, monkeypatch, cause):
    bench.court.draw(unit := bench.ask())
    bench.restart(serves=cause != "switched off")
    if cause == "newer release":
        monkeypatch.setitem(FORKS, "repair", Fork({}, changes_results=True))
    assert await bench.until_over(unit, base_fee=10**15 if cause == "costly gas" else 1) is None
    assert await bench.court.access.nonce(address(0)) == 0


async def test_an_idle_juror_makes_one_call_per_block(bench, monkeypatch):
    made, call = [], bench.court.access.call
    monkeypatch.setattr(bench.court.access, "call", lambda *given: made.append(given) or call(*given))
    monkeypatch.setattr(bench.court.access, "logs", None)
    await bench.step()
    assert len(made) == 1


async def test_a_miner_learns_of_a_conviction_once_and_recovers(bench, capsys):
    court = bench.court
    first, second, unit = court.hire(0), court.hire(0), court.decide()
    court.convict(first, 0, unit)
    await bench.step()
    for part in (unit.hex(), FALSE.output_id.hex()[:16], TRUE.output_id.hex()[:16], "memory"):
        assert part in Pause(bench.folder).notice
    (bench.folder / PAUSE_FILE).unlink()
    bench.restart()
    await bench.step()
    assert Pause(bench.folder).notice is None

    assert court.read(read_eligible_price, address(0)) is None
    court.network.await_registry()
    before = court.read(read_miner_terms, address(0)).bond
    added = await restore_bond(
        court.access, key_of(0), with_reserve(BOND_MIN), 77, epoch_seconds=16, report=print
    )
    assert before + added == with_reserve(BOND_MIN)
    court.convict(second, 0, unit)
    terms = court.read(read_miner_terms, address(0))
    assert (terms.bond, terms.capacity) == (4_040 * NOR, 77)
    await bench.step()
    assert f"in job {second} and took 40 NOR" in Pause(bench.folder).notice
    await report_shares(EventReporter(print_event), court.access, terms)
    assert "100 % of the seats; it has 100 % of all bonds" in capsys.readouterr().out
