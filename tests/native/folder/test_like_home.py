"""A native call's folder is like the user's. `retries/test_network.py` repeats this on miners."""

import os
from functools import partial
from pathlib import Path

import pytest

from noria import NativeExecutor, SandboxWarning
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.inputs.details import details_of, relocated, with_details
from noria.native.files.details import CallDetails
from noria.work.files.manifest import FILES_MAX, Entry, Folder
from noria.work.files.source import FolderSource
from tests.cli.command import noria
from tests.native.folder.differential import assert_like_home
from tests.native.jails import require_jail


@pytest.fixture
def local():
    require_jail()
    return partial(NativeExecutor.local, 1)


@pytest.mark.long
@pytest.mark.parametrize(
    "options", [{}, {"mirror": True}, {"is_resumed": True}], ids=["default", "mirror", "resume"]
)
def test_everyday_commands_behave_as_at_home_or_noria_says_why(local, options):
    assert_like_home(local, **options)


@pytest.mark.long
def test_only_the_times_that_do_not_travel_cause_a_warning(local):
    Path("a").touch()
    os.utime("a", (5, 5))
    with local() as executor:
        assert executor.submit(lambda path: path.stat().st_mtime, Path("a")).result() == 5
        with pytest.warns(SandboxWarning, match="uses st_ctime, but only the modification times"):
            executor.submit(lambda path: path.stat().st_ctime, Path("a")).result()


@pytest.mark.long
def test_a_call_that_runs_again_on_its_backup_gets_the_backups_time(local):
    Path("target").write_text("stale")
    os.utime("target", (5, 5))

    def run(version):
        def build(target):
            seconds = target.stat().st_mtime
            target.write_text("fresh")
            return seconds, version

        with local(writes=["target"], resume="run", changed="rerun") as executor:
            return executor.submit(build, Path("target")).result()

    assert [run(1), run(2)] == [(5, 1), (5, 2)]


@pytest.mark.long
def test_a_command_lines_files_have_their_times_and_its_folder_keeps_to_mirror(local, project):
    Path("a").touch()
    os.utime("a", (5, 5))
    run = "job", "run", "--local", "--native", "--files", "a", "--output-dir", "out"
    command = "--", "sh", "-c", "stat -c %Y a; realpath a"
    assert noria(*run, "--mirror", *command).stdout == f"5\n{project}/a\n"
    assert f"has results from --mirror in {project}" in noria(*run, *command).stderr
    assert "--mirror needs --native" in noria("job", "run", "--mirror", "a.py").stderr


@pytest.mark.long
def test_a_reused_command_says_that_its_files_have_another_order_in_time(local, capsys):
    def newest(**seconds):
        for name, time in seconds.items():
            Path(name).touch()
            os.utime(name, (time, time))
        with local(files=["a", "b", "c"], writes=["c"], resume="run") as executor:
            listed = executor.submit_command(["ls", "-t", "a", "b"]).result()
        return listed[:1], "if it depends on" in capsys.readouterr().err

    assert newest(a=1, b=2, c=3) == (b"b", False)
    assert newest(a=5, b=6, c=1) == (b"b", False)
    assert newest(a=7, b=6) == (b"b", True)


def test_a_full_folder_travels_without_details_and_with_a_warning():
    full = FolderSource(Folder(Entry(str(number), 0, ()) for number in range(FILES_MAX)), {})
    with pytest.warns(RuntimeWarning, match="without their times.*at most 16,384 files"):
        assert CallDetails(details_of({})).added_to(full) is full


def test_a_prepaid_order_keeps_its_id_and_finds_files_that_have_moved(project, monkeypatch):
    def folder(place, text, seconds):
        (project / place).mkdir()
        monkeypatch.chdir(project / place)
        Path("a").write_text(text)
        os.utime("a", (seconds, seconds))
        unit = ExecutorFiles(["a"], keeps_tmp=True).call(None)[2]
        return with_details(unit.source, unit.details, 100)

    ordered, copied, edited = folder("first", "a", 1), folder("copy", "a", 2), folder("other", "b", 1)
    (project / "first/a").unlink()
    found = relocated(ordered, copied)
    assert found.folder == ordered.folder != copied.folder
    assert list(map(found.read, found.folder.chunks)) == [b'{"a":[1000000000,false]}', b"a"]
    assert relocated(ordered, edited) is ordered
