"""Up to release 0.8.0, `noria job run --native` kept each line in a file. Such folders are imported once."""

import json
import shutil
import tarfile
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from noria.batch.job.batch_job import BatchJob
from noria.batch.native import old_folders
from noria.batch.native.command import NativeCommand
from noria.batch.native.detached import read_run
from noria.batch.native.store import LineStore
from noria.jail.project.mounting import project_problem
from noria.native.detached.book import OrderBook
from tests.cli.command import noria, noria_here
from tests.conftest import REPOSITORY
from tests.native.jails import require_jail

ARCHIVE = REPOSITORY / "tests/compatibility/archives/line-files.tar.xz"
"""Projects after one run. Each has its lines' shell code in ``code``, and their output in ``printed``."""
RUN = ("job", "run", "--native", "--memory", "256MiB", "--map", "lines", "--output-dir", "out")


@pytest.fixture
def enter(tmp_path, monkeypatch, no_node):
    def enter(name, *options):
        with tarfile.open(ARCHIVE) as archive:
            archive.extractall(tmp_path, filter="data")
        monkeypatch.chdir(tmp_path / name)
        return *RUN, *options, "--", "sh", "-c", Path("code").read_text(), "sh", "{}"

    return enter


def read(name):
    return Path(name).read_text()


@pytest.mark.parametrize("step", ["", "_add_result", "sync_folder", "rmtree"])
def test_finished_lines_are_kept_also_if_their_import_is_interrupted(enter, step, monkeypatch, capfd):
    words = enter("mixed", "--json")
    Path("lines").write_text("a\nb\n")
    if step:

        def remove_a_part(path, **_):
            for each in sorted(path.glob("*"))[:2]:
                each.unlink()
                raise KeyboardInterrupt

        with monkeypatch.context() as patch:
            killed = remove_a_part if step == "rmtree" else Mock(side_effect=KeyboardInterrupt)
            patch.setattr(shutil if step == "rmtree" else old_folders, step, killed)
            assert noria_here(capfd, *words).returncode == 130
    done = noria_here(capfd, *words)
    assert (done.returncode, "nothing was spent" in done.stderr) == (0, True), done
    printed = [row for row in map(json.loads, read("printed").splitlines()) if "error" not in row]
    assert [json.loads(row) | {"line": 0} for row in done.stdout.splitlines()] == [
        row | {"line": 0} for row in printed
    ]
    assert not Path("out/.noria-run/lines").exists()


@pytest.mark.slow
def test_only_failed_and_new_lines_run(enter):
    require_jail()
    words = enter("mixed", "--local")
    before = read("out/a.txt") + read("out/b.txt")
    Path("lines").write_text("a\nb\nbad\nc\n")
    done = noria(*words)
    assert "1 line done, 1 failed, 2 done before" in done.stderr
    assert done.stdout == before + read("out/c.txt")


@pytest.mark.slow
def test_a_failed_line_continues_from_its_checkpoint(enter):
    require_jail()
    assert noria(*enter("checkpoint", "--local", "--checkpoint", "state")).stdout == "continued\n"


@pytest.mark.slow
@pytest.mark.parametrize("name", ["table", "view"])
def test_no_line_appends_twice_although_one_has_lost_its_ending(enter, name, request):
    require_jail()
    if name == "view":
        request.getfixturevalue("project_view")
        if problem := project_problem():
            pytest.skip(problem)
    words = enter(name, "--local", "--files", "table", "--writes", "table")
    Path("lines").write_text("a\nb\nc\nd\n")
    done = noria(*words)
    assert "2 lines done, 0 failed, 2 done before" in done.stderr
    assert sorted(read("table").split()) == ["a", "b", "c", "d"]


def test_a_detached_run_keeps_its_prepaid_calls_and_its_failure(enter):
    """Each line has failed in an attached run. In the detached one, the first has failed again."""
    enter("prepaid")
    terms = read_run(Path("out")).terms
    command = NativeCommand(terms.template, terms.lines, output_dir=Path("out"))
    with LineStore(BatchJob(None, {}), command, 1, collects=True) as store:
        store.open_alone()
        failed, *prepaid = terms.lines
        assert "exit code 3" in store.ending(failed).error
        assert [store.ending(line) for line in prepaid] == [None, None]
        nonces = set(map(store.nonce, prepaid))
    with closing(OrderBook(Path("out/.noria-run/.noria-resume/detached"))) as book:
        assert nonces == {order.unit.call.nonce for order in book.orders()}
