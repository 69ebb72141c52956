"""Files and python-science in confidential jobs, on real miners with simulated enclaves."""

import json
import logging
import os
import subprocess
from pathlib import Path

import pytest

from noria import FileNotSent, ProgramExecutor
from noria.client.files.errors import FileChanged
from noria.client.files.executor_files import ExecutorFiles
from noria.client.receipt_files import verify_receipt
from noria.functions.captured import capture
from noria.functions.results.decode import decode_result
from noria.market.messages import Order, Put
from noria.work.errors import ArchiveTooLarge
from noria.work.runtimes import SCIENCE, installed
from tests.cli.command import noria_here
from tests.client.confidential.bans import banned
from tests.client.enclave_world import BONDED, SIMULATED, UNBONDED, WAIT_SECONDS, confidential, enclave_world
from tests.client.secret_tasks import copy_record, fit, read_record
from tests.contracts.network import address

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1200),  # The first enclave on a machine compiles Python.
    pytest.mark.filterwarnings("ignore::noria.SimulatedEnclaves"),
    pytest.mark.filterwarnings("ignore::noria.JobWaits"),
    pytest.mark.filterwarnings("ignore::noria.NetworkTrouble"),
]
SECRET, NAME = "patient-Rumpelstiltskin", "ward-seventeen.csv"


@pytest.fixture(scope="module")
def miners(tmp_path_factory):
    with enclave_world(tmp_path_factory.mktemp("enclaves"), (BONDED, UNBONDED)) as world:
        yield world


@pytest.fixture
def project(monkeypatch, tmp_path):
    (tmp_path / "home").mkdir()
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    Path(NAME).write_text(f"{SECRET}\n" * 20_000)


@pytest.fixture
def world(miners, monkeypatch, tmp_path, project):
    return miners.install(monkeypatch, tmp_path / "home")


def test_files_go_in_and_out_and_only_the_requester_has_them(world, tmp_path, caplog):
    caplog.set_level(logging.DEBUG)
    with confidential(files=[NAME], output="out", replicas=2, sample=1) as executor:
        copies = executor.map(copy_record, [NAME] * 3, ["a", "b", "c"], timeout=WAIT_SECONDS)
        assert list(copies) == [SECRET] * 3
        future = executor.submit(copy_record, NAME, "ward-eighteen")
        assert future.result(WAIT_SECONDS) == SECRET
    assert future.files == {"ward-eighteen": SECRET.encode()}
    written = {path.name: path.read_text() for path in Path("out").iterdir()}
    assert written == dict.fromkeys(["a", "b", "c", "ward-eighteen"], SECRET)
    assert banned(world) == {}

    puts = [(miner, put) for miner, put in world.requests if isinstance(put, Put) and put.size > 400_000]
    assert sorted(miner for miner, put in puts if put.data and not put.offset) == [BONDED, UNBONDED]
    future.receipt.save(receipt := tmp_path / "home/receipt.json")
    assert len(verify_receipt(receipt.read_bytes()).replicas) == 2
    # Closing a database file in this process would drop SQLite's locks, so another process reads the files.
    find = ["find", tmp_path / "home", world.folder, "-type", "f", "-print", "-exec", "cat", "{}", "+"]
    stored = subprocess.run(find, capture_output=True).stdout
    assert b"journal.sqlite" in stored
    folder = ExecutorFiles([NAME], is_confidential=True).call("f")[2].source.folder
    ids = [folder.id, *folder.chunks]
    seen = b"".join([stored, *world.frames, caplog.text.encode()])
    for marker in (SECRET.encode(), NAME.encode(), b"ward-eighteen", *ids, *(i.hex().encode() for i in ids)):
        assert marker not in seen


def test_each_call_gets_only_its_own_path(world):
    paths = [Path(name) for name in "abc"]
    for path in paths:
        path.write_text(f"record {path}\n")
    with confidential(BONDED, allow=[FileNotSent]) as executor:
        assert executor.submit(len, "no folder").result(WAIT_SECONDS) == 9
        found = list(executor.map(read_record, paths, timeout=WAIT_SECONDS))
        assert found == [(f"record {name}\n", [name]) for name in "abc"]


def test_bad_files_stop_a_call_before_it_is_sent(world, monkeypatch):
    Path("large").write_bytes(os.urandom(60 << 20))
    with confidential(BONDED) as executor:
        with pytest.raises(ArchiveTooLarge, match="function, arguments and files"):
            executor.submit(max, Path("large"), bytes(4 << 20))
        read = ExecutorFiles.read
        monkeypatch.setattr(ExecutorFiles, "read", lambda *given: (read(*given), Path(NAME).write_text("")))
        with pytest.raises(FileChanged, match=NAME):
            executor.submit(read_record, Path(NAME))
    assert world.requests == []


def test_the_command_sends_and_saves_files(world, capsys):
    Path("rule.toml").write_text(f'simulated = true\nminers = ["0x{address(BONDED).hex()}"]\n')
    Path("count.py").write_text(
        f"def main():\n    open('first', 'w').write(open({NAME!r}).readline())\n    return 7\n"
    )
    options = ("--confidential", "rule.toml", "--files", NAME, "--output-dir", "out", "--fuel", "10000000000")
    done = noria_here(capsys, "job", "run", "count.py", *options)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout)["result"] == 7
    assert Path("out/first").read_text() == f"{SECRET}\n"
    assert not any(SECRET.encode() in frame or NAME.encode() in frame for frame in world.frames)
    assert "runs      python\n" in noria_here(capsys, "enclave", "list").stdout


def test_a_program_executor_runs_the_pinned_runtime_with_an_unchanged_limit(world):
    options = {"confidential": SIMULATED, "files": [NAME], "fuel_limit": 10**10, "progress": False}
    with ProgramExecutor(world.runtime.path, **options) as executor:
        future = executor.submit_input(capture(os.path.getsize).call((NAME,)).archive)
        assert decode_result(future.result(WAIT_SECONDS)) == Path(NAME).stat().st_size
    orders = [request for _, request in world.requests if isinstance(request, Order)]
    assert {unit.fuel_limit for order in orders for unit in order.units} == {10**10}


@pytest.mark.conformance
@pytest.mark.timeout(3600)  # The first enclave on a machine compiles python-science.
def test_a_regression_on_a_sealed_table(monkeypatch, tmp_path, project):
    Path(NAME).write_text("name,x,y\n" + "".join(f"{SECRET},{x},{3 * x + 2}\n" for x in range(100)))
    with enclave_world(tmp_path / "enclaves", (BONDED,), science=installed(SCIENCE)) as world:
        world.install(monkeypatch, tmp_path / "home")
        with confidential(BONDED, output="out", fuel_limit=10**12) as executor:
            model = executor.submit(fit, Path(NAME)).result(WAIT_SECONDS).load()
            assert executor.program == installed(SCIENCE).program_id
            arrays = [model.coef_.repeat(size) for size in (100_000, 200_000)]
            assert list(executor.map(len, arrays, timeout=WAIT_SECONDS)) == [100_000, 200_000]
        with confidential(BONDED) as executor:
            assert executor.submit(len, "plain").result(WAIT_SECONDS) == 5
    assert (model.coef_[0], model.intercept_) == pytest.approx((3, 2))
    assert Path("out/head.csv").read_text() == f"name,x,y\n{SECRET},0,2\n"
    assert not any(SECRET.encode() in frame for frame in world.frames)
