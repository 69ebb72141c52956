"""Sealed units in an enclave and in local runs: results, limits, stops and crashes."""

import socket
from concurrent.futures import CancelledError
from contextlib import closing
from dataclasses import replace

import pytest

from noria.attestation.identities import report_data
from noria.attestation.quotes import TEST_ROOT, verify_quote
from noria.attestation.simulated_reports import SimulatedReports
from noria.attestation.simulator import SimulatedMachine
from noria.market import messages as market
from noria.work.pool import channel as messages
from noria.work.pool.channel import Channel, Frame
from noria.work.pool.enclave_pool import EnclavePool
from noria.work.units.receipts import Status
from noria.work.units.sealing import DATA_BYTES_MAX, JobKey, SealBroken, rounded_fuel
from noria.work.workers import MachineFailure, UnitFuture, WorkerPool
from tests.work.enclave.host import BLOCK, CHAIN, FUEL, JOB, MINER, PATIENCE, receive, refused, script, sealed
from tests.work.modules import ECHO, place

LOG_BYTES_MAX = 60 << 10
"""The length at which the log of a sealed unit is cut."""
END = 2 << 16
"""The size of the program's memory before it grows."""
CASES = {
    "empty": ({}, Status.OK, 0, 0),
    "full log": ({"log": LOG_BYTES_MAX}, Status.OK, 0, LOG_BYTES_MAX),
    "long log": ({"log": LOG_BYTES_MAX + 1}, Status.OK, 0, LOG_BYTES_MAX),
    "last word": ({"store": END - 4}, Status.OK, 0, 0),
    "beyond memory": (
        {"store": END - 3, "output": 9, "log": 70_000},
        Status.FAILED,
        LOG_BYTES_MAX,
        LOG_BYTES_MAX,
    ),
    "beyond the reservation": ({"store": 2**32 - 1}, Status.FAILED, 0, 0),
    "grown": ({"grow": 1, "store": END}, Status.OK, 0, 0),
    "refused growth": ({"grow": 16_383, "store": END}, Status.FAILED, 0, 0),
    "endless": ({"endless": True, "log": 5}, Status.OUT_OF_FUEL, 5, 5),
    "full output": ({"grow": 1000, "output": DATA_BYTES_MAX}, Status.OK, DATA_BYTES_MAX, 0),
    "long output": ({"grow": 1000, "output": DATA_BYTES_MAX + 1, "log": 5}, Status.OUTPUT_LIMIT, 5, 5),
}


@pytest.fixture(scope="module")
def local(compiled):
    with WorkerPool(1, cache=compiled) as pool:
        yield pool


@pytest.mark.long
@pytest.mark.parametrize(
    "case", [pytest.param(name, marks=[pytest.mark.slow] if "output" in name else []) for name in CASES]
)
def test_an_enclave_and_a_local_run_give_the_same_bytes(host, key, local, case):
    orders, *expected = CASES[case]
    fuel = 1_000_003 if case == "endless" else FUEL
    unit = sealed(key, script(**orders), fuel=fuel)
    done, unit_id = host.run(unit, fuel), host.unit_id(unit, fuel)
    output, log = key.unseal_output(unit_id, done.output), key.unseal_log(unit_id, done.log)
    assert [done.status, len(output), len(log)] == expected
    assert 4096 < len(done.output) <= market.BLOB_BYTES_MAX
    assert 4096 < len(done.log) <= market.LOG_BYTES_MAX
    again = local.submit(host.program, unit, fuel, job_key=key).result(PATIENCE)
    assert again == replace(done, seconds=again.seconds, signature=b"")
    plain = local.submit(host.program, script(**orders), fuel).result(PATIENCE)
    assert done.fuel == rounded_fuel(plain.fuel, fuel)


def test_a_local_run_needs_the_right_key(tmp_path, local):
    unit = sealed(JobKey.generate(), b"")
    with pytest.raises(SealBroken, match="does not open"):
        local.submit(place(tmp_path, ECHO), unit, FUEL, job_key=JobKey.generate()).result(PATIENCE)


def test_a_pool_refuses_the_units_of_the_other_kind(host, local):
    with pytest.raises(ValueError, match="use an EnclavePool"):
        local.put(UnitFuture(host.program, b"", FUEL, repr, job=JOB))
    with pytest.raises(ValueError, match="number of its job"):
        host.pool.put(UnitFuture(host.program, b"", FUEL, repr))


def test_a_unit_finds_nothing_of_earlier_units_in_its_memory(host, key):
    for _ in range(4):
        host.output(key, script(b"secret" * 9000))
    assert {host.output(key, script(output=60_000)) for _ in range(4)} == {bytes(60_000)}


def test_more_connections_than_runners_take_turns(host, key):
    units = [sealed(key, script(bytes([number]))) for number in range(50)]
    with closing(EnclavePool(6, lambda: host.port)) as pool:
        futures = [pool.submit(host.program, unit, FUEL, job=JOB) for unit in units]
    outputs = [key.unseal_output(future.record.unit_id, future.result().output) for future in futures]
    assert b"".join(outputs) == bytes(range(50))


def test_a_timeout_frees_the_runners_and_keeps_the_key(host, key):
    with closing(EnclavePool(1, lambda: host.port, wall_seconds=0.05)) as pool:
        future = pool.submit(host.program, sealed(key, script(endless=True)), FUEL, job=JOB)
    with pytest.raises(MachineFailure, match="did not answer"):
        future.result()
    assert host.output(key, script(b"fine")) == b"fine"


def test_stopping_one_unit_does_not_stop_another(host, key):
    fuel = 10**9
    with host.channel() as spared:
        spared.send(host.order(sealed(key, script(endless=True), fuel=fuel))._replace(number=fuel))
        with host.channel() as stopped:
            stopped.send(host.order(sealed(key, script(endless=True))))
        assert receive(spared)[:3] == (messages.DONE, Status.OUT_OF_FUEL, fuel)


def test_a_restarted_enclave_needs_the_key_again_and_gives_the_same_bytes(host, key):
    unit = sealed(key, script(b"secret"))
    before, wrapped = host.run(unit), host.wrap(key)
    endless = host.pool.submit(host.program, sealed(key, script(endless=True)), FUEL, job=JOB)
    host.crash()
    assert isinstance(endless.exception(PATIENCE), MachineFailure)
    with pytest.raises(MachineFailure, match="not running"):
        host.quote()
    host.start()
    host.quote()
    with refused("key-invalid"):
        host.admit(wrapped)
    with refused("key-missing"):
        host.run(unit)
    host.hire(key)
    after = host.run(unit)
    assert (after.output, after.log, after.fuel) == (before.output, before.log, before.fuel)
    assert after.signature != before.signature


def test_the_simulator_attests_the_workers_keys(host):
    machine, now = SimulatedMachine(), 1_800_000_000
    with SimulatedReports(host.folder, machine):
        keys = host.quote()
    claims = verify_quote(keys.quote, machine.collateral(now), now + 1, root=TEST_ROOT)
    assert claims.report_data == report_data(CHAIN, MINER, keys.signer, keys.seal_key, BLOCK)


@pytest.fixture
def impostor(tmp_path):
    """A unit of a pool, and a function that accepts the pool's next attempt to run it."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(PATIENCE)
        pool = EnclavePool(1, lambda: server.getsockname()[1])
        future = pool.submit(place(tmp_path, ECHO), b"", FUEL, job=JOB)
        yield future, lambda: closing(Channel(server.accept()[0].detach()))
        pool.close(stop_running=True)


def test_stopping_a_unit_closes_its_connection(impostor):
    future, accept = impostor
    with accept() as channel:
        receive(channel)
        assert future.stop()
        with pytest.raises(messages.ChannelClosed):
            receive(channel)
    with pytest.raises(CancelledError):
        future.result(PATIENCE)


@pytest.mark.parametrize(
    ("reply", "message"),
    [
        (Frame(messages.DONE), "without a signature"),
        (Frame(messages.DONE, 9, third=bytes(65)), "invalid reply"),
        (Frame(messages.FRESH), "kind 5"),
        (Frame(messages.FAILED, second=b"two\nlines"), r"two\?lines"),
    ],
)
def test_a_wrong_reply_is_a_machine_failure(impostor, reply, message):
    future, accept = impostor
    for _ in range(2):
        with accept() as channel:
            receive(channel)
            channel.send(reply)
    with pytest.raises(MachineFailure, match=message):
        future.result(PATIENCE)
