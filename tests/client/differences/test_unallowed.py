"""A call that would compute with something false fails, unless that is allowed. No right call does."""

import configparser
import glob
import os
import subprocess
import warnings
from pathlib import Path

import pytest

from noria import FileNotSent, LocalExecutor, NativeExecutor, SandboxWarning
from noria.client.resume import program
from tests.client.runtime import python_runtime
from tests.native.jails import require_jail

pytestmark = pytest.mark.long


@pytest.fixture(params=["sandbox", "jail", "view"])
def make(request, tmp_path, monkeypatch):
    """Return a function that makes an executor whose calls do not get the file ``../sales/north``."""
    for name in "sales", "study":
        (tmp_path / name).mkdir()
    (tmp_path / "sales/north").write_text("42")
    monkeypatch.chdir(tmp_path / "study")
    python_runtime() if request.param == "sandbox" else require_jail()
    if request.param == "view":
        request.getfixturevalue("project_view")

    def make(**options):
        # Each executor stands for another process.
        monkeypatch.setattr(program, "_RUNNING", {})
        if request.param == "sandbox":
            return LocalExecutor(1, **options)
        return NativeExecutor.local(1, memory="512 MiB", **options)

    make.tier = request.param
    return make


def total(folder):
    return sum(int(Path(file).read_text()) for file in glob.glob(f"{folder}/*"))  # noqa: PTH207


def price(amount):
    return amount * int(os.environ.get("RATE", "1")) if amount else 0


def test_each_call_that_misses_a_file_fails_and_saves_nothing(make):
    def save(folder):
        Path("out/sum").write_text(str(total(folder)))

    with make(writes=["out/"]) as executor:
        for _ in range(3):
            with pytest.raises(FileNotSent, match=r'sales.*files=.*allow=\["FileNotSent"\]'):
                executor.submit(save, "../sales").result()
        assert not Path("out/sum").exists()
        assert executor.submit(total, "../nowhere").result() == 0
    with make(files=["../sales"]) as executor:
        assert executor.submit(total, "../sales").result() == 42
    with make(allow=[FileNotSent]) as executor:
        assert executor.submit(total, "../sales").result() == 0


@pytest.mark.parametrize("options", [{"writes": ["out"]}, {"output": "out"}])
def test_a_call_may_look_for_its_own_earlier_result(make, options):
    Path("out").mkdir()
    Path("out/done").touch()
    with make(**options) as executor, warnings.catch_warnings(action="ignore"):
        assert executor.submit(os.path.exists, "out/done").result() == (make.tier == "view")
        with pytest.raises(FileNotSent, match="sales"):
            executor.submit(lambda: Path("out/done").exists() + total("../sales")).result()


def test_only_a_call_that_reads_a_variable_of_this_process_fails(make, monkeypatch):
    with make() as executor:
        assert executor.submit(price, 100).result() == 100
        assert executor.submit(lambda: dict(os.environ).get("RATE")).result() is None
        monkeypatch.setenv("RATE", "3")
        for function in price, price, lambda _: dict(os.environ).get("RATE"):
            with pytest.raises(SandboxWarning, match="env="):
                executor.submit(function, 100).result()
        # Calls that wait together may share a unit.
        futures = [executor.submit(price, number % 5 == 4) for number in range(20)]
        assert [future.exception() is None for future in futures] == [True, True, True, True, False] * 4
        with pytest.raises(SandboxWarning, match="RATE"):
            list(executor.map(price, [0] * 50 + [100] + [0] * 50))
    with make(env={"RATE": "3"}) as executor:
        assert executor.submit(price, 100).result() == 300
    with make(allow=["SandboxWarning"]) as executor:
        assert executor.submit(price, 100).result() == 100


def test_a_variable_counts_as_it_was_when_the_call_was_submitted(make, monkeypatch):
    with make() as executor:
        before = executor.map(price, [100] * 20, chunksize=1, buffersize=1)
        monkeypatch.setenv("RATE", "3")
        assert list(before) == [100] * 20
        during = executor.map(price, [0] * 20 + [100], chunksize=1, buffersize=1)
        monkeypatch.delenv("RATE")
        with pytest.raises(SandboxWarning, match="RATE"):
            list(during)


@pytest.mark.parametrize("make", ["jail"], indirect=True)
def test_a_call_fails_if_its_shell_reads_a_variable_of_this_process(make, monkeypatch):
    def shell(command):
        return subprocess.check_output(command, shell=type(command) is str, text=True).strip()

    monkeypatch.setenv("RATE", "3")
    with make() as executor:
        for command in "echo $RATE", "echo \"'${RATE:-1}'\"", "RATE=${RATE:-1}", ["sh", "-c", "echo $RATE"]:
            with pytest.raises(SandboxWarning, match=r"RATE.*env="):
                executor.submit(shell, command).result()
        assert "RATE" in str(executor.submit(lambda: os.system("echo $RATE")).exception())
        right = "echo '$RATE' \\$RATE", "RATE=2; echo $RATE", "echo $NOWHERE", ["echo", "$RATE"]
        assert list(executor.map(shell, right)) == ["$RATE $RATE", "2", "", "$RATE"]
    with make(env={"RATE": "3"}) as executor:
        assert executor.submit(shell, "echo $RATE").result() == "3"


def test_a_call_that_misses_its_settings_in_the_home_folder_fails(make, monkeypatch):
    def read(name):
        return configparser.ConfigParser().read(Path.home() / name)

    with make() as executor:
        assert executor.submit(read, "lab.ini").result() == []
        monkeypatch.setenv("HOME", str(Path("../sales").resolve()))
        with pytest.raises(FileNotSent, match="north"):
            executor.submit(read, "north").result()
        assert executor.submit(Path.read_text, Path.home() / "north").result() == "42"
        assert executor.submit(read, "lab.ini").result() == []


@pytest.mark.parametrize("make", ["sandbox"], indirect=True)
def test_an_append_gets_the_whole_recipe_at_once(make, capsys):
    def add(row):
        with Path("rows").open("a") as file:
            file.write(row)

    with make() as executor:
        executor.submit(add, "a").result()
        assert "create it first, and name it in both files= and writes=" in capsys.readouterr().err
        Path("rows").write_text("0")
        with pytest.raises(FileNotSent, match="both files= and writes="):
            executor.submit(add, "a").result()
    with make(files=["rows"], writes=["rows"]) as executor:
        list(executor.map(add, "abc"))
    assert sorted(Path("rows").read_text()) == list("0abc")


@pytest.mark.parametrize("make", ["view"], indirect=True)
def test_a_write_outside_the_project_names_the_option(make, tmp_path):
    def save(name):
        (tmp_path / name).write_text("1")

    with make() as executor, warnings.catch_warnings(action="ignore"):
        for name, words in ("sum", "subfolder, and name that"), ("sales/sum", "name it or its folder"):
            assert f"{words} in writes=" in executor.submit(save, name).exception().__notes__[-1]
    with make(writes=[tmp_path / "sales", f"{tmp_path}/new/"]) as executor:
        for name in "sales/sum", "new/sum":
            executor.submit(save, name).result()
            assert (tmp_path / name).read_text() == "1"


def test_what_the_initializer_has_missed_fails_every_call(make, monkeypatch):
    monkeypatch.setenv("RATE", "3")
    for initializer, argument, error in (price, 1, SandboxWarning), (total, "../sales", FileNotSent):
        with make(initializer=initializer, initargs=(argument,)) as executor:
            assert [type(executor.submit(abs, 1).exception()) for _ in range(3)] == [error] * 3


@pytest.mark.filterwarnings("ignore::noria.RepeatedRandomNumbers")
def test_a_resumed_run_reuses_no_result_that_would_now_fail(make, monkeypatch):
    def run(function, argument, **options):
        with make(resume="run", **options) as executor:
            future = executor.submit(function, argument)
            return type(future.exception()) if future.exception() else future.is_reused

    monkeypatch.setenv("RATE", "3")
    for function, argument, error in (total, "../sales", FileNotSent), (price, 1, SandboxWarning):
        assert [run(function, argument, allow=[error]) for _ in range(2)] == [False, True]
        assert run(function, argument) is error
    assert [run(total, "../later") for _ in range(2)] == [False, True]
    Path("../sales").rename("../later")
    assert run(total, "../later") is FileNotSent
