"""Confidential jobs on real miners with simulated enclaves: features, crashes and hostile hosts."""

import dataclasses
import json
import logging
import os
import re
import runpy
import signal
import subprocess
import threading
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from noria import LocalExecutor, NoEnclave, Remote
from noria.bindings.market.views import read_job
from noria.client.errors import OutOfFuel, OutputLimitReached
from noria.client.job import verified
from noria.client.receipt_files import InvalidReceiptFile, verify_receipt
from noria.functions.captured import capture
from noria.functions.results.decode import decode_result
from noria.market.messages import KEY_MISSING, Attest, Collect, Hello, Order, Ordered, Put, Refused
from noria.market.requester.confidential.key_custody import DELIVERIES_MAX
from noria.market.requester.confidential.sealed_units import seal_input
from noria.market.requester.fuel_estimation import FuelEstimates, FuelProbes
from noria.market.requester.lifecycle.warnings import SimulatedEnclaves
from noria.market.requester.units import WorkUnit, make_part
from noria.market.requester.verification.local_execution import PoolExecution
from noria.network.errors import RequestTimeout
from noria.work.errors import ArchiveTooLarge
from noria.work.folders import compiled_folder
from noria.work.pool.channel import Channel
from noria.work.units.sealing import JobKey, rounded_fuel
from noria.work.workers import ProgramSource, UnitFuture
from tests.cli.command import assert_one_line_error, noria_here, unwrapped
from tests.client.confidential.bans import banned
from tests.client.enclave_world import BONDED, UNBONDED, WAIT_SECONDS, confidential, enclave_world
from tests.client.network_world import UNIT_FUEL_MAX
from tests.client.object_tasks import Ledger
from tests.client.secret_tasks import burn, diagnose, draw, draw_from, noisy, padded
from tests.contracts.market import key_of
from tests.contracts.network import address
from tests.enclave.enclaves import crash, until
from tests.science.units import load

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1200),  # The first enclave on a machine compiles Python.
    pytest.mark.filterwarnings("ignore::noria.SimulatedEnclaves"),
    pytest.mark.filterwarnings("ignore::noria.JobWaits"),
    pytest.mark.filterwarnings("ignore::noria.NetworkTrouble"),
]
EXAMPLE = Path(__file__).parents[3] / "examples" / "confidential"
NOTICE = "simulated: nothing is secret here"
SECRET = "patient-Rumpelstiltskin"


@pytest.fixture(scope="module")
def miners(tmp_path_factory):
    with enclave_world(tmp_path_factory.mktemp("enclaves"), (BONDED, UNBONDED)) as world:
        yield world


@pytest.fixture
def world(miners, monkeypatch, tmp_path):
    return miners.install(monkeypatch, tmp_path)


def ordered(world):
    """The ordered replicas, without repetitions after a temporary refusal."""
    orders = [request for _, request in world.requests if isinstance(request, Order)]
    return list({unit.number: unit for order in orders for unit in order.units}.values())


def finished(executor, function, *arguments):
    future = executor.submit(function, *arguments)
    future.result(WAIT_SECONDS)
    return future


# ---------------------------------------------------------------- secrecy


def test_no_frame_log_or_file_holds_plaintext_or_the_key(world, monkeypatch, tmp_path, caplog, capfd):
    """Attack: a miner reads a confidential job.

    Only verified enclaves get the job's key. Fuel and sizes are reported in steps.
    """

    async def no_local_worker(self):
        pass

    def tapped(name, pick):
        method = getattr(Channel, name)

        def tap(channel, *arguments):
            result = method(channel, *arguments)
            piped.append(bytes(pick(arguments, result)))
            return result

        monkeypatch.setattr(Channel, name, tap)

    piped = []
    tapped("_write", lambda arguments, _: arguments[0])
    tapped("_read", lambda _, result: result)
    monkeypatch.setattr(PoolExecution, "prepare", no_local_worker)
    caplog.set_level(logging.DEBUG)
    records = [f"{SECRET} {number}" for number in range(30)] + [SECRET * 20_000]
    expected = ["a-secret-formula " + record for record in records]
    with confidential(replicas=2) as executor:
        assert list(executor.map(diagnose, records, timeout=WAIT_SECONDS)) == expected
        assert list(executor.map(diagnose, records[:5], chunksize=2, timeout=WAIT_SECONDS)) == expected[:5]
        future = executor.submit(diagnose, "!" + SECRET)
        with pytest.raises(LookupError, match=SECRET) as raised:
            future.result(WAIT_SECONDS)
    assert "raise LookupError(record)" in str(raised.value.__cause__)
    assert future.log.startswith(f"printed !{SECRET}\n")
    assert [each.receipt.weight for each in future.receipt.replicas] == [0, 0]
    job = world.run(read_job(world.access, executor.job.id))
    assert (job.directed, job.public) == (True, False)

    future.receipt.save(tmp_path / "receipt.json")
    # Closing a database file in this process would drop SQLite's locks, so another process reads the files.
    files = subprocess.run(
        ["find", tmp_path, world.folder, "-type", "f", "-exec", "cat", "{}", "+"], capture_output=True
    ).stdout
    texts = [caplog.text, *capfd.readouterr(), repr(future.receipt), repr(executor._job_thread.job_key)]
    everything = b"".join([*world.frames, *piped, files, *(text.encode() for text in texts)])
    assert future.settled.output in b"".join(piped)
    assert future.receipt.unit_id in files
    for secret in (SECRET.encode(), b"a-secret-formula", executor._job_thread.job_key.secret):
        assert everything.count(secret) + everything.count(secret.hex().encode()) == 0


def test_a_padded_function_looks_the_same_for_all_inputs(world):
    with confidential(BONDED) as executor:
        futures = [finished(executor, padded, secret) for secret in (0, 0, 1, 2, 3)]
    results = [future.settled for future in futures]
    assert len({future.result() for future in futures}) == 4
    assert len({(each.fuel, each.status, len(each.output), len(each.log)) for each in results}) == 1
    assert len({tuple(len(part.data) for part in unit.parts) for unit in ordered(world)}) == 1
    assert len({each.output for each in results}) == len({unit.parts[0] for unit in ordered(world)}) == 5


async def test_the_decision_to_order_a_unit_depends_only_on_its_rounded_fuel(world):
    async def trial(funded):
        found = probes.start_trial(unit, funded, may_compile=True)
        await started.pop()
        return found

    key, source, started = JobKey.generate(), ProgramSource(world.runtime.program_id, world.runtime.path), []
    parts, last = seal_input(key, (make_part(capture(padded).call((1,)).archive),))
    unit = WorkUnit(source.id, parts, 10**10, on_result=print, on_error=print, closing=last)
    with closing(PoolExecution(source, compiled_folder(), job_key=key)) as runs:
        probes = FuelProbes(FuelEstimates(), runs, spawn=started.append, found=print, clock=float)
        step = (await trial(10**9)).fuel
        assert (await trial(step - 1)).is_unaffordable
        assert (await trial(step + 1)).fuel == step


# ---------------------------------------------------------------- an executor's features


def test_replicas_and_local_runs_agree_on_random_numbers_and_long_logs(world):
    with confidential(replicas=2, sample=1.0) as executor:
        one, other = finished(executor, noisy, 300_000), finished(executor, noisy, 300_000)
    assert one.result()[0] != other.result()[0]
    assert one.receipt.own_run
    assert len({proof.platform for proof in one.receipt.enclaves}) == 2
    assert 50 << 10 < len(one.log) <= 60 << 10
    assert banned(world) == {}


def test_equal_calls_get_independent_streams_that_no_job_repeats(world):
    rows = []
    for _ in range(2):
        with confidential(BONDED) as executor:
            rows += [finished(executor, draw, 0).result() for _ in range(2)]
            rows += [*executor.map(draw, [0] * 2), *executor.map(draw, [0] * 4, chunksize=2)]
            assert finished(executor, draw_from, 0.1).result() == draw_from(0.1)
    assert len({value for row in rows for value in row}) == 16 * 3


def test_a_seed_gives_the_numbers_of_a_local_run(world):
    def rows(executor):
        return [executor.submit(draw, 0).result(), *executor.map(draw, [0] * 3)]

    with confidential(BONDED, seed=7) as executor, LocalExecutor(1, seed=7) as local:
        found = rows(executor)
        assert found == rows(local)
    assert len(set(found)) == 4


def test_secret_numbers_do_not_depend_on_the_fuel_limit(world, monkeypatch):
    opened, plain = [], verified.seal_input

    def seal(key, parts):
        opened.append(b"".join(part.data for part in parts))
        return plain(key, parts)

    monkeypatch.setattr(verified, "seal_input", seal)
    with confidential(BONDED, fuel_limit=None) as executor:
        future = finished(executor, draw, UNIT_FUEL_MAX)
    assert ordered(world)[-1].fuel_limit > UNIT_FUEL_MAX
    # The input alone decides them, whatever the unit's id.
    assert decode_result(load(world.runtime).run(opened[0], 10**10).output) == future.result()


def test_the_command_gives_equal_lines_secret_streams_or_those_of_a_seed(
    world, capsys, tmp_path, monkeypatch
):
    def results(*words):
        done = noria_here(capsys, *words, "draw.py", "--map", "lines", "--fuel", "1e10", "--output", "out")
        assert done.returncode == 0, done
        return [json.loads(line)["result"] for line in Path("out").read_text().splitlines()]

    def anew(*words):
        Path("out").unlink(missing_ok=True)
        return results(*words)

    monkeypatch.setattr("noria.cli.job.running.configure_logging", lambda level: None)
    monkeypatch.chdir(tmp_path)
    Path("draw.py").write_text("import random\ndef main(n):\n    return random.random()\n")
    Path("lines").write_text("1\n" * 3)
    sealed = ("job", "run", "--confidential", EXAMPLE / "rule.toml")
    first, second = anew(*sealed), anew(*sealed)
    assert results(*sealed) == second
    seeded = anew(*sealed, "--seed", "7")
    assert len({*first, *second, *seeded}) == 9
    assert anew("run", "-j1", "--seed", "7") == seeded


def test_a_retry_changes_only_the_closing_part_and_estimates_stay_rounded(world, monkeypatch):
    with confidential(BONDED, fuel_limit=None) as executor:
        estimates, learnt = executor._job_thread.estimates, []
        learn = estimates.learn
        monkeypatch.setattr(estimates, "learn", lambda *values: learnt.append(values[1]) or learn(*values))
        exact = executor.estimate(burn, [1_000]).fuel.most
        finished(executor, diagnose, SECRET)
        future = finished(executor, burn, UNIT_FUEL_MAX)
    short, long = ordered(world)[-2:]
    assert (short.fuel_limit, long.fuel_limit) == (UNIT_FUEL_MAX, 2**45)
    assert short.parts[:-1] == long.parts[:-1]
    assert short.parts[-1] != long.parts[-1]
    assert future.cost > future.receipt.cost
    assert learnt[0] >= exact
    assert learnt == [rounded_fuel(fuel, 10**12) for fuel in learnt]


def test_limits_are_results(world):
    with confidential(BONDED, fuel_limit=50_000_001) as executor:
        with pytest.raises(OutOfFuel, match="50,000,001"):
            finished(executor, burn, 10**9)
        with pytest.raises(ArchiveTooLarge, match="confidential call"):
            executor.submit_archive("large", bytes(63 << 20), print)
    assert banned(world) == {}


@pytest.mark.soak
def test_the_largest_inputs_and_outputs_ban_nobody(world):
    with confidential(BONDED, sample=1.0) as executor:
        assert finished(executor, len, bytes(61 << 20)).result() == 61 << 20
        assert len(finished(executor, noisy, (62 << 20) - 100).result()[1]) == (62 << 20) - 100
        with pytest.raises(OutputLimitReached):
            finished(executor, noisy, 62 << 20)
    assert banned(world) == {}


def test_a_stopped_call_is_free_and_the_enclave_keeps_the_key(world):
    with confidential(BONDED, fuel_limit=10**12) as executor:
        endless = executor.submit(burn, 10**12)
        world.run(until(lambda: world.enclaves[BONDED].pool.stats().running))
        assert endless.stop()
        future = finished(executor, len, SECRET)
    assert endless.cancelled()
    assert int(executor.stats().spent) == future.cost
    assert len(world.keys_sent()) == 1


# ---------------------------------------------------------------- crashes


@pytest.mark.parametrize(("step", "deliveries"), [(Hello, 1), (Put, 2), (Order, 2)])
def test_a_crash_before_any_step_costs_nothing_and_bans_nobody(world, step, deliveries):
    async def host(number, request):
        if isinstance(request, step):
            world.host = world.forward
            await crash(world.enclaves[number])
        return await world.forward(number, request)

    world.host = host
    with confidential(BONDED) as executor:
        futures = [executor.submit(abs, -number) for number in range(5)]
        assert [future.result(WAIT_SECONDS) for future in futures] == list(range(5))
    assert int(executor.stats().spent) == sum(future.cost for future in futures)
    assert len(set(world.keys_sent())) == deliveries
    assert banned(world) == {}


def test_running_and_queued_units_survive_a_crash(world):
    enclave = world.enclaves[BONDED]
    with confidential(BONDED) as executor:
        first = finished(executor, abs, 0)
        os.kill(enclave.pid, signal.SIGSTOP)
        futures = [executor.submit(abs, -number) for number in range(5)]
        world.run(until(lambda: enclave.pool.stats().running and len(ordered(world)) >= 3))
        world.run(crash(enclave))
        assert [future.result(WAIT_SECONDS) for future in futures] == list(range(5))
    assert int(executor.stats().spent) == sum(future.cost for future in [first, *futures])
    assert banned(world) == {}


def test_a_result_that_arrives_after_a_restart_is_accepted(world):
    is_held = threading.Event()

    async def host(number, request):
        answer = await world.forward(number, request)
        if isinstance(request, Collect) and answer.results:
            is_held.set()
            await until(lambda: len(set(world.keys_sent())) == 2, WAIT_SECONDS)
        return answer

    world.host, enclave = host, world.enclaves[BONDED]
    signers = [enclave.signer]
    with confidential(BONDED) as executor:
        late = executor.submit(len, SECRET)
        assert is_held.wait(WAIT_SECONDS)
        world.run(crash(enclave))
        fresh = finished(executor, abs, -1)
        assert late.result(WAIT_SECONDS) == len(SECRET)
    proofs = [verify_receipt(future.receipt.encode()).replicas[0].enclave for future in (late, fresh)]
    assert [proof.enclave.attestation.signer for proof in proofs] == [*signers, enclave.signer]
    assert banned(world) == {}


def test_a_lost_answer_does_not_use_up_a_delivery(world):
    async def host(number, request):
        answer = await world.forward(number, request)
        if isinstance(request, Put) and len(world.keys_sent()) == 1:
            raise RequestTimeout("lost")
        return answer

    world.host = host
    with confidential(BONDED) as executor:
        finished(executor, len, SECRET)
    first, second = world.keys_sent()
    assert first == second


# ---------------------------------------------------------------- hostile hosts


@pytest.mark.parametrize(
    ("forge", "reason"),
    [
        (lambda result: {"enclave": None}, "no signature"),
        (lambda result: {"enclave": bytes(65)}, "not signed by an enclave"),
        (lambda result: {"enclave": key_of(BONDED).sign(result.output_id)}, "not signed by an enclave"),
        (lambda result: {"log": b""}, "cannot be decrypted"),
        (lambda result: {"log": result.output}, "cannot be decrypted"),
    ],
)
def test_a_forged_result_bans_its_miner(world, forge, reason):
    async def host(number, request):
        if number == UNBONDED and isinstance(request, Hello):
            await until(lambda: any(each.state == "banned" for each in executor.stats().places), WAIT_SECONDS)
        answer = await world.forward(number, request)
        if number == BONDED and isinstance(request, Collect):
            return replace(answer, results=[replace(each, **forge(each)) for each in answer.results])
        return answer

    world.host = host
    with confidential() as executor:
        future = finished(executor, len, SECRET)
    assert future.receipt.miners == (address(UNBONDED),)
    assert int(executor.stats().spent) == future.cost
    assert reason in banned(world)[address(BONDED)]


@pytest.mark.parametrize("field", ["fuel", "output"])
def test_a_miner_cannot_sign_another_outcome_than_its_enclave(world, monkeypatch, field):
    def altered(unit, outcome):
        settle(unit, dataclasses.replace(outcome, **{field: getattr(outcome, field) * 2}))

    settle = UnitFuture.settle
    monkeypatch.setattr(UnitFuture, "settle", altered)
    with confidential(BONDED) as executor, pytest.raises(NoEnclave, match="not signed by an enclave"):
        finished(executor, len, SECRET)
    assert list(banned(world)) == [address(BONDED)]


@pytest.mark.parametrize(
    "tamper",
    [
        lambda unit, other: {"fuel_limit": unit.fuel_limit - 1},
        lambda unit, other: {"parts": unit.parts[:-1]},
        lambda unit, other: {"parts": [other.parts[0], *unit.parts[1:]]},
    ],
    ids=["fuel limit", "dropped part", "other function"],
)
def test_an_altered_unit_never_runs(world, tamper):
    """Attack: an enclave's host alters or repeats units.

    The closing part authenticates the input and the fuel limit, the enclave signs the outcome, and deliveries
    of the key are limited.
    """

    async def host(number, request):
        if isinstance(request, Order):
            world.host = world.forward
            units = [replace(unit, **tamper(unit, ordered(world)[0])) for unit in request.units]
            request = replace(request, units=units)
        return await world.forward(number, request)

    with confidential(BONDED) as executor:
        assert list(executor.map(abs, [-1], chunksize=1, timeout=WAIT_SECONDS)) == [1]
        world.host = host
        assert list(executor.map(str, [-1], chunksize=1, timeout=WAIT_SECONDS)) == ["-1"]
    assert (len(ordered(world)), executor.stats().places[0].done) == (3, 2)


def test_a_host_that_keeps_losing_the_key_stops_getting_it(world):
    async def host(number, request):
        if isinstance(request, Order):
            return Ordered([Refused(unit.number, KEY_MISSING) for unit in request.units])
        return await world.forward(number, request)

    world.host = host
    with confidential(BONDED) as executor, pytest.raises(NoEnclave, match="lost the job's key"):
        finished(executor, len, SECRET)
    assert len(world.keys_sent()) == DELIVERIES_MAX
    assert len({tuple(unit.parts) for unit in ordered(world)}) == 1
    assert (len(executor.stats().places), executor.stats().spent, banned(world)) == (1, "0", {})


@pytest.mark.parametrize("changes", [{"debug": True}, {"status": "OutOfDate"}, {"endorser": 1}])
def test_an_enclave_that_is_swapped_after_hiring_gets_no_key(world, changes):
    async def host(number, request):
        if isinstance(request, Attest) and len(world.requests) > 1:
            return world.attestation(number, **changes)
        return await world.forward(number, request)

    world.host = host
    with confidential(BONDED) as executor, pytest.raises(NoEnclave, match="not acceptable"):
        finished(executor, len, SECRET)
    assert (world.keys_sent(), ordered(world), banned(world)) == ([], [], {})


def test_a_replica_cannot_move_to_the_machine_of_another(world):
    async def host(number, request):
        if number == UNBONDED and isinstance(request, Attest) and executor.job.id is not None:
            await until(world.keys_sent, WAIT_SECONDS)
            return world.attestation(number, seed=address(BONDED))
        return await world.forward(number, request)

    world.host = host
    with confidential(replicas=2) as executor:
        future = executor.submit(len, SECRET)
        world.run(until(lambda: "uses the same machine" in str(executor.job.explain()), WAIT_SECONDS))
        future.stop()
    assert len(world.keys_sent()) == 1


# ---------------------------------------------------------------- receipts and commands


def test_every_altered_field_of_the_evidence_is_noticed(world):
    with confidential(replicas=2) as executor:
        data = finished(executor, len, SECRET).receipt.encode()
    own, other = (replica["enclave"] for replica in json.loads(data)["replicas"])
    names = ("platform", "signature", "signer", "seal_key", "endorsement", "quote")
    changes = {name: other[name] for name in names} | {
        "simulated": False,
        "status": "OutOfDate",
        "code": own["platform"],
        "block_hash": own["platform"],
        "collateral": "0x",
        "kind": 7,
        "verified_at": own["verified_at"] + 31 * 86_400,
        "received_at": 10**18,
    }
    for entry in [other, None, *(own | {name: value} for name, value in changes.items())]:
        file = json.loads(data)
        file["replicas"][0]["enclave"] = entry
        if entry is None:
            del file["replicas"][0]["enclave"]
        with pytest.raises(InvalidReceiptFile, match="enclave"):
            verify_receipt(json.dumps(file).encode())
    assert all(replica.enclave.simulated for replica in verify_receipt(data).replicas)


def test_the_example_prints_its_scores(world, capsys):
    with pytest.warns(SimulatedEnclaves, match=NOTICE):
        runpy.run_path(str(EXAMPLE / "risk.py"), run_name="__main__")
    assert re.findall(r"score +(\d+), on platform", capsys.readouterr().out) == ["5", "13", "7", "11"]


def test_the_command_resumes_only_with_its_rule(world, capsys, tmp_path, monkeypatch):
    monkeypatch.setattr("noria.cli.job.running.configure_logging", lambda level: None)
    output, receipts = tmp_path / "scores.jsonl", tmp_path / "receipts"
    plain = [
        "job",
        "run",
        EXAMPLE / "risk.py",
        "-f",
        "score",
        "-m",
        EXAMPLE / "patients.csv",
        "--fuel",
        "1e9",
    ]
    plain += ["--output", output, "--receipts", receipts]
    command = [*plain, "--confidential", EXAMPLE / "rule.toml"]

    assert_one_line_error(noria_here(capsys, *command, "--max-price", "1 wei"), 1, "2 are too expensive")
    assert_one_line_error(noria_here(capsys, *plain), 2, "belongs to a confidential run")
    assert NOTICE in noria_here(capsys, *command).stderr
    lines = output.read_text().splitlines(keepends=True)
    output.write_text(lines[2] + lines[3][:20])
    assert_one_line_error(noria_here(capsys, *plain), 2, "belongs to a confidential run")
    assert "1 done before" in noria_here(capsys, *command).stderr

    records = [json.loads(line) for line in output.read_text().splitlines()]
    assert [record["result"] for record in records] == [5, 13, 7, 11]
    assert output.stat().st_mode & 0o077 == 0
    assert list(tmp_path.glob(".*")) == []
    verify = ("receipt", "verify", receipts / f"{records[0]['sealed_unit']}.json")
    for words in (verify, *(("job", name) for name in ("list", "show", "explain", "logs", "receipts"))):
        shown = noria_here(capsys, *words)
        assert (shown.returncode, NOTICE in unwrapped(shown.stdout + shown.stderr)) == (0, True), shown

    output.write_text(lines[0].replace("simulated", "attested"))
    assert_one_line_error(noria_here(capsys, *command), 2, "belongs to a confidential run")
    assert_one_line_error(noria_here(capsys, *plain, "--confidential", ""), 2, "cannot be read")


def test_an_object_returns_at_the_first_attempt(world):
    with confidential() as executor:
        ledger = executor.submit(Ledger, 4).result(WAIT_SECONDS)
        assert executor.submit(len, ledger).result(WAIT_SECONDS) == 1
    assert (type(ledger), ledger.load().entries) == (Remote, [4])
