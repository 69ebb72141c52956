"""A client solves against channels on loopback, and keeps the locks."""

import asyncio
import hashlib
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from noria.native.conda import CondaLocks, lock_of, solving, source_of
from noria.native.conda.lock_files import write_lock
from noria.primitives.errors import InvalidOption
from tests.cli.command import assert_one_line_error, noria
from tests.native.conda.channel import SUBDIR, Channel
from tests.native.conda.projects import forge as forge
from tests.native.conda.projects import publish_later, write_environment

pytestmark = pytest.mark.long
LOCK = Path(f"env.yml.{SUBDIR}.lock")


@pytest.fixture(autouse=True)
def _for_this_processor(forge, monkeypatch):
    monkeypatch.setenv("CONDA_SUBDIR", SUBDIR)


def test_a_lock_lasts_until_the_packages_of_its_file_change(forge, capsys, monkeypatch):
    monkeypatch.setenv("NORIA_CONDA_CHANNELS", forge.option.replace("//", "//ann:secret@"))
    first = forge.add("a", depends=["b", "__glibc >=2.17"]), forge.add("b", subdir="noarch")
    forge.add("a", "9", depends=["__glibc >=2.34"])
    assert lock_of(write_environment("defaults::a", channels="defaults")) == first
    assert "skips Anaconda's channel `defaults`" in capsys.readouterr().err
    newer = publish_later(forge, "a", "2")
    forge.requests.clear()
    script = "from noria.native.conda import lock_of; print(*lock_of('env.yml'))"
    without = "import sys; sys.modules.update(yaml=None, rattler=None)"
    shown = subprocess.check_output([sys.executable, "-c", f"{without}; {script}"], text=True)
    assert tuple(shown.split()) == first

    write_environment("defaults::a  # needed", channels="defaults", more="variables: {A: b}")
    found = CondaLocks().environment(source_of("env.yml"))
    assert (found.lock, found.variables, forge.requests) == (first, (("A", "b"),), [])
    assert source_of(LOCK) == found
    assert "secret" not in LOCK.read_text()

    assert lock_of(write_environment("a")) == (newer,)
    assert "env.yml has changed" in capsys.readouterr().err
    LOCK.write_text(LOCK.read_text().replace("a-2", "a-9"))
    with pytest.raises(InvalidOption, match="damaged or edited"):
        lock_of("env.yml")


def test_an_earlier_channel_wins_unless_only_a_later_one_fits(forge, tmp_path, monkeypatch):
    with Channel(tmp_path / "channels", "lab") as lab:
        monkeypatch.setenv("NORIA_CONDA_CHANNELS", f"{forge.option},{lab.option}")
        expected = {forge.add("a", depends=["b >=2"]), lab.add("b", "2"), lab.add("c")}
        lab.add("a", "2")
        forge.add("b")
        forge.add("c", "2")
        file = write_environment("a", f"lab/{SUBDIR}::c", channels=f"conda-forge, '{lab.url}'")
        assert set(lock_of(file)) == expected


async def test_only_a_call_with_gpus_gets_builds_for_cuda(forge):
    assert asyncio.get_running_loop()  # As in a notebook.
    plain, for_cuda = forge.add("torch"), forge.add("torch", "2", depends=["__cuda >=12"])
    assert lock_of(["torch"], has_gpus=True) == (for_cuda,)
    assert lock_of(["torch"]) == (plain,)
    with pytest.raises(InvalidOption, match="CUDA need a call with GPUs"):
        lock_of(["torch=2"])


def test_a_resume_folder_keeps_the_locks_that_have_no_other_place(forge, tmp_path, monkeypatch, capsys):
    first = (forge.add("a"),)
    # Unlike a folder's permissions, this stops root too.
    monkeypatch.setattr("noria.native.conda.option.write_lock", write_only_elsewhere)
    values = ["a"], write_environment("a")
    for _ in range(2):
        locks = CondaLocks.for_resume("sweep", is_local=False)
        assert [locks.environment(source_of(value)).lock for value in values] == [first, first]
        newer = publish_later(forge, "a", "2")
    assert "cannot write env.yml" in capsys.readouterr().err
    assert lock_of(["a"]) == (newer,)
    with pytest.raises(InvalidOption, match="no lock can be written"):
        locks.store("env.yml")


def write_only_elsewhere(path, *contents):
    if path.parent == Path.cwd():
        raise OSError(30, "Read-only file system")
    write_lock(path, *contents)


def test_the_channel_completes_the_hashes_of_an_explicit_lock(forge):
    lines = forge.add("a"), forge.add("b", subdir="noarch")
    forge.add("a", "2")
    md5 = hashlib.md5((forge.folder / SUBDIR / "a-1.0-0.tar.bz2").read_bytes()).hexdigest()
    text = f"@EXPLICIT\n{forge.url}/{SUBDIR}/a-1.0-0.tar.bz2#{md5}\n{forge.url}/noarch/b-1.0-0.tar.bz2\n"
    Path("a.pin.txt").write_text(text)
    assert lock_of("a.pin.txt") == lines
    for wrong, words in (
        (text.replace(md5, "0" * 32), "another MD5"),
        (text.replace("b-1", "b-3"), "not list"),
    ):
        Path("a.pin.txt").write_text(wrong)
        with pytest.raises(InvalidOption, match=words):
            lock_of("a.pin.txt")


def test_each_failure_of_the_solver_has_its_remedy(forge, monkeypatch):
    forge.add("a", depends=["b"])
    forge.add("b")
    forge.add("c", depends=["b 7"])
    monkeypatch.setenv(
        "NORIA_CONDA_CHANNELS", f"{forge.option},typo={forge.url.replace('//', '//u:secret@')}-typo"
    )
    monkeypatch.setattr(solving, "LOCK_LINES_MAX", 1)
    for packages, words in (
        (["a=7"], "needs a 7.*, which does not exist .* glibc 2.28 .*--from-history"),
        (["r-bot"], "needs r-bot, which does not exist"),
        (["c"], "(?s)has no solution .* glibc 2.28 .*--from-history.*b ==7"),
        (["a[b"], "in place of a package"),
        (["typo::a"], "channel that is unknown or out of reach"),
        (["a[channel=elsewhere]"], "write it as CHANNEL::NAME"),
        (["a"], "needs 2 packages, but a call has at most 1"),
    ):
        with pytest.raises(InvalidOption, match=words) as raised:
            lock_of(packages)
        assert "secret" not in str(raised.value)
    monkeypatch.setattr(solving, "current_grant", object)
    with pytest.raises(InvalidOption, match=r"submitted script cannot solve.*noria conda lock FILE"):
        lock_of(["a"])


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_silent_channel_ends_at_the_time_limit_or_with_ctrl_c(forge, monkeypatch, is_interrupted):
    over = threading.Event()
    first = threading.Lock()
    tools = []
    wait = solving.SolverClock._wait
    monkeypatch.setattr(solving.SolverClock, "_wait", lambda own, tool: tools.append(tool) or wait(own, tool))
    monkeypatch.setattr(solving, "SOLVE_SECONDS", 60 if is_interrupted else 1)

    def hold(_):
        if is_interrupted and first.acquire(blocking=False):
            os.kill(os.getpid(), signal.SIGINT)
        over.wait(60)

    forge.on_request = hold
    earlier = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt if is_interrupted else InvalidOption) as raised:
            lock_of(write_environment("a"))
    finally:
        signal.signal(signal.SIGINT, earlier)
        over.set()
    assert is_interrupted or "not solved within 1 s" in str(raised.value)
    assert (tools[0].wait(10), LOCK.exists()) == (-signal.SIGKILL, False)


def test_the_command_locks_files_for_other_machines(forge):
    line = forge.add("a", subdir="linux-aarch64")
    locked = noria(
        "conda", "lock", "--gpus", write_environment("a"), environment={"CONDA_SUBDIR": "linux-aarch64"}
    )
    assert (locked.returncode, locked.stdout) == (0, "env.yml.linux-aarch64-cuda.lock\n")
    assert lock_of(locked.stdout.strip()) == (line,)
    assert_one_line_error(noria("conda", "lock", "missing.yml"), 2, "does not exist")
