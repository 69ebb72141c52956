"""Names that differ only in case or Unicode form are never lost or merged silently.

``NORIA_FOLDING_DISK`` names a folder on a real disk that ignores case, to use in place of the stand-in.
"""

import os
import shutil
import tempfile
import unicodedata
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from noria import CannotTravel, FileNotSent, LocalExecutor, NativeExecutor
from noria.batch.folder import UnitFolder
from noria.batch.map import ScriptMap, run_map
from noria.batch.tasks import plan_tasks
from noria.batch.units import UnitLimits
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.output import OutputFolder
from noria.client.files.report import FileReport
from noria.client.files.unit_files import UnitFiles
from noria.datasets.listing import DataError, Listing
from noria.primitives.errors import BadArgument, OperationError
from noria.work.runtimes import catalogue
from tests.client.files.folding import fold_below
from tests.native.jails import require_jail

REAL = os.environ.get("NORIA_FOLDING_DISK")
UNIT = bytes(range(32))
SUFFIX = ".0001020304050607"
NFC = "\u00e9"
NFD = "e\u0301"
NAMES = st.sampled_from(["ab", "Ab", "aB", "AB", NFC, NFD, "\u00c9", "c"])
PATHS = st.lists(NAMES, min_size=1, max_size=3).map("/".join)
RESULTS = st.dictionaries(PATHS, st.sampled_from([b"1", b"2"]), min_size=1, max_size=5).filter(
    lambda files: not any(other.startswith(f"{name}/") for name in files for other in files)
)


@pytest.fixture
def disk(project, monkeypatch):
    """The current folder, on a disk that ignores case."""
    if not REAL:
        fold_below(project.parent, monkeypatch)
        yield project
        return
    with tempfile.TemporaryDirectory(dir=REAL) as folder:
        monkeypatch.chdir(shutil.copytree(project, Path(folder, "project"), copy_function=shutil.copyfile))
        yield Path.cwd()


@pytest.fixture
def ignores_form(disk):
    if not Path(f"data/b {NFD}.txt").exists():
        pytest.skip("this disk heeds Unicode form")


def saved(folder="results"):
    paths = (Path(top, name) for top, _, names in os.walk(folder) for name in names)
    return {str(path.relative_to(folder)): path.read_bytes() for path in paths}


def unsuffixed(path):
    return "/".join(name.partition(".")[0] for name in path.split("/"))


@pytest.mark.long
@settings(max_examples=40, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(results=st.lists(RESULTS, min_size=1, max_size=3))
def test_each_file_keeps_its_spelling_or_the_call_says_so(disk, results):
    folder = OutputFolder(tempfile.mkdtemp(dir=disk))
    for number, files in enumerate(results):
        before = saved(folder.path)
        is_told = False
        try:
            folder.write(files, bytes([number]) * 32)
        except FileExistsError as error:
            is_told = "saved as" in str(error)
        after = saved(folder.path)
        assert before.items() <= after.items()
        assert files.items() <= {(unsuffixed(name), data) for name, data in after.items()}
        assert is_told != (files.items() <= after.items())
        with suppress(FileExistsError):
            OutputFolder(folder.path).write(files, bytes([number]) * 32)
        assert saved(folder.path) == after


@pytest.mark.parametrize(
    ("first", "second", "aside"),
    [("A", "a", f"a{SUFFIX}"), ("Data/a", "data/b", f"data{SUFFIX}/b"), ("A", "a/b", f"a{SUFFIX}/b")],
)
def test_a_second_spelling_is_saved_beside_the_first(disk, first, second, aside):
    with pytest.raises(FileExistsError, match=f"ignores case.*saved as .*{aside}"):
        OutputFolder("results").write({first: b"equal", second: b"equal"}, UNIT)
    assert saved() == {first: b"equal", aside: b"equal"}


def test_a_disk_that_heeds_case_keeps_all_names():
    files = {"A": b"1", "a": b"1", "Data/a": b"2", "data/b": b"3", NFC: b"4", NFD: b"4"}
    for _ in range(2):
        OutputFolder("results").write(files, UNIT)
    assert saved() == files
    Path("Data").mkdir()
    Path("Data/a.txt").touch()
    assert len(ExecutorFiles(["data", "Data"]).call(None)[2].source.folder.entries) == 4


def test_a_disk_that_changes_the_form_takes_a_result_again(project, monkeypatch):
    fold_below(project, monkeypatch, partial(unicodedata.normalize, "NFD"))
    for _ in range(2):
        OutputFolder("results").write({f"{NFC}/a": b"1", f"{NFC}/{NFC}": b"2"}, UNIT)
    assert saved() == {f"{NFD}/a": b"1", f"{NFD}/{NFD}": b"2"}


def test_no_spelling_passes_the_guards(disk, monkeypatch):
    monkeypatch.syspath_prepend(disk / "data")
    with pytest.raises(ValueError, match=r"sys\.path"):
        OutputFolder("DATA")
    with pytest.raises(CannotTravel, match="current folder"):
        ExecutorFiles().call(None, [Path("../PROJECT")])
    with pytest.raises(BadArgument, match="part of --files"):
        UnitFolder(["data"], Path("DATA/results"))


def test_a_command_keeps_its_output_and_misses_a_respelled_file(disk):
    folder = UnitFolder(["data"], Path("results"), Path("Results/out.json"))
    folder.save(UnitFiles(returned={"OUT.json": b"1", "a": b"2"}), UNIT)
    assert saved() == {"OUT.json.returned": b"1", "a": b"2"}
    assert not folder.lacks(["OUT.json", "a"])
    assert folder.lacks(["A"])


def test_outputs_of_programs_overwrite_nothing(disk):
    Path("A.txt").touch()
    with pytest.raises(BadArgument, match=r"several outputs.*ignores case"):
        plan_tasks(["A.txt", "data/a.txt"], None, Path("results"))
    Path("data/a.txt.out").touch()
    with pytest.raises(BadArgument, match="is an input"):
        plan_tasks(["A.txt", "data/a.txt.out"], None, Path("DATA"))


def test_a_sample_does_not_merge(disk):
    listing = Listing("set", UNIT, bytes(20), UNIT, UNIT, 1, {"X/a.csv": b"1", "x/b.csv": b"2"})
    with pytest.raises(DataError, match="ignores case"):
        listing.write_sample(disk)


@pytest.mark.parametrize(
    ("files", "paths"),
    [
        (["data", "DATA"], []),
        (["data", "data/A.txt"], []),
        (["data"], ["Data/a.txt"]),
        ([], ["data", "data/A.TXT"]),
    ],
)
def test_one_file_does_not_travel_twice(disk, files, paths):
    with pytest.raises(CannotTravel, match=r"ignores case.*would get both"):
        ExecutorFiles(files).call(None, list(map(Path, paths)))


def probes(name):
    return Path(name).exists()


def lists(name):
    return list(Path(name).parent.glob("*.txt"))


@pytest.mark.long
def test_a_spelling_that_works_only_here_gets_its_cause(executor):
    with executor(files=["data"]) as made:
        for function in probes, lists:
            assert made.submit(function, "data/a.txt").result()
            with pytest.raises(FileNotSent, match=r"ignores case, and takes 'DATA/a\.txt' for 'data/a\.txt'"):
                made.submit(function, "DATA/a.txt").result()


def test_the_warning_shows_the_unicode_form(ignores_form):
    unit = ExecutorFiles(["data"], keeps_tmp=True).call(None)[2]
    unit.report = FileReport([f"data/b {NFD}.txt"])
    with pytest.warns(FileNotSent, match=r"Unicode form.*e\\u0301.*\\xe9"):
        unit.hand_over({}, UNIT)


@pytest.fixture(params=["sandbox", "native"])
def executor(request, disk):
    if request.param == "sandbox":
        return partial(LocalExecutor, 1)
    require_jail()
    return partial(NativeExecutor.local, 1)


@pytest.mark.long
def test_a_name_that_the_call_computes_fails_with_the_cause(executor):
    def computes(name):
        return Path(bytes.fromhex(name).decode()).read_text()

    with executor(files=["data"]) as made, pytest.raises(FileNotFoundError) as caught:
        made.submit(computes, b"data/A.txt".hex()).result()
    assert "takes 'data/A.txt' for 'data/a.txt'" in "".join(caught.value.__notes__)


@pytest.mark.long
def test_resume_takes_no_other_spelling_for_a_result(disk):
    def write(name):
        Path(name).write_text("equal")

    def run(name):
        with NativeExecutor.local(1, resume=disk.parent / "run", output="results") as made:
            made.submit(write, name).result()

    require_jail()
    run("a")
    Path("results/a").unlink()
    Path("results/A").write_text("equal")
    with pytest.raises(FileExistsError, match="ignores case"):
        run("a")
    assert sorted(map(unsuffixed, saved())) == ["A", "a"]


@pytest.mark.long
def test_an_earlier_spelling_makes_way_for_a_changed_call(disk):
    def run(name):
        def write():
            Path(name).write_text(name)

        with NativeExecutor.local(1, resume=disk.parent / "run", output="results", changed="rerun") as made:
            made.submit(write).result()

    require_jail()
    run("A")
    run("a")
    assert saved()["a"] == b"a"
    assert saved() == {"a": b"a"}
    assert [path.read_bytes() for path in disk.parent.glob("run/.noria-resume/superseded/*/A")] == [b"A"]


@pytest.mark.long
def test_a_command_fails_a_script_that_misspells_its_file(disk, capsys):
    script = Path("main.py")
    script.write_text("import os\ndef main():\n    return os.path.exists('data/A.txt')\n")
    with pytest.raises(OperationError, match="1 of 1 lines failed"):
        run_map(
            ScriptMap(script, None, print), UnitFolder(["data"], script=script), UnitLimits(10**10, 200), 1
        )
    assert "ignores case" in capsys.readouterr().out


def test_finders_files_change_no_hash(project, monkeypatch):
    before = ExecutorFiles(["data"]).call(None)[2].source.folder.id
    for name in ("data/.DS_Store", "data/empty/.DS_Store", "data/._a.txt", "data/._a.py", "data/a.py"):
        Path(name).write_text("x")
    monkeypatch.setattr(catalogue, "files", lambda _: project)
    assert list(catalogue.guest_sources.__wrapped__("data")) == ["a.py"]
    Path("data/a.py").unlink()
    assert ExecutorFiles(["data"]).call(None)[2].source.folder.id == before
