"""`ProgramExecutor`: WebAssembly programs on miners, whether the chain pins them or not."""

import time
import warnings
from collections.abc import Callable, Iterator
from concurrent.futures import CancelledError
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any

import pytest

from noria import ProgramExecutor
from noria.account.wallet import Wallet
from noria.client.errors import OutOfFuel, OutputLimitReached, ProgramFailed, StackLimitReached
from noria.client.job.programs import ProgramTooLarge, ProgramUnknown, given_program
from noria.client.job.verified import LimitWarnings
from noria.client.network_futures import NetworkFuture
from noria.client.random_streams import UnrepeatableRandomNumbers
from noria.client.receipt_files import verify_receipt_file
from noria.market.messages import BLOB_BYTES_MAX, INLINE_BYTES_MAX
from noria.market.requester.lifecycle.warnings import CallRetried, NotCovered, UnitsWithoutWeight
from noria.market.requester.verification.local_execution import PoolExecution
from noria.primitives.addresses import checksum_address
from noria.work.units.ids import ProgramId, blob_id, program_id, unit_id
from noria.work.workers import InputTooLarge, InvalidProgram, ProgramSource
from tests.client.network_world import UNIT_FUEL_MAX, World, world
from tests.market.requester.fakes import PRICE, Behaviour, key_of
from tests.market.requester.job_inputs import flip_a_bit
from tests.work.modules import DRAW, ECHO, ENDLESS, FLOOD, LONG_DRAW, TRAP, command

pytestmark = pytest.mark.slow

PATIENCE = 60.0
RECURSION = command(b"\x10\x02")
Opened = Callable[..., AbstractContextManager[World]]


@pytest.fixture
def opened(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Opened:
    """Return a factory for miners that have one program or need it uploaded."""

    @contextmanager
    def open_world(
        module: bytes, *, is_pinned: bool = False, behaviour: list[Behaviour] | None = None
    ) -> Iterator[World]:
        path = tmp_path / "program.wasm"
        path.write_bytes(module)
        source = ProgramSource(program_id(module), path)
        with world(monkeypatch, tmp_path, behaviour, program=source, is_pinned=is_pinned) as made:
            yield made

    return open_world


def executor(program: Any, **settings: Any) -> ProgramExecutor:
    settings.setdefault("wallet", Wallet(key_of(4_711)))
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", UnitsWithoutWeight)
        return ProgramExecutor(program, settings.pop("budget", "4 NOR"), progress=False, **settings)


@pytest.mark.long
def test_a_program_is_brought_once_to_each_miner_and_run(opened: Opened, tmp_path: Path) -> None:
    with opened(ECHO) as made, executor(tmp_path / "program.wasm", miners=2) as program:
        future = program.submit_input(b"to be")
        assert future.result(PATIENCE) == b"to be"
        inputs = [b"%d" % number for number in range(40)]
        assert list(program.map_inputs(inputs)) == inputs
        assert list(program.map_inputs([])) == []
        assert len(set(future.receipt.miners)) == 2
        assert all(replica.receipt.weight == 0 for replica in future.receipt.settled.replicas)
        assert future.cost == 2 * future.fuel * PRICE
        future.receipt.save(tmp_path / "receipt.json")
        assignments = [assignment for miner in made.miners for assignment in miner.assignments.values()]
        assert [bytes(assignment.blobs[program.program]) for assignment in assignments] == [ECHO] * 2
    checked = verify_receipt_file(tmp_path / "receipt.json")
    assert (checked.program, checked.function) == (program_id(ECHO), "program.wasm")
    assert all(replica.is_sealed for replica in checked.replicas)
    assert made.chain.calls.count("close") == 1


@pytest.mark.long
@pytest.mark.parametrize("name", [program_id(ECHO), f"0x{program_id(ECHO).hex()}", ECHO])
def test_a_pinned_program_is_not_brought_and_carries_weight(opened: Opened, name: str | bytes) -> None:
    with opened(ECHO, is_pinned=True) as made, warnings.catch_warnings():
        warnings.simplefilter("error")
        wallet = Wallet(key_of(4_711))
        with ProgramExecutor(name, wallet=wallet, progress=False, fuel_limit=10**8, public=True) as program:
            future = program.submit_input(b"input")
            assert future.result(PATIENCE) == b"input"
            assert {each.receipt.weight for each in future.receipt.settled.replicas} == {future.fuel}
        assert not any(assignment.blobs for miner in made.miners for assignment in miner.assignments.values())


@pytest.fixture
def uninformed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Disable the local probe, so that miners measure the first unit."""

    async def is_ready(_: PoolExecution) -> bool:
        return False

    monkeypatch.setattr(PoolExecution, "is_ready", is_ready)


@pytest.mark.long
@pytest.mark.usefixtures("uninformed")
@pytest.mark.parametrize(
    ("wages", "category", "text"),
    [
        (False, UnitsWithoutWeight, "does not pin program 0x"),
        (True, CallRetried, "That attempt cost 600000 gwei"),
    ],
)
def test_it_warns_of_weight_only_before_the_fork(
    opened: Opened, wages: bool, category: type, text: str
) -> None:
    with opened(ENDLESS) as made, warnings.catch_warnings(record=True) as told:
        made.chain.wages = wages
        warnings.simplefilter("always")
        with ProgramExecutor(ENDLESS, wallet=Wallet(key_of(4_711)), progress=False) as program:
            future = program.submit_input(b"")
            deadline = time.monotonic() + PATIENCE
            # It runs again with more fuel, once a local run has confirmed the shortage.
            while int(program.stats().spent) < 2 * UNIT_FUEL_MAX * PRICE or not told:
                assert time.monotonic() < deadline
                time.sleep(0.01)
            assert future.stop()
    assert [each.category for each in told] == [category]
    assert text in str(told[0].message)


@pytest.mark.long
@pytest.mark.usefixtures("uninformed")
@pytest.mark.filterwarnings("ignore::noria.CallRetried")
def test_a_call_that_is_stopped_between_two_attempts_is_not_made_again(
    opened: Opened, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls: list[NetworkFuture[bytes]] = []
    stopped: list[bool] = []
    monkeypatch.setattr(LimitWarnings, "retry", lambda *_, **__: stopped.append(calls[0].stop()))
    with opened(ENDLESS), ProgramExecutor(ENDLESS, wallet=Wallet(key_of(4_711)), progress=False) as program:
        calls.append(program.submit_input(b""))
        with pytest.raises(CancelledError):
            calls[0].result(PATIENCE)
    assert stopped == [True]
    assert calls[0].cancelled()


@pytest.mark.long
def test_a_miner_that_has_lost_the_program_is_brought_it_again(opened: Opened) -> None:
    with opened(ECHO) as made, executor(ECHO, miners=2) as program:
        assert program.submit_input(b"one").result(PATIENCE) == b"one"
        for miner in made.miners:
            miner.forget()
        assert program.submit_input(b"two").result(PATIENCE) == b"two"
        assert [assignment.state for assignment in program.stats().places] == ["ready", "ready"]


@pytest.mark.long
def test_a_miner_that_never_has_the_program_is_given_up(opened: Opened) -> None:
    # This miner expects a different program, so it rejects every upload.
    with opened(ECHO, behaviour=[Behaviour(workers=1), Behaviour(workers=1), Behaviour(workers=1)]) as made:
        made.miners[1].behaviour.program = ProgramId(program_id(TRAP))
        with executor(ECHO) as program:
            assert list(program.map_inputs([b"1", b"2"])) == [b"1", b"2"]
            deadline = time.monotonic() + PATIENCE
            while (assignment := program.stats().places[1]).state != "closed":
                assert time.monotonic() < deadline
                program.submit_input(b"more").result(PATIENCE)
            assert assignment.reason.startswith("program")


@pytest.mark.long
def test_equal_inputs_draw_different_numbers_and_a_seed_repeats_them(opened: Opened) -> None:
    def draws(seed: int | None) -> list[bytes]:
        with opened(DRAW), executor(DRAW, seed=seed) as program:
            return [*program.map_inputs([b""] * 3), program.submit_input(b"").result(PATIENCE)]

    seeded = draws(1)
    assert len({*draws(None), *draws(None), *seeded, *draws(2)}) == 16
    assert draws(1) == seeded


@pytest.mark.long
def test_a_raised_fuel_limit_warns_once_of_other_random_numbers_and_a_seed_forbids_it(opened: Opened) -> None:
    def draws(**settings: Any) -> set[bytes]:
        with opened(LONG_DRAW), executor(LONG_DRAW, **settings) as program:
            return {program.submit_input(b"").result(PATIENCE) for _ in range(3)}

    with pytest.warns(UnrepeatableRandomNumbers, match="set fuel_limit") as told:
        assert len(draws()) == 3
    assert len(told) == 1
    with pytest.raises(OutOfFuel, match="fuel_limit"):
        draws(seed=1)
    assert draws(seed=1, fuel_limit=10**10) == draws(seed=1, fuel_limit=10**10)


@pytest.mark.long
@pytest.mark.parametrize("kind", [UnrepeatableRandomNumbers, UnitsWithoutWeight])
def test_a_warning_that_is_an_error_fails_every_long_call(opened: Opened, kind: type[Warning]) -> None:
    with opened(LONG_DRAW, is_pinned=kind is UnitsWithoutWeight) as made:
        made.chain.wages = kind is not UnitsWithoutWeight
        with executor(LONG_DRAW) as program:
            for _ in range(2):
                with pytest.raises(kind):
                    program.submit_input(b"").result(PATIENCE)


def test_long_inputs_are_uploaded_separately(opened: Opened) -> None:
    data = bytes(range(256)) * (INLINE_BYTES_MAX // 256 + 5)
    with opened(ECHO), executor(ECHO) as program:
        future = program.submit_input(data)
        # The program writes no more than the beginning.
        assert data.startswith(future.result(PATIENCE))
        assert future.receipt.unit_id == unit_id(program.program, blob_id(data), UNIT_FUEL_MAX)
        with pytest.raises(InputTooLarge, match="split the work"):
            program.submit_input(bytes(BLOB_BYTES_MAX + 1))


@pytest.mark.long
def test_liars_are_found_by_replicas_and_local_runs(opened: Opened) -> None:
    behaviour = [Behaviour(workers=1), Behaviour(workers=1, lie=flip_a_bit), Behaviour(workers=1)]
    with opened(ECHO, behaviour=behaviour), executor(ECHO) as program:
        assert list(program.map_inputs([b"%d" % n for n in range(12)])) == [b"%d" % n for n in range(12)]
        assert [assignment.state for assignment in program.stats().places] == ["ready", "banned", "ready"]


def test_local_runs_find_a_dishonest_single_replica(opened: Opened) -> None:
    with opened(ECHO, behaviour=[Behaviour(lie=flip_a_bit), Behaviour()]) as made:
        made.chain.spare = []
        with executor(ECHO, replicas=1, miners=2, sample=1.0) as program:
            assert list(program.map_inputs([b"%d" % n for n in range(8)])) == [b"%d" % n for n in range(8)]
            assert program.stats().places[0].state == "banned"


@pytest.mark.long
@pytest.mark.parametrize(
    ("module", "kind", "words"),
    [
        (TRAP, ProgramFailed, "exited with an error or trapped: my last words"),
        (ENDLESS, OutOfFuel, "larger fuel_limit"),
        (RECURSION, StackLimitReached, "infinite recursion"),
        (FLOOD, OutputLimitReached, "write less"),
    ],
)
def test_units_that_do_not_end_well(opened: Opened, module: bytes, kind: type[Exception], words: str) -> None:
    with (
        opened(module),
        executor(module, fuel_limit=50_000_000_000 if module is FLOOD else 50_000_000) as program,
    ):
        future = program.submit_input(b"my last words")
        with pytest.raises(kind, match=words):
            future.result(PATIENCE)
        assert future.fuel > 0
        results = program.map_inputs([b"my last words"])
        with pytest.raises(kind):
            next(results)


def test_nothing_is_opened_for_a_program_that_the_sandbox_refuses(opened: Opened, tmp_path: Path) -> None:
    with opened(ECHO) as made:
        for module, words in (
            (b"(module)", "not a WebAssembly module"),
            (ECHO[:-7], "invalid module"),
            (bytes.fromhex("0061736d01000000"), "not a command"),
        ):
            with pytest.raises(InvalidProgram, match=words):
                executor(module)
        with pytest.raises(FileNotFoundError):
            executor(tmp_path / "nothing.wasm")
        with pytest.raises(ProgramUnknown, match="does not pin program 0x2222"):
            executor("0x" + "22" * 32)
        made.access.facts.parameters["program_bytes_max"] = len(ECHO) - 1
        with pytest.raises(ProgramTooLarge, match="at most"):
            executor(ECHO)
        assert made.chain.calls == []


@pytest.mark.parametrize(
    ("settings", "words"),
    [({"budget": 0}, "budget"), ({"fuel_limit": 0}, "fuel_limit"), ({"miners": 99}, "miners")],
)
def test_numbers_that_make_no_sense(opened: Opened, settings: dict[str, Any], words: str) -> None:
    with opened(ECHO), pytest.raises(ValueError, match=words):
        executor(ECHO, **settings)


def test_local_features_require_the_module(opened: Opened) -> None:
    with opened(ECHO, is_pinned=True):
        with pytest.raises(ValueError, match="name the module's file"):
            executor(program_id(ECHO), sample=0.5)
        with executor(program_id(ECHO)) as program, pytest.raises(ValueError, match="name the module's file"):
            program.estimate([b"1"])
        with executor(ECHO) as program:
            assert program.choice.confidence == pytest.approx(0.99)
            with pytest.raises(ValueError, match="sample is empty"):
                program.estimate([])
            with pytest.raises(ValueError, match="buffersize must be >= 1"):
                program.map_inputs([b"1"], buffersize=0)
            with pytest.raises(TypeError, match="buffersize must be an integer or None"):
                program.map_inputs([b"1"], buffersize=2.0)  # type: ignore[arg-type]
            with pytest.raises(TypeError, match="bytes-like object is required, not 'str'"):
                program.submit_input("1")  # type: ignore[arg-type]


@pytest.mark.long
def test_an_estimate_has_the_royalty(opened: Opened) -> None:
    with opened(ECHO) as made:
        made.royalty_wei = 5_000
        with executor(ECHO) as program:
            assert (program.royalty, program.estimate([b"some"]).price) == (0, PRICE)
        with executor(ECHO, developer=checksum_address(key_of(5).address)) as program:
            assert program.submit_input(b"paid").result(PATIENCE) == b"paid"
            assert made.chain.job_now.developer == key_of(5).address
        with executor(ECHO, developer=key_of(5).address) as program:
            assert program.royalty == 5_000
            estimate = program.estimate([b"some", b"more"])
        assert estimate.price == PRICE + 5_000
        assert estimate.cost == round(estimate.fuel.mean * estimate.price * 2)
        assert str(estimate).startswith("0x")


@pytest.mark.long
def test_two_replicas_replace_the_audits_of_an_unpinned_program(opened: Opened) -> None:
    with (
        opened(ECHO, behaviour=[Behaviour() for _ in range(4)]),
        warnings.catch_warnings(record=True, action="always") as told,
        executor(ECHO, audit=0.05) as program,
    ):
        estimate = program.estimate([b"00"])
        futures = [program.submit_input(b"%02d" % number) for number in range(60)]
    assert {(len(each.receipt.miners), each.cost) for each in futures} == {(2, estimate.cost)}
    assert [(each.category, "does not pin" in str(each.message)) for each in told] == [(NotCovered, True)]


def test_leaving_a_map_stops_the_remaining_calls(opened: Opened) -> None:
    with opened(ENDLESS) as made, executor(ENDLESS, fuel_limit=10**12) as program:
        results = program.map_inputs([b""] * 5, timeout=0.2)
        deadline = time.monotonic() + PATIENCE
        while not made.units():
            assert time.monotonic() < deadline
            time.sleep(0.01)
        with pytest.raises(TimeoutError):
            next(results)
        while made.units():
            assert time.monotonic() < deadline
            time.sleep(0.01)
        assert int(program.stats().spent) == 0
    with pytest.raises(RuntimeError, match="after shutdown"):
        program.submit_input(b"")
    with pytest.raises(RuntimeError, match="after shutdown"):
        program.map_inputs([b""])


def test_a_module_given_as_bytes_leaves_no_file_behind() -> None:
    given = given_program(ECHO)
    assert given.source is not None
    path = given.source.path
    assert path.read_bytes() == ECHO
    del given
    assert not path.exists()


@pytest.mark.long
def test_a_program_with_files_returns_only_its_stdout(
    opened: Opened, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    with opened(ECHO), executor(tmp_path / "program.wasm", files=["program.wasm"]) as program:
        future = program.submit_input(b"to be")
        assert (future.result(PATIENCE), future.files) == (b"to be", {})
        assert future.settled is not None
        assert future.settled.folder is not None
        assert program.estimate([b"to be"]).local.fuel.most == future.fuel
