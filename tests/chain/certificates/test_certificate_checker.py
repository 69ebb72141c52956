"""No proposer uses up the checks of others or postpones its own, beyond the bounds of protocol 4.5."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from noria._core import MachineFailure
from noria.chain.blocks.store import BlockBody, BlockStore, BlockStoreError, StoredBlock
from noria.chain.certificates.check_queue import CheckState
from noria.chain.certificates.checker import CertificateChecker
from noria.consensus.certificates.sampling import CERTAIN, least_check_chance, quick_run_milliseconds
from noria.consensus.slots import vote_slot
from noria.execution.spec.parameters import DEVNET, mainnet_parameters
from noria.primitives.types import ZERO_HASH
from noria.work.units.batches import build_batch
from noria.work.units.receipts import Status
from noria.work.workers import Outcome
from tests.consensus.world import address, certificate_at, unit_receipt
from tests.virtual_time import run_virtually

MAIN = mainnet_parameters()
LARGEST = MAIN.unit_fuel_max
QUICK = quick_run_milliseconds(MAIN) / 1000
SLOWEST = 602
EPOCH_SECONDS = MAIN.epoch_slots * MAIN.slot_seconds
BLOCK_SECONDS = 6
HONEST, LIAR, ACCOMPLICE = 0, 1, 2


def now():
    return asyncio.get_running_loop().time()


class Bench:
    """The real checker and store, on a chain and with run times that the test dictates."""

    def __init__(self, folder, seed):
        self.store = BlockStore(folder / "blocks.sqlite", ZERO_HASH, durable=False)
        self.random = random.Random(seed)
        self.units = {}
        self.blocks = {}
        self.canonical = set()
        self.held = set()
        self.suspected_at = {}
        self.runs = Counter()
        self.busy_seconds = 0.0
        self.is_faulty = False
        self.second_engine_fails = False
        self.load_seconds = 0
        self.is_loaded = True

    def start(self):
        self.checker = CertificateChecker(self, self.store, self, MAIN, self.random.random)
        for block in self.blocks.values():
            self.checker.submit(block, block.certificate)
        self.tasks = [asyncio.create_task(self.checker.run()), asyncio.create_task(self.tick())]

    async def stop(self):
        for task in self.tasks:
            task.cancel()
        await asyncio.wait(self.tasks)
        self.held.clear()
        self.suspected_at.clear()

    async def tick(self):
        # Every eighth slot saves time, and includes the first of each epoch.
        while True:
            await asyncio.sleep((8 - self.slot % 8) * MAIN.slot_seconds - now() % MAIN.slot_seconds)
            self.checker.on_slot(self.slot)

    def propose(
        self, key, seconds, *, fuel=LARGEST, lie=False, fork_height=None, slot=None, like=None, on=None
    ):
        """Import a block whose unit runs for some seconds, or which repeats the receipt of another block."""
        index = len(self.units)
        root = index.to_bytes(32, "big")
        receipt = unit_receipt(address(key), index, fuel, lie=lie)
        self.units[root] = Outcome(Status.OK, b"output %d" % index, b"", fuel, seconds)
        certificate = self.blocks[like].certificate if like else certificate_at(build_batch([receipt]), 0)
        node = SimpleNamespace(slot=self.slot if slot is None else slot, height=fork_height or 1000 + index)
        node.parent_root = on
        block = SimpleNamespace(root=root, node=node, proposer=address(key), certificate=certificate)
        stored = StoredBlock(root, ZERO_HASH, node.slot, node.height, ZERO_HASH, False)
        self.store.put([(stored, BlockBody(b"", like or root))])
        self.blocks[root] = block
        if fork_height is None:
            self.canonical.add(root)
        self.checker.submit(block, certificate)
        return root

    def finalise(self, roots):
        self.checker.forget(roots)
        for root in roots:
            del self.blocks[root]

    def never_sample(self):
        self.checker._budget.drawn = lambda *arguments: False

    async def exhaust_savings(self):
        for _ in range(20):
            self.propose(ACCOMPLICE, 2)
            await asyncio.sleep(2)

    # The runner.

    async def run(self, program, input, fuel_limit):
        if not self.is_loaded:
            await asyncio.sleep(self.load_seconds)
            self.is_loaded = True
        if not fuel_limit:
            return Outcome(Status.OUT_OF_FUEL, b"", b"", 0, 0)
        outcome = self.units[input]
        self.runs[input] += 1
        begun = now()
        try:
            await asyncio.sleep(outcome.seconds)
        except asyncio.CancelledError:
            # Stopping a unit kills its worker.
            self.is_loaded = not self.load_seconds
            raise
        finally:
            self.busy_seconds += now() - begun
        return Outcome(Status.OK, b"?", b"", outcome.fuel, 0) if self.is_faulty else outcome

    async def confirm(self, program, input, fuel_limit):
        await asyncio.sleep(min(15 * self.units[input].seconds, 1800))
        if self.second_engine_fails:
            raise MachineFailure("no answer")
        return self.units[input]

    # The chain.

    @property
    def slot(self):
        return int(now()) // MAIN.slot_seconds

    def head_chain(self):
        return self.canonical

    def on_hold(self, root, is_held):
        (self.held.add if is_held else self.held.remove)(root)

    def on_suspect(self, root):
        self.held.discard(root)
        self.suspected_at[root] = now()

    def on_checked(self, root, state):
        self.held.discard(root)


@asynccontextmanager
async def running(folder, seed=1):
    bench = Bench(folder, seed)
    bench.start()
    try:
        yield bench
    finally:
        await bench.stop()
        bench.store.close()


def story(test):
    """Run a test in virtual time, with a bench as its argument."""

    def run(tmp_path):
        async def main():
            async with running(tmp_path) as bench:
                await test(bench)

        run_virtually(main())

    return run


# ---------------------------------------------------------------- false and slow units


@story
async def test_a_false_unit_delays_the_next_check_by_its_first_run_only(bench):
    lies = []
    for key in range(1, 21):
        lies.append(bench.propose(key, 2, lie=True))
        await asyncio.sleep(2.1)
        assert lies[-1] in bench.suspected_at
    await asyncio.sleep(20 * 30)
    assert {bench.checker.state(root) for root in lies} == {CheckState.REFUTED}


@story
async def test_slow_true_units_with_small_claims_take_neither_the_worker_nor_the_savings(bench):
    for key in range(10, 30):
        bench.propose(ACCOMPLICE, SLOWEST, fuel=10**6)
        await asyncio.sleep(1)
        lie = bench.propose(key, 0.5, lie=True)
        await asyncio.sleep(QUICK)
        assert lie in bench.suspected_at


@story
async def test_a_slow_lie_is_found_in_one_run_if_the_slow_worker_is_free(bench):
    lie = bench.propose(LIAR, SLOWEST, lie=True)
    await asyncio.sleep(SLOWEST + 1)
    assert (bench.suspected_at, bench.runs) == ({lie: SLOWEST}, {lie: 1})


@story
async def test_a_slow_true_unit_delays_a_slow_lie_by_its_own_run(bench):
    bench.propose(ACCOMPLICE, SLOWEST)
    await asyncio.sleep(1)
    lie = bench.propose(LIAR, QUICK + 1, lie=True)
    await asyncio.sleep(2 * SLOWEST)
    assert bench.suspected_at == {lie: pytest.approx(SLOWEST + QUICK + 1)}


@story
async def test_a_worker_that_loads_slowly_sends_no_quick_unit_to_the_slow_worker(bench):
    bench.load_seconds = QUICK + 1
    for _ in range(2):
        bench.propose(ACCOMPLICE, SLOWEST)
    await asyncio.sleep(2 * QUICK + 1)
    lie = bench.propose(LIAR, 1, lie=True)
    await asyncio.sleep(bench.load_seconds + 2)
    assert lie in bench.suspected_at


@story
async def test_a_flood_of_blocks_on_old_forks_delays_no_check_of_the_heads_chain(bench):
    for _ in range(200):
        bench.propose(ACCOMPLICE, 60, fuel=10**6, fork_height=5)
    await asyncio.sleep(100)
    quick, slow = bench.propose(LIAR, 1, lie=True), bench.propose(3, 60, lie=True)
    await asyncio.sleep(2 * QUICK + 1)
    assert quick in bench.suspected_at
    await asyncio.sleep(2 * 60)
    assert slow in bench.suspected_at


@story
async def test_blocks_with_one_receipt_share_one_run(bench):
    bench.propose(HONEST, 0)
    first = bench.propose(LIAR, 1, lie=True)
    copies = [bench.propose(LIAR, 1, like=first) for _ in range(5)]
    bench.finalise([first])
    await asyncio.sleep(60)
    assert {bench.checker.state(root) for root in copies} == {CheckState.REFUTED}
    assert bench.runs[first] == 1


# ---------------------------------------------------------------- the bounds of sampling


def test_the_stated_least_probabilities():
    assert least_check_chance(MAIN, LARGEST) / CERTAIN == pytest.approx(0.296, abs=0.001)
    assert least_check_chance(DEVNET, DEVNET.unit_fuel_max) / CERTAIN == pytest.approx(0.173, abs=0.001)
    assert least_check_chance(MAIN, 57 * 10**8) == least_check_chance(DEVNET, 5 * 10**8) == CERTAIN
    assert (QUICK, quick_run_milliseconds(DEVNET)) == (5.04, 1840)


@pytest.mark.long
@story
async def test_a_cartel_that_keeps_the_savings_empty_gets_the_least_probability_and_no_less(bench):
    # Each lie has a new key and the largest claim. The cartel sees the budget, and lies only during a debt.
    lies, small, key = [], [], 10
    while len(lies) < 400:
        budget = bench.checker._budget
        if budget._saved < -1 and bench.random.random() < 0.5:
            key += 1
            lies.append(bench.propose(key, 0.01, lie=True))
            small.append(bench.propose(HONEST, 0.01, fuel=10**8))
        else:
            bench.propose(ACCOMPLICE, QUICK - 0.1)
        await asyncio.sleep(1 if budget._saved > -1 else BLOCK_SECONDS)
    await asyncio.sleep(60)
    found = sum(root in bench.suspected_at for root in lies) / len(lies)
    assert found == pytest.approx(0.296, abs=0.06)
    assert {bench.checker.state(root) for root in small} == {CheckState.RIGHT}


@pytest.mark.long
@story
async def test_a_third_of_the_weight_outruns_the_slow_worker_but_not_the_quick_one(bench):
    # The whole cartel lies with new keys and the slowest units. Blocks are final after two epochs.
    lies, honest = [], []
    for number in range(4 * EPOCH_SECONDS // BLOCK_SECONDS):
        if number % 3:
            honest.append(bench.propose(HONEST, 0.01, fuel=10**8))
        else:
            lies.append(bench.propose(10 + number, SLOWEST, lie=True))
        await asyncio.sleep(BLOCK_SECONDS)
        if len(bench.blocks) > 2 * EPOCH_SECONDS // BLOCK_SECONDS:
            bench.finalise([next(iter(bench.blocks))])
    assert {bench.checker.state(root) for root in honest} == {CheckState.RIGHT}
    assert len(lies) / len(bench.suspected_at) == pytest.approx(33, abs=3)
    assert bench.busy_seconds / now() < 1 + 0.28


@story
async def test_old_blocks_cost_no_more_than_the_savings(bench):
    await asyncio.sleep(4 * EPOCH_SECONDS)
    for _ in range(200):
        bench.propose(HONEST, 2, slot=1)
    await asyncio.sleep(600)
    assert bench.busy_seconds == pytest.approx(8)


# ---------------------------------------------------------------- offenders


@story
async def test_a_mismatch_has_all_blocks_of_its_proposer_checked_and_only_later_ones_held(bench):
    bench.never_sample()
    earlier, lie, other = bench.propose(LIAR, 1), bench.propose(LIAR, 1, lie=True), bench.propose(HONEST, 1)
    await asyncio.sleep(1)
    bench.checker.prioritise(lie, address(HONEST), 1)
    await asyncio.sleep(1.5)
    assert (bench.checker.state(earlier), bench.held) == (CheckState.CHECKING, set())
    later = bench.propose(LIAR, 1)
    assert bench.held == {later}
    await asyncio.sleep(2)
    assert bench.checker.state(lie) is CheckState.SUSPECT
    states = [bench.checker.state(root) for root in (earlier, later, other)]
    assert (states, bench.held) == ([CheckState.RIGHT, CheckState.RIGHT, CheckState.NOT_DRAWN], set())


@story
async def test_a_hold_ends_before_the_first_vote_on_its_block(bench):
    bench.propose(LIAR, 0.1, lie=True)
    await asyncio.sleep(EPOCH_SECONDS - 1)
    slow = bench.propose(LIAR, SLOWEST)
    await asyncio.sleep(EPOCH_SECONDS / 8)
    assert bench.held == {slow}
    await asyncio.sleep(vote_slot(MAIN, 1) * MAIN.slot_seconds + 0.1 - now())
    assert (bench.held, bench.checker.unchecked) == (set(), {slow})


@story
async def test_holds_end_when_another_miner_builds_on_their_blocks(bench):
    bench.propose(LIAR, 0.1, lie=True)
    checked = bench.propose(LIAR, 0.1)
    await asyncio.sleep(1)
    first = bench.propose(LIAR, SLOWEST)
    unheld = bench.propose(LIAR, 0.1, like=checked, on=first)
    second, beside = bench.propose(LIAR, SLOWEST, on=unheld), bench.propose(LIAR, SLOWEST, on=first)
    assert bench.held == {first, second, beside}
    bench.propose(HONEST, 0.1, on=second)
    assert bench.held == {beside}
    assert {first, second} <= bench.checker.unchecked


@story
async def test_a_suspect_block_stays_suspect_whoever_builds_on_it(bench):
    bench.propose(LIAR, 0.1, lie=True)
    await asyncio.sleep(1)
    lie = bench.propose(LIAR, 1, lie=True)
    await asyncio.sleep(2)
    bench.on_hold = lambda root, is_held: pytest.fail("the chain would stop avoiding the block")
    bench.propose(ACCOMPLICE, 0.1, on=lie)
    assert bench.checker.state(lie) is CheckState.SUSPECT


@story
async def test_a_restart_keeps_suspects_and_offenders(bench):
    lie = bench.propose(LIAR, 2, lie=True)
    await asyncio.sleep(3)
    await bench.stop()
    bench.start()
    bench.never_sample()
    assert lie in bench.suspected_at
    later = bench.propose(LIAR, 1, lie=True)
    assert bench.held == {later}
    await asyncio.sleep(60)
    assert {bench.checker.state(root) for root in (lie, later)} == {CheckState.REFUTED}
    assert bench.runs[lie] == 1
    bench.store.forget_verdicts(bench.slot)
    assert not bench.store.is_offender(address(LIAR))


@story
async def test_a_block_stays_suspect_while_the_second_engine_fails(bench):
    bench.second_engine_fails = True
    lie = bench.propose(LIAR, 1, lie=True)
    await asyncio.sleep(1.5 * EPOCH_SECONDS)
    assert bench.checker.state(lie) is CheckState.SUSPECT
    bench.second_engine_fails = False
    await asyncio.sleep(EPOCH_SECONDS)
    assert bench.checker.state(lie) is CheckState.REFUTED


@story
async def test_the_second_engine_clears_a_proposer_whom_a_faulty_machine_has_suspected(bench):
    bench.is_faulty = True
    root = bench.propose(HONEST, 1)
    await asyncio.sleep(2)
    assert bench.store.is_offender(address(HONEST))
    await asyncio.sleep(20)
    assert bench.checker.state(root) is CheckState.UNDECIDED
    assert not bench.store.is_offender(address(HONEST))


@story
async def test_a_full_disk_changes_no_result(bench):
    def fail(*arguments):
        raise BlockStoreError("the disk is full")

    bench.store.put_mismatch = bench.store.put_verdict = fail
    roots = bench.propose(LIAR, 1, lie=True), bench.propose(HONEST, 1)
    await asyncio.sleep(60)
    assert [bench.checker.state(root) for root in roots] == [CheckState.REFUTED, CheckState.RIGHT]


# ---------------------------------------------------------------- alarms


@story
async def test_false_alarms_of_many_light_keys_delay_neither_a_heavier_alarm_nor_the_sample(bench):
    drawn = bench.checker._budget.drawn
    bench.never_sample()
    reported = bench.propose(LIAR, 1, lie=True)
    decoys = [bench.propose(ACCOMPLICE, QUICK - 0.1) for _ in range(100)]
    await asyncio.sleep(1)
    bench.checker._budget.drawn = drawn
    for key, root in enumerate(decoys, 10):
        bench.checker.prioritise(root, address(key), 1)
    await asyncio.sleep(1)
    bench.checker.prioritise(reported, address(HONEST), 2)
    sampled = bench.propose(3, 1, lie=True)
    await asyncio.sleep(QUICK + 2)
    assert set(bench.suspected_at) == {reported, sampled}
