"""Outputs outside the current folder, in real jails."""

import shutil
import subprocess
import warnings
from pathlib import Path

import pytest

from noria import NativeExecutor, ProgramFailed
from noria.client.files.delivery.backups import Backups
from noria.jail.mounts.view import View
from noria.primitives.errors import Error
from tests.native.jails import require_jail
from tests.native.outputs.pipeline import state

pytestmark = pytest.mark.long

RULES = [
    ([], ["../res/deep/a", "../top"], "echo a > ../res/deep/a; chmod +x ../res/deep/a; echo t > ../top"),
    (["../res/deep/a"], ["../res/d/"], "mkdir ../res/d; cp ../res/deep/a ../res/d/.h; mkdir ../res/d/e"),
    (["whole://../res/d"], ["../out/", "b"], "mkdir -p ../out; cp ../res/d/.h ../out/x; cp ../out/x b"),
    (["b", "../out"], ["../res/l", "../res/m/"], "ln -sr b ../res/l; ln -s ../out ../res/m"),
    (["../res/l", "../res/m"], ["{far}/c", "{far}/d/"], "cat ../res/[l] ../res/m/x > {far}/c; mkdir {far}/d"),
    (["{far}/c"], ["{far}/c", "{far}/l"], "echo more >> {far}/c; ln -s c {far}/l"),
    ([], ["../res/d/"], "mkdir ../res/d; echo new > ../res/d/n"),
]


def local(**options):
    require_jail()
    return NativeExecutor.local(1, memory="256 MiB", **options)


def submit(executor, text, **options):
    return executor.options(**options).submit_command(["sh", "-ec", text])


@pytest.mark.parametrize("mirror", [False, True])
def test_rules_leave_what_they_leave_in_a_plain_folder(tmp_path, monkeypatch, mirror):
    for side in ("plain", "noria"):
        (tmp_path / side / "study/analysis").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "noria/study/analysis")
    plain = tmp_path / "plain/study/analysis"
    with local(mirror=mirror) as executor, warnings.catch_warnings():
        warnings.simplefilter("error")
        for files, outputs, text in RULES:
            for name in outputs:
                path = plain / name.format(far="../../far/run")
                shutil.rmtree(path, ignore_errors=True)
                path.parent.mkdir(parents=True, exist_ok=True)
            subprocess.run(["sh", "-ec", text.format(far="../../far/run")], cwd=plain, check=True)
            far = tmp_path / "noria/far/run"
            sent, made = ([name.format(far=far) for name in names] for names in (files, outputs))
            submit(executor, text.format(far=far), files=sent, outputs=made).result(120)
            assert state(tmp_path / "noria") == state(tmp_path / "plain"), text
    assert "a\n" in [path.read_text() for path in Backups(Path.cwd()).kept.iterdir()]


@pytest.mark.parametrize("mirror", [False, True])
def test_a_function_writes_to_its_arguments(tmp_path, mirror):
    def write(*paths):
        for path in paths:
            path.write_text(path.name)

    paths = [Path("../res/a"), tmp_path / "far/b"]
    with local(mirror=mirror) as executor:
        future = executor.options(outputs=paths).submit(write, *paths)
        future.result(120)
    assert [path.read_text() for path in paths] == ["a", "b"]
    assert future.files == {"../res/a": b"a", "../far/b": b"b"}


def test_a_mirror_has_neighbours_with_the_names_of_system_folders():
    with local(mirror=True) as executor:
        submit(executor, "echo a > ../run/a", outputs=["../run/a"]).result(120)
    assert Path("../run/a").read_text() == "a\n"


def test_a_link_out_of_the_project_returns_as_a_copy():
    with local(mirror=True) as executor:
        submit(executor, "echo a > ../res/a; ln -s ../res/a l", outputs=["../res/a", "l"]).result(120)
    assert not Path("l").is_symlink()
    assert Path("l").read_text() == "a\n"


@pytest.mark.parametrize("mirror", [False, True])
def test_a_failed_call_keeps_its_log_apart(tmp_path, mirror):
    log = tmp_path / "logs/a"
    with local(mirror=mirror) as executor:
        future = submit(executor, f"echo why > {log}", outputs=[log, "../res/b"], keep_on_failure=[log])
        with pytest.raises(ProgramFailed, match=r"has not made its output '\.\./res/b'"):
            future.result(120)
    assert (future.kept / ".noria-up-1/logs/a").read_text() == "why\n"
    assert not log.exists()


def test_an_output_that_is_a_link_in_the_call_says_so():
    with local() as executor, pytest.raises(ProgramFailed, match=r"'\.\./a', which is a link in a call"):
        submit(executor, "true", outputs=["../a"]).result(120)


@pytest.mark.parametrize("mirror", [False, True])
def test_a_folder_that_the_owner_offers_is_refused(tmp_path, monkeypatch, mirror):
    (tmp_path / "offered").mkdir()
    path = tmp_path / "offered/a"
    monkeypatch.setattr("noria.jail.machine.View", lambda _, *others: View([path.parent], *others))
    with (
        local(mirror=mirror) as executor,
        pytest.raises(Error, match=r"cannot write its output .* make a link"),
    ):
        submit(executor, f"echo a > {path}", outputs=[path]).result(120)
