"""What a second run reuses, in this machine's sandbox and in its jail."""

import random
import re
import sqlite3
import subprocess
import sys
import threading
from concurrent.futures import as_completed, wait
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import joblib
import pytest

import noria.joblib
from noria import LocalExecutor, NativeExecutor, Remote, ResumeError, RunChanged
from noria.client.resume.folder import open_folder
from noria.primitives.errors import InvalidOption
from noria.work.guest.kinds import UnencodableValue
from tests.native.jails import require_jail

pytestmark = pytest.mark.long

SCALE = 2
sandbox = partial(LocalExecutor, 1, resume="run")


def native(**options):
    require_jail()
    return NativeExecutor.local(1, **{"resume": "run"} | options)


both = pytest.mark.parametrize("make", [sandbox, native], ids=["sandbox", "native"])


@pytest.fixture
def counts(capsys):
    """Return how many results the executors have reused and saved since the last call."""

    def read():
        text = capsys.readouterr().err
        return tuple(sum(map(int, re.findall(rf"{word} (\d+) result", text))) for word in ("reused", "saved"))

    return read


@pytest.fixture
def set_scale(monkeypatch):
    return partial(monkeypatch.setitem, globals(), "SCALE")


def scaled(x):
    print("scaling")
    return x * SCALE


def draw(_):
    return random.random()


def write(name):
    Path(name).write_text(str(SCALE))


@dataclass
class Metres:
    value: int


@dataclass
class Feet:
    value: int


class Table(dict):
    def __init__(self):
        super().__init__(a=1)
        self.numbers = lambda: 4

    def doubled(self):
        return 2 * self["a"]


def grown(length):
    return type(length)(length.value + 1)


@both
def test_calls_are_reused_however_they_are_grouped_and_ordered(make, counts):
    with make() as executor:
        first = executor.submit(scaled, 9)
        assert list(executor.map(scaled, range(6), chunksize=4)) == [0, 2, 4, 6, 8, 10]
    assert counts() == (0, 7)
    with make() as executor:
        again = executor.submit(scaled, 9)
        assert executor.submit(scaled, 2).result() == 4
        assert list(executor.map(scaled, [5, 7, 0], chunksize=3)) == [10, 14, 0]
        assert list(executor.map(scaled, iter([4, 8, 3, 1]), buffersize=2)) == [8, 16, 6, 2]
    assert counts() == (7, 2)
    assert (first.is_reused, again.is_reused, again.cost) == (False, True, 0)
    assert (again.result(), again.log, again.fuel) == (18, "scaling\n", first.fuel)
    assert again.receipt.unit_id == first.receipt.unit_id
    assert wait([first, again]).done == set(as_completed([first, again])) == {first, again}
    assert (again.cancel(), again.stop(), again.exception()) == (False, False, None)
    assert "scaled(9)" in again._repr_html_()


@both
def test_an_interrupted_run_draws_the_independent_numbers_of_a_whole_one(make):
    with make(seed=1, resume="whole") as executor:
        whole = list(executor.map(draw, [0] * 4, chunksize=4))
    with make(seed=1) as executor:
        executor.submit(draw, 0)
    with make(seed=1) as executor:
        assert [*executor.map(draw, [0] * 3), executor.submit(draw, 0).result()] == whole
    assert len(set(whole)) == 4


def test_two_folders_without_a_seed_get_different_numbers():
    with sandbox() as one, sandbox(resume="other") as other:
        assert one.submit(draw, 0).result() != other.submit(draw, 0).result()


@both
def test_a_change_is_named_before_anything_runs_and_the_user_decides(make, counts, set_scale):
    def run(items, **options):
        with make(**options) as executor:
            return list(executor.map(scaled, items))

    assert run([1]) == [2]
    set_scale(3)
    with pytest.raises(RunChanged, match=r"calls of scaled from before a change to the global .*SCALE"):
        run([5])
    assert counts() == (0, 1)
    assert run([1, 2], changed="keep") == [2, 6]
    with pytest.raises(RunChanged):
        run([7, 1])
    assert counts() == (1, 1)
    assert run([1, 2], changed="rerun") == run([1, 2]) == [3, 6]
    set_scale(2)
    assert run([1]) == [2]
    assert counts() == (4, 1)


def test_closures_of_one_name_keep_their_own_results(counts):
    def adder(n):
        return lambda x: x + n

    for numbers in ([1], [1, 2], [1, 2]):
        with sandbox() as executor:
            assert [executor.submit(adder(n), 0).result() for n in numbers] == numbers
    assert counts() == (3, 2)
    with sandbox() as executor:
        for _ in range(3):
            with pytest.raises(RunChanged):
                executor.submit(adder(3), 0)
    with sandbox(changed="keep") as executor, pytest.raises(RunChanged, match="could mix them up"):
        executor.submit(adder(2), 0)


def test_a_view_shares_the_folder_and_only_its_environment_is_a_change(counts):
    with native() as executor:
        list(executor.map(scaled, [1, 2, 3]))
    with native() as executor:
        with executor.options(time_limit="5m") as view:
            assert (view.submit(scaled, 1).result(), list(view.map(scaled, [2, 4]))) == (2, [4, 8])
        with pytest.raises(RunChanged, match="env"):
            executor.options(env={"MODE": "fast"}).submit(scaled, 3)
    assert counts() == (2, 4)


@both
def test_an_exception_runs_again_and_its_function_may_be_corrected(make, counts, set_scale):
    set_scale(None)
    for _ in range(2):
        with make() as executor:
            future = executor.submit(scaled, 1)
        assert (type(future.exception()), future.is_reused) == (TypeError, False)
    set_scale(2)
    with make() as executor:
        results = executor.map(scaled, [1, threading.Lock()], chunksize=1)
        assert next(results) == 2
        with pytest.raises(UnencodableValue):
            next(results)
    assert counts() == (0, 1)


@both
def test_a_dependant_runs_again_only_if_its_input_differs(make, counts, set_scale):
    def run():
        with make(changed="rerun") as executor:
            futures = [executor.submit(scaled, x) for x in (0, 1)]
            last = [executor.submit(lambda x, kind: kind(x), future, Feet) for future in futures]
        return [(future.result(), future.is_reused) for future in last]

    assert run() == [(Feet(0), False), (Feet(2), False)]
    assert run() == [(Feet(0), True), (Feet(2), True)]
    set_scale(3)
    assert run() == [(Feet(0), True), (Feet(3), False)]


@both
def test_objects_keep_their_classes_when_these_get_other_numbers(make, counts):
    with make() as executor:
        list(executor.map(grown, [Metres(1), Feet(5)], chunksize=2))
        table = executor.submit(Table).result()
        executor.submit(len, table)
    with make() as executor:
        table = executor.submit(Table).result()
        assert executor.submit(len, table).result() == 1
        assert list(executor.map(grown, [Feet(5), Metres(1)])) == [Feet(6), Metres(2)]
    assert counts() == (4, 4)
    assert isinstance(table, Remote)
    assert (type(table.load()), table.doubled()) == (Table, 2)


@both
def test_classes_of_one_name_are_never_confused(make):
    def unit(factor):
        @dataclass
        class Length:
            value: int
            metres = factor

        return Length

    items = [unit(1)(10), unit(1000)(20)]
    for chosen in (items, items[::-1], items[1:]):
        with make() as executor:
            assert list(executor.map(grown, chosen, chunksize=2)) == list(map(grown, chosen))


class Uncopied(list):
    def __del__(self):
        pass


def test_an_item_without_a_copy_that_changes_after_its_map_began_is_not_saved(capsys):
    items = [Uncopied([n]) for n in range(6)]
    with sandbox() as executor:
        executor.submit(sum, range(10**6))
        results = executor.map(sum, items)
        items[5][0] = 99
        assert list(results)[5] == 99
    assert "1 result could not be saved" in capsys.readouterr().err
    with sandbox() as executor:
        assert executor.submit(sum, Uncopied([5])).result() == 5


@both
def test_input_files_are_in_the_key_and_the_folder_stays_here(make):
    def look():
        return {str(path): path.read_text() for path in Path().glob("[dr]*/**/*") if path.is_file()}

    Path("data").mkdir()
    for text, is_reused in [("a", False), ("a", True), ("b", False)]:
        Path("data/x").write_text(text)
        with make(files=["."]) as executor:
            future = executor.submit(look)
        assert (future.result(), future.is_reused) == ({"data/x": text}, is_reused)


@both
def test_deleted_files_return_and_no_file_is_overwritten(make, set_scale):
    def run(**options):
        with make(output="out", **options) as executor:
            return executor.submit(write, "a")

    run()
    assert (run().is_reused, dict(run().files)) == (True, {"a": b"2"})
    Path("out/a").unlink()
    assert (run().is_reused, Path("out/a").read_text()) == (make is sandbox, "2")
    set_scale(3)
    run(changed="rerun").result()
    assert [path.read_text() for path in Path("out").iterdir()] == ["3"]
    assert [path.read_text() for path in Path().glob("*/.noria-resume/superseded/*/*")] == ["2"]
    Path("out/a").write_text("edited")
    assert type(run().exception()) is FileExistsError
    set_scale(4)
    assert type(run(changed="rerun").exception()) is FileExistsError
    assert Path("out/a").read_text() == "edited"


def test_a_command_is_reused_with_its_files():
    def run(**options):
        with native(**options) as executor:
            return executor.submit_command(["sh", "-c", "date +%N | tee now"])

    run()
    first = run(output="out")
    again = run(output="out")
    assert (first.is_reused, again.is_reused) == (False, True)
    assert again.result() == first.result() == again.paths["now"].read_bytes()
    with pytest.raises(RunChanged, match="env"):
        run(env={"MODE": "fast"})


def test_a_checkpoint_goes_to_a_changed_function_only_on_request(set_scale):
    def train():
        with Path("state").open("a") as file:
            file.write(str(SCALE))
        return Path("state").read_text()[2], Path("state").read_text()

    def run(**options):
        with native(checkpoint="state", **options) as executor:
            return executor.submit(train)

    run()
    set_scale(3)
    with pytest.raises(RunChanged):
        run()
    assert run(changed="rerun").checkpoint.read_text() == "3"
    assert run().checkpoint.read_text() == "33"
    set_scale(4)
    assert run(changed="keep").result() == ("4", "334")
    assert run(changed="keep").is_reused
    assert not run(changed="rerun").is_reused


def test_undoing_a_change_does_not_inherit_the_other_version_s_checkpoint(set_scale):
    def train():
        with Path("state").open("a") as file:
            file.write(str(SCALE))
        raise ValueError

    def run(scale, **options):
        set_scale(scale)
        with native(checkpoint="state", **options) as executor:
            future = executor.submit(train)
        return future.checkpoint.read_text()

    assert run(3) == "3"
    assert run(4, changed="keep") == "34"
    with pytest.raises(RunChanged, match="between two attempts"):
        run(3)
    assert run(3, changed="keep") == "343"
    assert run(3, changed="rerun") == "3"
    assert run(3) == "33"
    assert run(4, changed="keep") == "334"


@both
@pytest.mark.usefixtures("one_run")
def test_a_loop_of_executors_draws_new_samples_which_its_next_run_reuses(make, counts, monkeypatch):
    def run(**options):
        with make(**options) as executor:
            return executor.submit(draw, 1).result()

    shell = SimpleNamespace(execution_count=1)
    monkeypatch.setattr("noria.client.resume.program.builtins", SimpleNamespace(get_ipython=lambda: shell))
    samples = [run(), run()]
    assert (len(set(samples)), counts()) == (2, (0, 2))
    shell.execution_count = 2
    assert ([run(), run()], counts()) == (samples, (2, 0))
    assert run(seed=1, resume="seeded") == run(seed=1, resume="seeded")


@pytest.mark.usefixtures("one_run")
def test_a_script_pays_once_for_a_call_that_cannot_draw_or_that_it_tries_again(counts):
    for _ in range(2):
        with sandbox() as executor:
            executor.submit(scaled, 1).result()
        with suppress(ZeroDivisionError), sandbox() as executor:
            executor.submit(draw, 1).result() / 0
    assert counts() == (2, 2)


def test_a_cell_runs_again_while_its_earlier_executor_is_open():
    with sandbox() as earlier:
        earlier.submit(scaled, 1).result()
        with sandbox() as executor:
            assert executor.submit(scaled, 1).is_reused
        assert not earlier.submit(scaled, 1).is_reused


@pytest.mark.parametrize(
    "damage", ["results set finished = substr(finished, 2)", "calls set position = 1 - position"]
)
def test_a_damaged_record_runs_again(damage, capsys):
    for _ in range(2):
        with sandbox() as executor:
            assert list(executor.map(scaled, [1, 2], chunksize=2)) == [2, 4]
        with closing(sqlite3.connect("run/.noria-resume/results")) as database, database:
            database.execute(f"update {damage}")
    assert "2 results ran again because of damage" in capsys.readouterr().err


def test_a_result_waits_for_room_on_the_disk_for_a_limited_time(monkeypatch):
    is_full = threading.Event()
    monkeypatch.setattr("noria.client.resume.tables.warn", lambda *_, **__: is_full.set())
    monkeypatch.setattr("noria.client.resume.tables.RETRY_SECONDS", 0.01)
    with sandbox() as executor, closing(open_folder("run")) as folder:
        folder.database.query("pragma max_page_count = 1")
        future = executor.submit(bytes, 100_000)
        assert is_full.wait(60)
        assert not future.done()
        folder.database.query("pragma max_page_count = 100")
        assert len(future.result()) == 100_000
        monkeypatch.setattr("noria.client.resume.tables.FULL_SECONDS", 0)
        with pytest.raises(ResumeError, match="free some space"):
            executor.submit(bytes, 900_000).result()
    with sandbox() as executor:
        assert executor.submit(bytes, 100_000).is_reused


SCRIPT = """
import os, sys, noria
def square(x):
    return x * x
with noria.LocalExecutor(1, resume="run") as executor:
    for value in executor.map(square, range(6)):
        print(value, flush=True)
        if str(value) in sys.argv:
            os.kill(os.getpid(), 9)
"""


def test_a_killed_script_keeps_every_result_that_it_has_seen():
    Path("script.py").write_text(SCRIPT)
    run = partial(subprocess.run, capture_output=True, text=True, timeout=120)
    assert run([sys.executable, "script.py", "9"]).returncode == -9
    Path("script.py").write_text(f"# A comment is no change.\n{SCRIPT}")
    second = run([sys.executable, "script.py"])
    assert second.stdout.split() == ["0", "1", "4", "9", "16", "25"]
    assert re.search(r"reused [4-6] results from 'run'", second.stderr)


@pytest.mark.parametrize(
    "options",
    [
        *[{"resume": True}, {"resume": ""}, {"changed": "yes"}, {"resume": None, "changed": "keep"}],
        {"files": ["."], "output": "out"},
    ],
)
def test_a_wrong_option_is_refused_before_the_folder_exists(options):
    with pytest.raises(InvalidOption, match=r"^(resume|changed) "):
        sandbox(**options)
    assert not Path("run").exists()


def test_what_cannot_resume_is_refused():
    import dask

    with sandbox() as executor:
        with pytest.raises(InvalidOption, match="Dask"):
            dask.delayed(abs)(1).compute(scheduler=executor)
        with pytest.raises(InvalidOption, match="submit_prompt"):
            executor.submit_prompt("any", "Hello")
        for settings in ({"executor": executor}, {"local": True, "resume": "other"}):
            with (
                pytest.raises(noria.Error, match=r"joblib.* groups its tasks"),
                joblib.parallel_config(backend="noria", **settings),
            ):
                joblib.Parallel()([joblib.delayed(abs)(1)])


def test_a_function_that_may_be_renamed_is_announced(capsys, monkeypatch):
    def notices(*functions):
        monkeypatch.setattr("noria.client.resume.program._RUNNING", {})
        with sandbox() as executor:
            for function in functions:
                executor.submit(function, 1).result()
        return re.findall(r"all calls of (\S+) will run", capsys.readouterr().err)

    assert notices(scaled) == []
    assert notices(scaled, abs) == []
    assert len(notices(draw, str)) == 1
