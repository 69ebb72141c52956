"""A sent file opens under its absolute name, or the message says why it does not."""

# ruff: noqa: PTH109, PTH110, PTH207

import glob
import os
import sys
from importlib import metadata
from pathlib import Path
from types import SimpleNamespace

import pytest

from noria import FileNotSent, NativeExecutor
from noria.client.files.inputs.absolute_names import CurrentFolder
from noria.jail.machine import Machine
from noria.jail.mounts.view import View
from noria.jail.protocol.hints import JailHints
from tests.cli.command import noria
from tests.native.jails import require_jail

pytestmark = pytest.mark.filterwarnings("error::noria.FileNotSent", "error::noria.FileNotWritten")


def read(name):
    return Path(name).read_text()


def load(name):
    os.environ["LOADED"] = read(name)


def test_any_holder_of_the_name_reaches_the_file(tier, project):
    settings = SimpleNamespace(data=project / "data")
    root = str(project)
    with tier(files=["data"], writes=["plots"]) as made:
        assert made.submit(lambda: read(settings.data / "a.txt")).result() == "one"
        assert list(made.map(read, [f"{root}/data/a.txt"])) == ["one"]
        found = made.submit(lambda: glob.glob(f"{root}/**/a.txt", recursive=True)).result()
        assert found == [f"{root}/data/a.txt"]
        made.submit(lambda: Path(f"{root}/plots/a").write_text("drawn")).result()
        [note] = made.submit(read, f"{root}/data/typo").exception().__notes__
    assert read("plots/a") == "drawn"
    assert "not on your machine either" in note


@pytest.mark.soak
def test_an_initializer_reaches_the_file(tier, project):
    with tier(files=["data"], initializer=load, initargs=[f"{project}/data/a.txt"]) as made:
        assert made.submit(lambda: os.environ["LOADED"]).result() == "one"


def test_a_folder_outside_the_scratch_space_is_linked_too(tier, monkeypatch):
    elsewhere = CurrentFolder(Path("/home/ada/study"))
    monkeypatch.setattr("noria.client.files.executor_files.CurrentFolder", lambda _: elsewhere)
    with tier(files=["data"]) as made:
        assert made.submit(read, "/home/ada/study/data/a.txt").result() == "one"


@pytest.mark.filterwarnings("ignore::noria.FileNotSent")
def test_a_name_that_the_input_lacks_stays_private_and_the_advice_works(tier, project):
    Path("data/list").write_text(f"{project}/data/a.txt"[::-1])
    with tier(files=["data"]) as made:
        [note] = made.submit(lambda: read(read("data/list")[::-1])).exception().__notes__
    assert "'data/a.txt' was sent" in note
    assert "files=" not in note
    with tier(files=["data"], env={"PROJECT": os.getcwd()}) as made:
        assert made.submit(lambda: read(read("data/list")[::-1])).result() == "one"


@pytest.mark.long
def test_compiled_code_follows_the_link_and_a_jail_without_it_fails_the_call(project, monkeypatch):
    require_jail()
    name = f"{project}/data/a.txt"
    variables = []
    start = Machine.start

    def record(machine, owner, call, *rest, **named):
        variables.append(call.env)
        return start(machine, owner, call, *rest, **named)

    monkeypatch.setattr(Machine, "start", record)
    with NativeExecutor.local(1, files=["data"]) as made:
        assert made.submit_command(["cat", name]).result() == b"one"
        # A released miner overlooks the hints.
        monkeypatch.setattr("noria.jail.machine.hints_in", lambda _: JailHints())
        with pytest.raises(FileNotSent, match="which was sent"):
            made.submit(lambda: os.path.exists(name)).result()
    assert variables == [(), ()], "a miner of release 0.3.0 refuses a header with variables"


def test_a_client_gets_no_link_in_or_above_a_mount():
    require_jail()
    view = View([], [], [])
    usual = view.options(Path("jail"), None, [], 1, 1)
    taken = ["/", "/tmp", "/usr/a", "/lib/a", "/proc/a", "/etc/a", "/.noria/a", "/job/a", sys.base_prefix]
    for name in (*taken, "a", "//usr", "/a/../usr", "/a/.", "/a/", "/a\n", "/a" * 33, "/" + "é" * 128):
        assert view.options(Path("jail"), None, [], 1, 1, link=name) == usual, name
    assert "/a/.b" in view.options(Path("jail"), None, [], 1, 1, link="/a/.b")


def test_a_name_that_only_a_sent_file_holds_opens(tier, project):
    Path("data/list").write_text(f"{project}/data/a.txt")
    with tier(files=["data"]) as made:
        assert made.submit(lambda: read(read("data/list"))).result() == "one"


@pytest.mark.long
def test_a_script_of_the_command_line_gets_the_link(project):
    name = repr(f"{project}/data/a.txt")
    Path("s.py").write_text(f"import os\ndef main(): return os.path.exists({name}) and open({name}).read()")
    ended = noria("run", "s.py", "--files", "data")
    assert "one" in ended.stdout
    assert "will not find" not in ended.stderr


@pytest.mark.long
def test_a_folder_that_a_pth_file_adds_is_no_missed_file(tmp_path, monkeypatch):
    require_jail()
    first = tmp_path / "site-packages"
    second = tmp_path / "more-packages"
    for folder in (first, second):
        folder.mkdir()
        monkeypatch.syspath_prepend(folder)
    (first / "more.pth").write_text(f"import site; site.addsitedir({str(second)!r})")
    with NativeExecutor.local(1) as made:
        assert made.submit(metadata.version, "msgspec").result() == metadata.version("msgspec")
