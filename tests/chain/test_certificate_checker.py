"""Certificate checks stay within their budget, regardless of their result."""

from __future__ import annotations

import asyncio

import pytest

from noria._core import MachineFailure
from noria.chain import certificate_checker
from noria.chain.certificate_checker import CertificateChecker, CheckState
from noria.chain.verify_budget import VerifyBudget
from noria.execution.spec.parameters import DEVNET
from noria.primitives.types import Hash32
from noria.work.units.ids import ProgramId
from noria.work.units.receipts import Status
from noria.work.workers import Outcome
from tests.consensus.world import address, certificate_at, input_of, unit_batch
from tests.virtual_time import run_virtually

FUEL = 10**6
SHARE = DEVNET.verify_share_percent / 100


class Runner:
    """The first engine is quick; the second takes a minute, and may fail."""

    def __init__(self, first: bytes, second: bytes | None, compile_seconds: float = 0) -> None:
        self.first, self.second, self.compile_seconds = first, second, compile_seconds
        self.begun: list[float] = []

    async def run(self, program: ProgramId, input: bytes, fuel_limit: int, *, priority: int = 0) -> Outcome:
        self.begun.append(asyncio.get_running_loop().time())
        return Outcome(Status.OK, self.first, b"", FUEL, 0.001)

    async def prepare(self, program: ProgramId) -> None:
        pass

    async def confirm(self, program: ProgramId, input: bytes, fuel_limit: int) -> Outcome:
        await asyncio.sleep(60)
        if self.second is None:
            raise MachineFailure("no answer")
        return Outcome(Status.OK, self.second, b"", FUEL, 60.0 - self.compile_seconds)


class NothingKnown:
    def verdict(self, receipt: Hash32) -> bool | None:
        return None

    def put_verdict(self, receipt: Hash32, is_right: bool, slot: int) -> None:
        pass


@pytest.mark.parametrize(
    ("second", "state", "compile_seconds", "charged_seconds"),
    [
        (b"another output", CheckState.REFUTED, 0, 60),
        (b"another output", CheckState.REFUTED, 50, 15),
        (b"a third output", CheckState.UNDECIDED, 0, 60),
        (None, CheckState.UNDECIDED, 0, 60),
    ],
)
def test_the_second_engines_time_always_counts_against_the_budget(
    second: bytes | None, state: CheckState, compile_seconds: int, charged_seconds: int
) -> None:
    async def story() -> None:
        runner = Runner(b"another output", second, compile_seconds)
        found: list[CheckState] = []
        checker = CertificateChecker(
            runner,
            NothingKnown(),
            parameters=DEVNET,
            on_checked=lambda root, state: found.append(state),
            draw=lambda: 0.0,
        )
        running = asyncio.create_task(checker.run())
        batch = unit_batch(address(0), [FUEL, FUEL])
        for index in range(2):
            certificate = certificate_at(batch, index * FUEL)
            checker.submit(Hash32(bytes([index]) * 32), index, certificate, input_of(address(0), index))
        await asyncio.sleep(60 * 60)
        running.cancel()
        assert found == [state] * 2
        # The next check starts once the budget has recovered from that minute.
        first, second_check = runner.begun
        assert second_check - first == pytest.approx(charged_seconds / SHARE, abs=1)

    run_virtually(story())


@pytest.mark.parametrize("drawn", [True, False])
def test_inputs_that_wait_have_so_many_bytes_and_the_latest_is_among_them(
    monkeypatch: pytest.MonkeyPatch, drawn: bool
) -> None:
    async def story() -> None:
        batch = unit_batch(address(0), [FUEL, FUEL])
        certificate, input = certificate_at(batch, 0), input_of(address(0), 0)
        monkeypatch.setattr(certificate_checker, "INPUT_BYTES_MAX", 3 * len(input))
        monkeypatch.setattr(VerifyBudget, "drawn", lambda *_: drawn)
        checker = CertificateChecker(
            Runner(b"", b""),
            NothingKnown(),
            parameters=DEVNET,
            on_checked=lambda root, state: None,
        )
        roots = [Hash32(bytes([index]) * 32) for index in range(8)]
        for slot, root in enumerate(roots):
            checker.submit(root, slot, certificate, input)
        waiting = [check.root for check in checker._heap]
        aside = list(checker._skipped)
        if drawn:
            # The oldest checks stay queued. An alarm can still request the newest skipped ones.
            assert (sorted(waiting), aside) == (roots[:3], roots[5:])
        else:
            assert (waiting, aside) == ([], roots[5:])
        checker.prioritise(roots[7])
        checker.forget(roots[5:6])
        assert checker._skipped_bytes == sum(len(check.input) for check in checker._skipped.values())
        assert roots[7] in [check.root for check in checker._heap]
        assert len(checker._heap) <= 3

    run_virtually(story())


@pytest.mark.parametrize("fails", [False, True])
def test_other_checks_continue_while_the_second_engine_compiles(fails: bool) -> None:
    async def story() -> None:
        runner, compiled, found = Runner(b"false", None if fails else b"false"), asyncio.Event(), []

        async def prepare(program: ProgramId) -> None:
            await compiled.wait()
            if fails:
                raise MachineFailure("no memory")

        runner.prepare = prepare
        checker = CertificateChecker(
            runner, NothingKnown(), parameters=DEVNET, on_checked=lambda _, state: found.append(state)
        )
        running = asyncio.create_task(checker.run())
        batch, roots = unit_batch(address(0), [FUEL] * 3), [Hash32(bytes([n]) * 32) for n in range(3)]
        for index, root in enumerate(roots):
            checker.submit(root, index, certificate_at(batch, index * FUEL), input_of(address(0), index))
        await asyncio.sleep(300)
        assert runner.begun == [0, 1, 1]
        assert checker.counts() == {CheckState.SUSPECT: 3}
        compiled.set()
        await asyncio.sleep(60 * 60)
        running.cancel()
        assert found == [CheckState.UNDECIDED if fails else CheckState.REFUTED] * 3

    run_virtually(story())
