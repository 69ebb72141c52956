"""What leaves a script, and what stays in the owner's log."""

import gzip
import json
import shutil
import subprocess
import tempfile
import textwrap
from dataclasses import replace
from pathlib import Path

import pytest

from noria import EnclaveRule
from noria.datasets import running
from noria.datasets.running import Enclaves, NoEnclaveYet, RunFailed, data_hash, read_folder, run_script
from noria.market.messages import Order
from noria.network.errors import RequestRefused
from noria.primitives.types import NOR
from tests.client.enclave_world import BONDED, SIMULATED, UNBONDED, enclave_world
from tests.client.runtime import python_runtime
from tests.contracts.network import address

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("error::noria.SandboxWarning")]
SECRET, SALT = "Rumpelstiltskin", b"the-salt-of-the-owners-data-set!"
NOISE = "import os, random\nreturn [random.random(), random.SystemRandom().random(), os.urandom(8).hex()]"
TALK = """
import sys, warnings
record = open("patients.csv").read()
print(record); print(record, file=sys.stderr); warnings.warn(record)
open(record, "w").write(record); open("patients.csv", "w").write("changed")
"""


@pytest.fixture
def data(tmp_path):
    python_runtime()
    (tmp_path / "data").mkdir()
    (tmp_path / "data/patients.csv").write_text(SECRET)
    return tmp_path / "data"


def run(folder, body, arguments=None, salt=SALT, **options):
    script = f"def main(**arguments):\n{textwrap.indent(body, '    ')}\n".encode()
    options = {"result_bytes": 200, "fuel": 10**10} | options
    return run_script(script, arguments or {}, read_folder(folder, salt), **options)


@pytest.mark.long
@pytest.mark.parametrize(
    ("ending", "result", "cause"),
    [
        ("return 7", b"7", SECRET),
        ("raise ValueError(record)", None, f"ValueError: {SECRET}"),
        ("sys.exit(0)", None, "SystemExit"),
        ("return type(record, (), {})()", None, f"no form for {SECRET}"),
        ("import os; os.write(1, record.encode()); return 7", None, "file descriptor 1"),
        ("import os; os._exit(0)", None, "file descriptor 1"),
    ],
)
def test_printed_text_exceptions_written_files_returned_objects(data, capfd, caplog, ending, result, cause):
    outcome = run(data, TALK + ending)
    assert outcome.result == result
    assert outcome.log.count(SECRET) >= 3
    assert cause in outcome.log
    assert (*capfd.readouterr(), caplog.text) == ("", "", "")
    assert {path.name: path.read_text() for path in data.iterdir()} == {"patients.csv": SECRET}


@pytest.mark.long
@pytest.mark.parametrize(
    ("body", "cause"),
    [
        ("while True: pass", "all of its 10,000,000,000 fuel"),
        ("return main()", "RecursionError"),
        ("return [bytes(1 << 30) for _ in range(9)]", "MemoryError"),
        ("open('big', 'wb').write(bytes(70 << 20))", "OSError|64 MiB"),
        ("return 'é' * 100", "202 bytes as JSON, and the limit is 200"),
        ("return 'a' * 100_000", "more than 200"),
        ("return {1: 2, '1': 3}", "two keys"),
        ("return '\\ud800'", "surrogates"),
        ("import json; json.dumps = lambda *a, **k: '7 Rumpel'", "Extra data"),
        ("import json; json.dumps = lambda *a, **k: '1e999'", "cannot leave"),
        ("import json; json.dumps = lambda *a, **k: '[' * 1100", "nested too deeply"),
        ("import json; json.dumps = lambda *a, **k: {1}", "cannot leave"),
        ("import json; json.dumps = lambda *a, **k: b'\\xff'", "cannot leave"),
    ],
)
def test_each_failure_of_the_script_is_an_outcome(data, body, cause):
    outcome = run(data, body)
    assert outcome.result is None
    assert any(each in outcome.log for each in cause.split("|")), outcome.log


@pytest.mark.long
def test_the_result_is_exact_and_compact(data):
    body = "return [arguments, 2**70, 0.1 + 0.2, -0.0, float('nan'), 1e999, -1e999, None]"
    assert run(data, body, {"b": ["é"], "a": 1.0}).result.decode() == (
        '[{"a":1.0,"b":["é"]},1180591620717411303424,0.30000000000000004,-0.0,null,"Infinity","-Infinity",null]'
    )
    assert run(data, "return None").result == b"null"
    assert len(run(data, "return 'é' * 99").result) == 200
    assert run(data, "return ['\\x7f' * 196]").result == b'["%b"]' % (b"\x7f" * 196)


def test_the_log_cannot_control_a_terminal(data):
    assert "\x1b" not in run(data, "print('\\x1b[2J'); raise ValueError('\\x1b[2J')").log


def test_warnings_of_the_source_and_of_the_run_are_logged(data):
    outcome = run(data, "return [(1.5).__hash__(), *{0.5, 1.5}]")
    assert [text[:14] for text in outcome.warnings] == ["hash() has 32 ", "a set of float"]
    assert outcome.log.splitlines() == [f"warning: {text}" for text in outcome.warnings]


@pytest.mark.long
def test_averaging_away_a_scripts_noise(data):
    first = json.loads(run(data, NOISE, {"a": 1, "b": 2}).result)
    assert json.loads(run(data, NOISE, {"b": 2, "a": 1}, fuel=10**11).result) == first
    others = [
        run(data, NOISE, {"a": 1, "b": 2}, salt=b"other"),
        run(data, NOISE, {"a": 1, "b": 3}),
        run(data, NOISE + "\n#", {"a": 1, "b": 2}),
    ]
    assert all(set(json.loads(other.result)).isdisjoint(first) for other in others)


def test_a_script_gets_neither_the_salt_nor_the_folders_id(data):
    source = read_folder(data, SALT)
    archive = running._prepare(b"import random\ndef main(): pass", {}, source)[1]
    assert not any(
        part in archive for each in (SALT, source.folder.id) for part in (each, each.hex().encode())
    )
    (data / ".hidden").write_bytes(SALT)
    assert (
        run(data, "import os\nreturn [os.listdir(), os.listdir('/tmp')]").result == b'[["patients.csv"],[]]'
    )
    assert len({data_hash(source), data_hash(read_folder(data)), source.folder.id}) == 3
    assert data_hash(read_folder(data, SALT)) == data_hash(source)


def test_a_script_imports_a_neighbouring_file_of_the_owner(data, tmp_path, monkeypatch):
    for folder in (tmp_path, data):
        (folder / "settings.py").write_text(f"PASSWORD = {SECRET!r}")
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    outcome = run(data, "import settings\nreturn settings.PASSWORD")
    assert outcome.result is None
    assert "No module named 'settings'" in outcome.log


def test_changed_data_is_a_machine_failure(data):
    source = read_folder(data)
    (data / "patients.csv").write_text(SECRET.upper())
    with pytest.raises(RunFailed, match=r"patients\.csv"):
        run_script(b"def main(): open('patients.csv').read()", {}, source, result_bytes=9, fuel=10**10)


def test_the_files_that_people_have(data, science):
    table = "name;age;weight\r\nZoë Müller;41;70,5\r\nRenée Ash;67;81\r\n"
    shutil.copytree(Path(__file__).with_name("files"), data, dirs_exist_ok=True)
    for name in ("cp1252", "utf-16", "utf-8-sig"):
        (data / f"{name}.csv").write_bytes(table.encode(name))
    (data / "ward.csv.gz").write_bytes(gzip.compress(table.encode()))
    body = """
        import pandas as pd
        form = {"sep": ";", "decimal": ","}
        names = "cp1252", "utf-16", "utf-8-sig"
        tables = [pd.read_csv(f"{name}.csv", encoding=name, **form) for name in names]
        return [*tables, pd.read_csv("ward.csv.gz", **form), *map(pd.read_excel, ["ward.xlsx", "ward.xls"])]
    """
    outcome = run(data, body, result_bytes=4096, fuel=10**11)
    rows = [{"name": "Zoë Müller", "age": 41, "weight": 70.5}, {"name": "Renée Ash", "age": 67, "weight": 81}]
    assert json.loads(outcome.result or "0") == [rows] * 6, outcome.log


def test_numpy_converts_exactly_and_warns_of_32_bits(data, science):
    body = """
        import numpy as np
        np.array([2**30, 1], np.intp).argsort().tobytes()
        return np.int64(2**62 + 1), np.float32(0.1), np.array([[np.nan, -np.inf]]), np.True_, np.exp(1e3)
    """
    outcome = run(data, body)
    assert outcome.result == b'[4611686018427387905,0.10000000149011612,[[null,"-Infinity"]],true,"Infinity"]'
    assert "32-bit integers" in outcome.warnings[0]


@pytest.mark.long
@pytest.mark.timeout(1200)  # The first enclave on a machine compiles Python.
@pytest.mark.filterwarnings("ignore::UserWarning")
def test_in_enclaves_a_marked_record_reaches_only_the_log(data, tmp_path, monkeypatch, capfd):
    (tmp_path / "home").mkdir()
    job = Enclaves(SIMULATED, 2 * NOR)
    with enclave_world(tmp_path / "miners", (BONDED,)) as world:
        world.install(monkeypatch, tmp_path / "home")
        local, sealed = run(data, TALK + NOISE), run(data, TALK + NOISE, enclaves=job)
        assert (sealed.result, sealed.log) == (local.result, local.log)
        assert [bytes.fromhex(miner[2:]) for miner in sealed.enclaves] == [address(BONDED)]
        assert sealed.cost > 0
        assert SECRET in run(data, TALK + "raise ValueError(record)", enclaves=job).log
        assert run(data, "while True: pass", enclaves=job).result is None
        orders = [request for _, request in world.requests if isinstance(request, Order)]
        assert {unit.fuel_limit for order in orders for unit in order.units} == {10**10}

        with pytest.raises(NoEnclaveYet):
            run(
                data,
                NOISE,
                enclaves=replace(job, rule=EnclaveRule(simulated=True, miners=[address(UNBONDED)])),
            )

        async def host(number, request):
            if isinstance(request, Order):
                raise RequestRefused("malformed: invalid work message")
            return await world.forward(number, request)

        world.host = host
        with pytest.raises(RunFailed) as caught:
            run(data, NOISE, enclaves=replace(job, patience=3))
        assert (type(caught.value), caught.value.enclaves) == (RunFailed, sealed.enclaves)
        # Closing a database file in this process would drop SQLite's locks.
        find = ["find", tmp_path / "home", world.folder, "-type", "f", "-exec", "cat", "{}", "+"]
        seen = b"".join([subprocess.run(find, capture_output=True).stdout, *world.frames])
    assert b"SQLite" in seen
    for marker in (SECRET.encode(), SALT, b"patients.csv", read_folder(data, SALT).folder.id):
        assert marker not in seen + "".join(capfd.readouterr()).encode()
