"""The enclave's supervisor: the worker's process, quotes and collateral."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import time
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from noria.attestation.download import CollateralUnavailable
from noria.attestation.simulator import SimulatedMachine
from noria.bindings.access import Head
from noria.enclave import supervisor
from noria.enclave.collateral_cache import CollateralCache
from noria.enclave.hosts import SimulatedHost
from noria.enclave.process import EnclaveFailed, WorkerCommand, running_worker
from noria.enclave.supervisor import EnclaveSupervisor
from noria.market.messages import endorsement_digest
from noria.node.devnet.processes import read_pid_file, write_pid_file
from noria.primitives.hashes import keccak256
from noria.primitives.keys import recover_address
from noria.work.runtimes import SCIENCE, pinned
from noria.work.units.ids import program_id
from noria.work.units.sealing import JobKey
from tests.attestation.mock_pccs import MockPccs
from tests.enclave.enclaves import BLOCK, crash, simulated_enclave, until
from tests.market.miner.fake_chain import MINER, ROOT
from tests.market.miner.world import STRANGER, declined
from tests.work.modules import ECHO, place

pytestmark = pytest.mark.slow

DAY = 86_400


@pytest.fixture
def start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setattr(supervisor, "POLL_SECONDS", 0.01)
    return partial(simulated_enclave, tmp_path, MINER, ROOT, module=place(tmp_path, ECHO).path)


class Chain:
    """A chain and a clock that the test advances."""

    def __init__(self) -> None:
        self.now, self.number, self.reads = int(time.time()), 1, 0
        self.dropped = b""

    def block(self) -> Head:
        self.reads += 1
        return Head(self.number, keccak256(b"%d" % self.number), self.now, 1)

    async def advance(self, seconds: int) -> None:
        """Add a block, and wait until the supervisor has completed a round with it."""
        self.now, self.number, self.reads = self.now + seconds, self.number + 1, 0
        await until(lambda: self.reads >= 2)

    def arguments(self) -> dict[str, Any]:
        return {
            "recent_block": self.block,
            "is_canonical": lambda block: block != self.dropped,
            "clock": lambda: self.now,
        }


@pytest.mark.long
async def test_the_quote_is_renewed_daily_and_after_a_reorganisation(start: Any) -> None:
    chain = Chain()
    async with start(**chain.arguments()) as enclave:
        first = enclave.attestation()
        assert recover_address(endorsement_digest(first.quote), first.signature) == MINER.address
        await chain.advance(DAY - 1)
        assert enclave.attestation() == first
        await chain.advance(1)
        second = enclave.attestation()
        assert (second.signer, second.block_number) == (first.signer, 3)
        assert second.seal_key != first.seal_key
        chain.dropped = chain.block().hash
        await chain.advance(1)
        assert enclave.attestation().block_number == 4
        chain.number += supervisor.RENEW_BLOCKS - 1
        await chain.advance(1)
        assert enclave.attestation().block_number == chain.number


@pytest.mark.long
async def test_old_collateral_bridges_an_outage(start: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    chain, lines, is_down = Chain(), [], False

    def collateral(host: SimulatedHost, quote: bytes, *, early: bool) -> bytes:
        if is_down:
            raise CollateralUnavailable("the cache is away")
        return host.machine.collateral(chain.now - 60)

    monkeypatch.setattr(SimulatedHost, "collateral", collateral)
    async with start(**chain.arguments(), report=lines.append) as enclave:
        is_down = True
        await chain.advance(DAY)
        renewed = enclave.attestation()
        await chain.advance(3_600)
        assert (enclave.attestation(), renewed.block_number) == (renewed, 2)
        assert ["the cache is away" in line for line in lines] == [True]
        await crash(enclave)
        assert "killed by signal 9" in lines[1]
        await chain.advance(30 * DAY)
        assert "the cache is away" in enclave.waiting
        is_down = False
        await chain.advance(3_600)
        assert (enclave.waiting, enclave.problem) == ("", "")


async def test_a_silent_quote_service_is_retried(start: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    chain = Chain()
    async with start(**chain.arguments()) as enclave:
        first = enclave.attestation()
        with monkeypatch.context() as patch:
            patch.setattr(SimulatedMachine, "quote", lambda *_: b"")
            await chain.advance(DAY)
        assert "sgx_default_qcnl.conf" in enclave.problem
        assert enclave.attestation().quote == first.quote
        await chain.advance(60)
        assert (enclave.attestation().block_number, enclave.problem, enclave.restarts) == (3, "", 0)


async def test_an_outdated_component_is_named_in_advance(tmp_path: Path) -> None:
    machine = SimulatedMachine(seed=MINER.address)
    with MockPccs(machine) as pccs:
        host = SimulatedHost(tmp_path, MINER.address, 1, tmp_path, tmp_path, pccs.url)
        pccs.outdated_early = True
        for status, words in (("UpToDate", "next update"), ("OutOfDate", "requesters refuse")):
            pccs.machine, cache = replace(machine, status=status), CollateralCache(host, time.time)
            await cache.refresh(pccs.machine.quote(bytes(64)))
            assert words in cache.problem
            assert "microcode" in cache.problem


@pytest.mark.long
async def test_a_worker_that_another_user_reached_first_is_replaced(start: Any) -> None:
    block, lines = None, []
    async with start(recent_block=lambda: block, report=lines.append, waits=False) as enclave:
        await until(lambda: enclave.port)
        assert "catch up" in enclave.waiting
        taken = await asyncio.to_thread(enclave.pool.quote, STRANGER.address, ROOT, BLOCK.hash)
        block = BLOCK
        await until(lambda: enclave.signer)
        assert enclave.signer != taken.signer
        assert [supervisor.TAKEN in line for line in lines] == [True]


async def test_a_seal_key_that_another_user_displaced_is_replaced(start: Any) -> None:
    async def admit() -> None:
        offer, program = enclave.attestation(), program_id(ECHO)
        key = JobKey.generate().wrap(
            offer.seal_key, genesis_root=ROOT, job=1, signer=offer.signer, program=program
        )
        await enclave.admit(1, program, key)

    async with start() as enclave:
        first = enclave.attestation()
        assert await declined(enclave.admit(1, program_id(ECHO), bytes(80))) == "key-refused"
        assert enclave.attestation() is first
        for _ in range(2):
            await asyncio.to_thread(enclave.pool.quote, MINER.address, ROOT, BLOCK.hash)
        assert await declined(admit()) == "key-refused"
        await until(lambda: enclave.signer)
        await admit()


@pytest.mark.parametrize(
    ("command", "words"),
    [
        (WorkerCommand(["sh", "-c", "echo banner; printf 'no EPC' >&2; exit 3"], 60), r"status 3 \(no EPC\)"),
        (WorkerCommand(["/missing/gramine-sgx"], 60), "gramine-sgx cannot be started"),
        (WorkerCommand(["true"], 60, Path("/missing")), "cannot be started"),
        (WorkerCommand(["sleep", "600"], 0.01), "did not start within"),
    ],
)
async def test_a_failed_start_gives_its_reason(command: WorkerCommand, words: str) -> None:
    with pytest.raises(EnclaveFailed, match=words):
        await running_worker(command).__aenter__()


async def test_a_worker_that_watches_nothing_ends_with_its_node(tmp_path: Path) -> None:
    tether = Path(supervisor.__file__).with_name("tether.py")
    script = """"$0" -I -S "$1" $$ sh -c 'echo $$; exec sleep 90' & wait"""
    with subprocess.Popen(["sh", "-c", script, sys.executable, tether], stdout=subprocess.PIPE) as node:
        write_pid_file(tmp_path / "pid", int(node.stdout.readline()))
        assert read_pid_file(tmp_path / "pid")
        node.kill()
    await until(lambda: read_pid_file(tmp_path / "pid") is None)


def test_a_simulated_worker_gets_science_only_on_request_and_reports_a_long_start(tmp_path):
    now, science = [0.0], tmp_path / "science.wasm"
    plain, both = (
        SimulatedHost(tmp_path, MINER.address, 1, tmp_path, tmp_path, science=each)
        for each in (None, science)
    )
    assert both.programs == (*plain.programs, pinned(SCIENCE).program_id)
    for host, modules in ((plain, 1), (both, 2)):
        with host.prepared() as command:
            assert list(command.arguments).count("--module") == modules
    chain = {"recent_block": lambda: None, "is_canonical": bool, "report": print}
    enclave = EnclaveSupervisor(both, MINER, bytes(32), clock=lambda: now[0], **chain)
    now[0] = 150
    with closing(enclave.pool):
        assert enclave.waiting.endswith("compiles python-science for 6 minutes (2 min so far)")
