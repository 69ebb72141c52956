"""A view's ``outputs`` and ``files`` in real jails."""

import os
import time
import warnings
from pathlib import Path

import pytest

from noria import FileNotWritten, NativeExecutor, ProgramFailed
from noria.client.files.delivery.backups import Backups
from noria.primitives.errors import InvalidOption
from tests.native.jails import require_jail
from tests.native.outputs.pipeline import compare

pytestmark = pytest.mark.long


def local(**options):
    require_jail()
    return NativeExecutor.local(1, memory="256 MiB", **options)


def run(executor, text, outputs, **options):
    future = executor.options(outputs=outputs, **options).submit_command(["sh", "-ec", text])
    future.result(120)
    return future


@pytest.mark.parametrize("mirror", [False, True])
def test_rules_leave_what_they_leave_in_a_plain_folder(tmp_path, mirror):
    with local(mirror=mirror) as executor, warnings.catch_warnings():
        warnings.simplefilter("error")
        compare(executor, tmp_path / "plain")


def test_undeclared_files_stay_in_the_jail_and_views_share_it():
    text = "echo 1 > {}; echo 2 > scratch; mkdir plots; touch plots/a; readlink /proc/self/ns/pid"
    with local(writes=["plots/"], output="rest") as executor, pytest.warns(FileNotWritten) as told:
        futures = [run(executor, text.format(name), [name]) for name in "ab"]
    assert [str(each.message).count("'plots/a' are discarded") for each in told] == [1]
    assert sorted(map(str, Path().rglob("*"))) == ["a", "b"]
    assert futures[0].result() == futures[1].result()
    assert b"scratch" not in futures[0]._known().output
    assert futures[1].files == {"b": b"1\n"}


def test_a_warm_jail_gives_each_call_its_own_bits_and_folders():
    Path("a").write_text("a")
    with local(files=["a"]) as executor:
        for _ in range(2):
            assert executor.submit_command(["find", ".", "-executable"]).result(120) == b".\n./a\n"
            assert run(executor, "find . -type f -executable; touch res/b", ["res/b"]).result() == b""


@pytest.mark.parametrize(
    ("output", "text", "reason"),
    [
        ("b", "true", "has not made its output 'b'"),
        ("sent", "true", "has left the sent file as it was"),
        ("b", "mkdir b", "a folder's name ends with /"),
        ("b/", "touch b", "is no folder"),
        ("b", "ln -s nothing b", "its link 'b' leads to no file"),
        ("b/", "mkdir b; ln -s /usr b/c", "its link 'b/c' leads to no file"),
        ("b/", "ln -s . b", "its link 'b' leads to no file"),
    ],
)
def test_an_unfit_output_fails_the_call_and_replaces_nothing(output, text, reason):
    Path("a").write_text("old")
    Path("sent").write_text("old")
    with local(files=["sent"]) as executor:
        view = executor.options(outputs=["a", output], keep_on_failure=["a"])
        future = view.submit_command(["sh", "-c", f"echo new > a; {text}"])
        with pytest.raises(ProgramFailed, match=reason):
            future.result(120)
    assert Path("a").read_text() == "old"
    assert (future.kept / "a").read_text() == "new\n"


@pytest.mark.filterwarnings("ignore::noria.FileNotWritten")
def test_a_link_to_what_stays_in_the_jail_returns_as_a_copy():
    Path("sent").write_text("old\n")
    with local(files=["sent"]) as executor:
        run(executor, "echo 1 > x; ln -s x a; echo new > sent; ln -s sent b; ln -s $PWD/a c", ["a", "b", "c"])
    assert [Path(name).is_symlink() for name in "abc"] == [False, False, True]
    assert [Path(name).read_text() for name in ("a", "b", "c", "sent")] == ["1\n", "new\n", "1\n", "old\n"]


def test_outputs_are_newer_than_the_inputs_and_keep_their_order():
    Path("in").write_text("1")
    later = time.time() + 1000
    os.utime("in", (later, later))
    with local(files=["in"]) as executor:
        text = "cp -p in c; mkdir d; ln -s in l; echo > b; sleep .05; echo > a"
        run(executor, text, ["a", "b", "c", "d/", "l"])
    assert all(os.lstat(name).st_mtime > later for name in "abcdl")
    assert Path("a").stat().st_mtime > Path("b").stat().st_mtime


def test_a_function_replaces_a_folder_whose_old_files_go_to_the_backups():
    def make(folder):
        folder.mkdir()
        (folder / "new.py").write_text("new")
        return bytes(3 << 20)

    Path("res/out").mkdir(parents=True)
    Path("res/out/.stale").write_text("mine")
    Path("res/out/stale").write_text("mine too")
    with local(files=["res"]) as executor:
        value = executor.options(outputs=["res/out/"]).submit(make, Path("res/out")).result(120)
        assert [path.name for path in Path("res/out").iterdir()] == ["new.py"]
    assert value == bytes(3 << 20)
    assert sorted(path.read_text() for path in Backups(Path.cwd()).kept.iterdir()) == ["mine", "mine too"]


def test_a_call_writes_to_the_absolute_path_of_an_output_that_exists():
    def append(path):
        with path.open("a") as file:
            file.write("x")

    path = Path("a").absolute()
    with local() as executor:
        for _ in range(2):
            executor.options(outputs=[path]).submit(append, path).result(120)
    assert path.read_text() == "xx"


def test_a_link_to_another_disk_is_followed(tmp_path):
    (tmp_path / "far/away").mkdir(parents=True)
    Path("res").symlink_to(tmp_path / "far/away")
    Path("in").write_text("1")
    with local(files=["in"]) as executor:
        run(executor, "ln -sr in res/l", ["res/l"])
    assert (tmp_path / "far/away/l").resolve() == Path("in").resolve()


def test_files_of_a_view_reach_only_its_calls_also_in_a_resumed_map():
    def read(_):
        return sorted(path.name for path in Path().iterdir())

    for name in "abc":
        Path(name).write_text(name)
    with local(files=["a"], resume="../run", allow=["FileNotSent"]) as executor, warnings.catch_warnings():
        warnings.simplefilter("ignore")
        view = executor.options(files=["b"])
        assert list(view.options(files=["c"]).map(read, [0])) == [["a", "b", "c"]]
        assert view.options(retries=0).submit(read, 0).result(120) == ["a", "b"]
        assert list(executor.map(read, [0])) == [["a"]]
        with pytest.raises(InvalidOption, match="does not work with resume"):
            executor.options(outputs=["d"])


def test_a_map_has_no_outputs_but_a_later_view_inherits_or_drops_them():
    with local() as executor:
        view = executor.options(outputs=["a"]).options(retries=0)
        with pytest.raises(InvalidOption, match="paths of one call"):
            view.map(abs, [1])
        assert list(view.options(outputs=[]).map(abs, [-1])) == [1]
